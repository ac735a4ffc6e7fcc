"""Users that raftkv 0.5.0 has stored keep two commands, which later releases list as @dangerous and @admin.

The categories of 0.5.0 apply while its machine version is in force. The entry that finalizes the upgrade then adds
explicit grants to the users. Every member executes that entry, so the tables here must never change.
"""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from raftkv.acl.rights import judge
from raftkv.acl.rules import Selector, User

VERSION_0_5: Final = 13
GRANTS_SINCE: Final = 15
"""Versions of the Redis machine. An upgrade that 0.6.0 finalizes adds no grants."""

_CATEGORIES: Final = {
    b"ft.dropindex": ({b"@write", b"@slow", b"@search"}, b"@dangerous"),
    b"ft._list": ({b"@read", b"@slow", b"@search"}, b"@admin"),
}
"""Command -> its categories in 0.5.0, and the one that it has gained."""


def as_in_0_5(user: User) -> User:
    """Return a user who may send these commands exactly where 0.5.0 allows them."""
    return replace(user, selectors=tuple(_restored(each, revokes=True) for each in user.selectors))


def with_grants(user: User) -> User:
    return replace(user, selectors=tuple(_restored(each, revokes=False) for each in user.selectors))


def _restored(selector: Selector, *, revokes: bool) -> Selector:
    for name, (old, gained) in _CATEGORIES.items():
        was_allowed, is_allowed = judge(selector, name, old), judge(selector, name, {*old, gained})
        if was_allowed == is_allowed or (is_allowed is True and not revokes):
            continue
        grants = [b"+" + name] if was_allowed is True else [b"+%b|%b" % (name, each) for each in was_allowed]
        selector = selector.changed([b"-" + name, *grants] if revokes else grants, None)
    return selector
