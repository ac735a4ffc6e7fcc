"""Commands on the time to live of set members: SADDEX, and those of types/expiry_commands.py."""

from typing import Any, Final

from raftkv.commands.replies import Reply
from raftkv.commands.specs import Specs
from raftkv.redis.engine.database import Database
from raftkv.redis.engine.versions import MEMBER_DEADLINES_SINCE
from raftkv.redis.types.dict_collection import DictCollection
from raftkv.redis.types.expiry_commands import TTL_OPTIONS, ExpiryCommands, only_one_of
from raftkv.redis.types.set.expiring import ExpiringSet
from raftkv.redis.types.set.value import Set

command: Final = Specs("set", acl="set", version=20, in_redis=False)

_ADD_OPTIONS: Final = TTL_OPTIONS | only_one_of(b"MNX", b"MXX", listed="MXX or MNX")


class _MemberCommands(ExpiryCommands):
    def before_deadlines(self, db: Database, key: bytes, target: DictCollection[Any]) -> DictCollection[Any]:  # noqa: ARG002
        db.keyspace.require_in_all_groups(MEMBER_DEADLINES_SINCE)
        return target


_members: Final = _MemberCommands(Set, ExpiringSet.letter, "member", removed=b"srem")
_members.add_to(command)


@command("saddex", -5, "write denyoom fast", keys="RW update")
def saddex(db: Database, argv: list[bytes]) -> Reply:
    """Replies 1 if a member was added or deleted, or has got another deadline. MNX and MXX must hold for all."""
    key, keyspace = argv[1], db.keyspace
    names, options, deadline_ms = _members.members_and_options(keyspace, argv, _ADD_OPTIONS, 1)
    keyspace.require_in_all_groups(MEMBER_DEADLINES_SINCE)
    target = db.fetch_to_add(key, Set, names)
    db.remove_expired(key, target, names)
    members, deadlines = target.members, target.deadlines
    if b"MXX" in options and not all(name in members for name in names):
        return 0
    if b"MNX" in options and any(name in members for name in names):
        return 0
    if deadline_ms is not None and keyspace.has_reached(deadline_ms):
        if present := [name for name in names if name in members]:
            _members.expire_members(db, key, target, present, deadline_ms)
        return int(bool(present))
    keeps_ttl = b"KEEPTTL" in options
    changed = [
        name
        for name in dict.fromkeys(names)
        if name not in members or not (keeps_ttl or deadlines.get(name) == deadline_ms)
    ]
    if not changed:
        return 0
    target.add_all(changed, keyspace.thresholds)
    db.put_or_touch(key, target)
    db.tell(key, b"sadd", "s", changed)
    if deadline_ms is not None:
        _members.expire_members(db, key, target, changed, deadline_ms)
    elif deadlines:
        for name in changed:
            target.persist(name)
    return 1
