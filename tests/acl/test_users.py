"""The rules for users, and the decisions about their commands."""

from unittest.mock import Mock

import msgspec
import pytest

from raftkv.acl.rights import Denial, Patterns, Rights
from raftkv.acl.rules import (
    ALMIGHTY,
    NO_SUCH_PASSWORD,
    TOO_SLOW,
    BadRule,
    Unclosed,
    User,
    sha256,
    user_of,
)
from raftkv.frontend.local_commands import LOCAL_COMMANDS
from raftkv.redis.registry import COMMANDS
from tests.acl.compare_users import compare


def rights(rules: str) -> Rights:
    user = User().changed(rules.encode().split(), COMMANDS.get)
    return Rights(user, lambda name: COMMANDS.get(name) or COMMANDS.get(name.lower()))


def allowed(rules: str, command: str) -> bool:
    """Also checks that the quick decision is never more generous than the complete one."""
    argv = command.encode().split()
    found = rights(rules)
    is_allowed = found.denial(argv) is None
    assert is_allowed or not found.passes(argv)
    for _ in range(2):  # the first call prepares the quickest check
        assert found.allows(argv, 0) == (found.denial(argv, 0) is None)
    return is_allowed


@pytest.mark.long
def test_random_users_are_the_same_on_redis() -> None:
    """`python -m tests.acl.compare_users` compares more of them."""
    assert compare(first=0, rounds=150, seed=20, commands=20) == []


def test_text_makes_the_same_user() -> None:
    rules = "on >a >b ~a* %R~b %W~c &news.* +@all -@dangerous +object|freq (~x +get) (%R~y +@read -get)"
    user = User().changed(rules.encode().split(), COMMANDS.get)
    assert user_of(user.text()) == user
    assert user.text().endswith(
        b" ~a* %R~b %W~c resetchannels &news.* +@all -@dangerous +object|freq"
        b" (~x resetchannels -@all +get) (%R~y resetchannels -@all +@read -get)"
    )
    assert user_of(ALMIGHTY.text()) == ALMIGHTY


def test_a_new_rule_replaces_the_old_one() -> None:
    user = User()
    for _ in range(100):
        user = user.changed([b"+@read", b"-object|freq", b"+get", b"-get", b"-object"], COMMANDS.get)
    assert user.text() == b"off resetchannels -@all +@read -get -object"


def test_an_error_changes_nothing() -> None:
    user = User().changed([b"on"])
    with pytest.raises(BadRule):
        user.changed([b"off", b"+nothing"], COMMANDS.get)
    assert user.is_on


def test_an_open_parenthesis() -> None:
    with pytest.raises(Unclosed) as error:
        User().changed([b"on", b"(~a", b"+get"])
    assert error.value.start == b"(~a"


def test_names_of_a_newer_version_are_kept() -> None:
    """A member that reads the log may be older than the one that has written it."""
    user = user_of(b"on ~* &* +@all -newest -@newer")
    assert b"-newest -@newer" in user.text()


def test_commands_that_only_redis_has() -> None:
    """The files of a redis-server can be used."""
    user = User().changed([b"+slowlog|get", b"+psync", b"+memory|doctor", b"-shutdown"], COMMANDS.get)
    assert user.text() == b"off resetchannels -@all +slowlog|get +psync +memory|doctor -shutdown"


def test_slow_patterns_are_refused() -> None:
    with pytest.raises(BadRule) as error:
        User().changed([b"~*" + b"?" * 100 + b"*"])
    assert error.value.reason == TOO_SLOW


def test_a_slow_hash_is_removed_by_its_password() -> None:
    slow = b"scrypt:14:" + b"0" * 32 + b":" + b"1" * 64
    user = User().changed([b"#" + slow, b">other"])
    assert user.changed([b"<secret"], fits=lambda password, _: password == b"secret").passwords == (sha256(b"other"),)
    with pytest.raises(BadRule) as error:
        user.changed([b"<wrong"], fits=lambda password, _: password == b"secret")
    assert error.value.reason == NO_SUCH_PASSWORD


@pytest.mark.parametrize(
    ("rules", "command", "expected"),
    [
        ("~a* +@all", "get abc", True),
        ("~a* +@all", "get b", False),
        ("~a* +@all", "mget a b", False),
        ("%R~a +@all", "set a 1", False),
        ("%W~a +@all", "set a 1", True),
        ("%W~a +@all", "set a 1 ex 10", True),
        ("%W~a +@all", "set a 1 get", False),
        ("%R~a %W~b +@all", "copy a b", True),
        ("%R~a %W~b +@all", "copy b a", False),
        ("~a +@all (~b +get)", "get b", True),
        ("~a +@all (~b +get)", "set b 1", False),
        ("~a +@all (~b +get)", "mget a b", False),
        ("~* +get|a", "get a", True),
        ("~* +get|a", "get b", False),
        ("~a* +@all", "sort a", True),
        ("~a* +@all", "sort a by a*", False),
        ("~a* +@all", "sort a by get limit 0 1", True),
        ("~a* +@all (%R~* +sort)", "sort a by a*", True),
    ],
)
def test_decisions(rules: str, command: str, expected: bool) -> None:
    assert allowed(rules, command) is expected


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("client tracking on", True),
        ("client tracking on bcast prefix a:b prefix a:", True),
        ("client tracking on bcast prefix a:b prefix b", False),
        ("client tracking on bcast", False),
    ],
)
def test_a_client_hears_only_of_keys_that_it_may_read(line: str, expected: bool) -> None:
    found = Rights(User().changed([b"~a:*", b"+@all"]), LOCAL_COMMANDS.get)
    assert (found.denial(line.encode().split()) is None) is expected


def test_denials_say_why() -> None:
    found = rights("~a +@all -incr")
    assert found.denial([b"INCR", b"a"]) == Denial("command", b"incr")
    assert found.denial([b"GET", b"b"]) == Denial("key", b"b")


def test_patterns() -> None:
    patterns = Patterns([b"user:*", b"x", b"[ab]?", b"a*b*c"])
    names = {b"user:": True, b"use": False, b"x": True, b"xx": False, b"b1": True, b"a11b1c": True, b"": False}
    assert {name: patterns.fit(name) for name in names} == names
    assert Patterns([b""]).fit(b"")
    assert not Patterns([b"*"]).fit(b"")


def test_a_name_in_many_spellings_takes_no_memory() -> None:
    found = rights("~a +@all")
    for spelling in (b"get", b"GET", b"gEt", b"GeT"):
        assert found.passes([spelling, b"a"])
    assert len(found._checks) == 2


def test_rules_of_one_kind_are_taken_together(monkeypatch: pytest.MonkeyPatch) -> None:
    """Once, each rule copied all before it. A user with 3000 patterns held up a member for a second, and each member
    reads the rules of all users when it starts."""
    replace = Mock(wraps=msgspec.structs.replace)
    monkeypatch.setattr(msgspec.structs, "replace", replace)
    for form in (b"~%d", b"%%R~%d*", b"&%d", b"+slowlog|%d"):
        rules = [form % number for number in range(1000)]
        assert user_of(User().changed(rules).text()).text().count(b" ") >= len(rules)
    assert 0 < replace.call_count < 50
