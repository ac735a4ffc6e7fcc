"""Fixes everything that members of different versions must agree on.

In a rolling upgrade, members are upgraded one by one. Suppose that the leader is upgraded first, and has a new
command::

    client --- NEWCOMMAND k ---> leader (new)    executes it
                                 member (old)    answers "unknown command" and changes nothing

Now the members have different states. So each command belongs to a version of the machine, and the leader refuses a
command until all members have its version (`raftkv/replica/system/versions.py`). A spec has version 1 if it names no
other one. So a new spec without a version would cause exactly this fault.

The same holds for a restart, which executes the old log again: an old entry must always lead to the same state.

Each test fails with a sentence that says what to do.
"""

import itertools
from typing import Any, Final

import msgspec
import pytest

from raftkv.commands.command import Command, Kind
from raftkv.commands.replies import Error
from raftkv.machine import internal_commands
from raftkv.machine.batch import Batch
from raftkv.machine.envelope import commands_in
from raftkv.machine.interface import Context
from raftkv.machine.internal_commands import GROUPS
from raftkv.redis.engine import limits
from raftkv.redis.engine.versions import GROUPS_SINCE
from raftkv.redis.handlers.costs import Cost
from raftkv.redis.machine import RedisMachine
from raftkv.redis.registry import COMMANDS, SPECS
from raftkv.redis.scripting.runner import translation_steps
from raftkv.replica.system.commands import SPECS as SYSTEM_SPECS
from raftkv.replica.system.machine import SystemMachine
from raftkv.sharding.entries import AddGroup, groups_command
from raftkv.sharding.state import shard_state
from raftkv.sharding.state_hook import with_sharding
from raftkv.sharding.table import GroupMembers
from tests.redis_machine.casework import MachineClient, context
from tests.redis_machine.rdb import made
from tests.redis_machine.test_key_index import POLYNOMIAL
from tests.support.releases import LAST_RELEASE, RELEASES

COMMANDS_OF_VERSION: Final = {
    1: {
        Kind.WRITE: """
            append bitfield bitop copy decr decrby del expire expireat flushall flushdb geoadd georadius
            georadiusbymember geosearchstore getdel getex getset hdel hincrby hincrbyfloat hmset hset hsetnx incr incrby
            incrbyfloat linsert lmove lmpop lpop lpush lpushx lrem lset ltrim move mset msetnx persist pexpire pexpireat
            pfadd pfmerge psetex rename renamenx restore rpop rpoplpush rpush rpushx sadd sdiffstore set setbit setex
            setnx setrange sinterstore smove sort spop srem sunionstore swapdb unlink zadd zdiffstore zincrby
            zinterstore zmpop zpopmax zpopmin zrangestore zrem zremrangebylex zremrangebyrank zremrangebyscore
            zunionstore
        """,
        Kind.READ: """
            bitcount bitfield_ro bitpos dbsize dump exists expiretime geodist geohash geopos georadius_ro
            georadiusbymember_ro geosearch get getbit getrange hexists hget hgetall hkeys hlen hmget hrandfield hscan
            hstrlen hvals keys lcs lindex llen lpos lrange memory mget object pexpiretime pfcount pttl randomkey scan
            scard sdiff sinter sintercard sismember smembers smismember sort_ro srandmember sscan strlen substr sunion
            touch ttl type zcard zcount zdiff zinter zintercard zlexcount zmscore zrandmember zrange zrangebylex
            zrangebyscore zrank zrevrange zrevrangebylex zrevrangebyscore zrevrank zscan zscore zunion
        """,
        Kind.DIRTY: "dirtyget",
    },
    10: {
        Kind.WRITE: """
            blmove blmpop blpop brpop brpoplpush bzmpop bzpopmax bzpopmin eval evalsha fcall function script xack xadd
            xautoclaim xclaim xdel xgroup xreadgroup xsetid xtrim
        """,
        Kind.READ: "eval_ro evalsha_ro fcall_ro xinfo xlen xpending xrange xread xrevrange",
    },
    11: {
        Kind.WRITE: """
            blmovem delex delifeq hexpire hexpireat hgetdel hgetex hpersist hpexpire hpexpireat hsetex increx lmovem
            msetex xackdel xcfgset xdelex xnack
        """,
        Kind.READ: "digest hexpiretime hpexpiretime hpttl httl sdiffcard sunioncard",
    },
    12: {},
    13: {},
    14: {},
    15: {},
    16: {},
    17: {},
    18: {},
    19: {},
    20: {
        Kind.WRITE: "bless bzmove saddex sexpire sexpireat spersist spexpire spexpireat zmove zmovemember",
        Kind.READ: "bitrangeintarray sexpiretime spexpiretime spttl sttl",
    },
}
"""Version of the Redis machine -> the commands that it brought. Never change a line of a version that was released."""

RELEASED: Final = RELEASES[LAST_RELEASE].machine_version
"""The version of the last release. Whoever makes a release lists its new commands above."""

PINNED: Final = {
    name: (version, kind)
    for version, kinds in COMMANDS_OF_VERSION.items()
    for kind in kinds
    for name in kinds[kind].split()
}
NEWEST: Final = max(COMMANDS_OF_VERSION)

SYSTEM_COMMANDS: Final = {"raft.once", *(f"raft.session|{word}" for word in ("open", "keepalive", "close", "info"))}
INTERNAL_SYSTEM_COMMANDS: Final = {
    b"raft.version",
    b"raft.limits",
    b"raft.settings",
    b"raft.effects",
    b"raft.mark",
    b"raft.users",
    b"raft.sessionkey",
}

STOP_ALL_MEMBERS: Final = (
    "raise PROTOCOL_VERSION and PROTOCOL_VERSION_OLDEST in raftkv/wire/peer.py, so that old and new members refuse"
    " each other, and say in CHANGELOG.md that all members must be stopped for the upgrade. Then change this test, too."
)


# Commands


@pytest.mark.parametrize("spec", SPECS, ids=lambda spec: spec.name)
def test_a_new_command_has_a_new_version(spec: Command) -> None:
    if spec.name not in PINNED:
        assert RELEASED < spec.version <= RedisMachine.version, (
            f"The command {spec.name!r} is new, and members of version {RELEASED} do not know it: their states would"
            f" differ. Give its row `version={RELEASED + 1}`, and raise NEWEST in raftkv/redis/engine/versions.py"
            " to that."
        )
        return
    assert (spec.version, spec.kind) == PINNED[spec.name], (
        f"The command {spec.name!r} was released with another version or kind, and older members treat it as they did"
        " then: leave both as they were."
    )


def test_no_released_command_was_removed() -> None:
    gone = PINNED.keys() - {spec.name for spec in SPECS}
    assert not gone, (
        f"Old logs may have the commands {sorted(gone)}: keep their specs, or an old log gives another state."
    )


def test_the_newest_version_is_listed_here() -> None:
    assert RedisMachine.version == NEWEST, (
        f"RedisMachine.version is {RedisMachine.version}: add this version and its new commands to COMMANDS_OF_VERSION"
        " in this test."
    )


def test_a_change_of_the_groups_is_an_unknown_command_while_older_members_may_be_there() -> None:
    """An older leader lets it into the log, and older members hand it to their machine."""
    argv = groups_command(AddGroup(2, GroupMembers("second", {4: "d:1"}), GroupMembers("first", {1: "a:1"})))
    system = with_sharding(SystemMachine(RedisMachine()))
    older, newer = (
        Context(index=index, term=1, time_ms=1, seed=1, version=version)
        for index, version in enumerate((GROUPS_SINCE - 1, GROUPS_SINCE), 1)
    )
    assert system.handle_write(older, [argv]) == RedisMachine().handle_write(older, [argv])
    assert shard_state(system).groups is None
    system.handle_write(newer, [argv])
    assert shard_state(system).groups is not None


def test_system_commands_are_known_to_all_members() -> None:
    """The machine version does not protect raftkv's own commands, because they also serve other machines than that of
    Redis."""
    names = {each.name for spec in SYSTEM_SPECS for each in spec.subcommands or (spec,)}
    internal = with_sharding(SystemMachine(RedisMachine()))._handlers.keys() - {
        spec.name.encode() for spec in SYSTEM_SPECS
    }
    internal.remove(b"raft.then")  # it waits for FORMAT_0_10: see tests/replica/test_timers_and_results.py
    assert (names, internal - {GROUPS.lower()}) == (SYSTEM_COMMANDS, INTERNAL_SYSTEM_COMMANDS), (
        "Older members do not have the same commands of raftkv itself, and their states would differ:"
        f" {STOP_ALL_MEMBERS}"
    )


# The format of the log


def test_entries_have_the_form_of_old_logs() -> None:
    batch = Batch(5, 7, [[b"SET", b"a", b"1"]], {0: 3}, True, 9)
    without_waiters = b"\x96\x05\x07\x91\x93\xc4\x03SET\xc4\x01a\xc4\x011\x81\x00\x03\xc3\x09"
    without_origins = b"\x97" + without_waiters[1:] + b"\x90"
    without_date_lag = b"\x98" + without_origins[1:] + b"\x90"
    without_moment = b"\x99" + without_date_lag[1:] + b"\x00"
    with_moment = b"\x9a" + without_moment[1:] + b"\x00"
    without_guard = b"\x9c" + with_moment[1:] + b"\xc2\x00"
    with_guard = b"\x9d" + without_guard[1:] + b"\xc0"
    without_published = b"\x9e" + with_guard[1:] + b"\xc2"
    without_outcome = b"\x9f" + without_published[1:] + b"\x90"
    encoded = b"\xdc\x00\x10" + without_outcome[1:] + b"\xc0"
    assert msgspec.msgpack.encode(batch) == encoded, (
        "Old logs and older members have another form of Batch: add a new field only at the end, with a default that"
        " keeps the meaning of old entries, and give this test the new bytes beside the old ones."
    )
    for form in (
        encoded,
        without_outcome,
        without_published,
        with_guard,
        without_guard,
        with_moment,
        without_moment,
        without_date_lag,
        without_origins,
        without_waiters,
    ):
        assert msgspec.msgpack.encode(msgspec.msgpack.decode(form, type=Batch)) == encoded


def test_transactions_have_the_form_of_old_logs() -> None:
    encoded = b"\x93\x91\x92\xc4\x04INCR\xc4\x01a\x81\x00\x03\x91\x93\x00\xc4\x01a\x07"
    assert internal_commands.exec_command([[b"INCR", b"a"]], {0: 3}, [(0, b"a", 7)]) == [b"EXEC", encoded], (
        "Old logs and older members have another form of transactions: add a new field only at the end, with a default"
        " that keeps the meaning of old entries, and give this test the new bytes beside the old ones."
    )
    assert commands_in([b"EXEC", encoded]) == [[b"INCR", b"a"]]


def test_internal_commands_have_their_names() -> None:
    names = {value for value in vars(internal_commands).values() if isinstance(value, bytes)}
    # The leader uses these only when all members have their version. Only users with restrictions need LIMITED.
    # LATERREADS, LASTCHANGE and RAFT.GROUPS are only sent if there are several groups.
    later = {
        b"EVICT",
        b"SUBSCRIBERS",
        b"ONBEHALF",
        b"RAFT.USERS",
        b"LIMITED",
        b"ADDLIBRARIES",
        b"LATERREADS",
        b"LASTCHANGE",
        b"REWATCH",
        b"PROVISIONAL",
        b"PUTBACK",
        b"WITHMESSAGES",
        b"WITHREADS",
        b"RAFT.GROUPS",
        *(b"ONCOPIES", b"EFFECTS", b"COPYKEYS", b"AWAIT", b"ONSHARD", b"ASREPLICA"),
        *(b"READCATALOG", b"CHANGECATALOG", b"QUERYVIEW"),  # only for an active extension
    }
    assert names - later == {b"EXEC", b"WATCH", b"CONFIGURE", b"RAFT.SETTINGS"}, (
        f"Older members do not have the same internal commands, and their states would differ: {STOP_ALL_MEMBERS}"
    )


def test_snapshots_have_a_format_that_all_members_read() -> None:
    [head] = msgspec.msgpack.decode(next(RedisMachine().snapshot()))
    assert head[:2] == ["head", 2], (
        f"Older members cannot read snapshots of the new format: keep reading the old ones, {STOP_ALL_MEMBERS}"
    )


# The effect of an entry


def test_a_new_machine_begins_with_the_same_thresholds() -> None:
    thresholds = msgspec.structs.astuple(RedisMachine().keyspace.thresholds)
    assert thresholds == (512, 64, 512, 128, 64, 3000, 100, 4096), (
        "An old log begins with the old thresholds, and would lead to other encodings: leave the defaults as they were."
    )


def test_members_refuse_the_same_work() -> None:
    """All members count the same steps, and refuse a command at the same limit."""
    pinned = (2_000_000, 2_000_000, 16_000_000)
    names = ("REPEATED_COST_MAX", "TRANSACTION_COST_MAX", "BATCH_COST_MAX")
    assert tuple(getattr(limits, name) for name in names) == pinned, (
        "Older members refuse other commands than upgraded ones would: let the new limits count only for entries whose"
        " `Context.version` is a new RedisMachine.version, as DEFER_SINCE does."
    )
    client = MachineClient()
    client.call(b"SADD", b"s", *(b"%d" % number for number in range(1000)))
    client.call(b"SET", b"string", b"x" * 10_000)
    steps = {
        "SORT s GET a* GET b* STORE d": (2669, 669),
        "SUNIONSTORE d s s": (500, 0),
        "ZUNIONSTORE d 3 s s s": (3000, 2000),
        "ZINTERSTORE d 3 s s s": (3000, 2000),
        "SRANDMEMBER s -5000": (5000, 4000),
        "COPY s d": (200, 0),
        "SETRANGE string 1000000 x": (9, 0),
        "BITOP NOT d string": (48, 0),
        "PFMERGE string string": (400, 200),
    }
    for line, expected in steps.items():
        argv = line.encode().split()
        cost = COMMANDS[argv[0]].cost
        assert cost is not None
        assert cost(client.machine.keyspace.databases[0], argv) == Cost(*expected), (
            f"Older members count other steps for `{line}`, and would refuse other commands: leave the costs as"
            " they were."
        )


def test_members_choose_the_same_random_members() -> None:
    client = MachineClient()
    client.call(b"SADD", b"s", *(b"%d" % number for number in range(100)))
    drawn = [client.call(b"SPOP", b"s") for _ in range(3)]
    assert drawn == [b"7", b"31", b"32"], (
        "Older members remove another member of the set for the same entry: draw as before, unless `Context.version` is"
        " a new RedisMachine.version."
    )


@pytest.mark.parametrize(
    ("line", "older", "newer"),
    [
        ("BITFIELD f GET u8 4294967295", "ERR bit offset is not an integer or out of range", [0]),
        ("BITFIELD_RO f GET u8 4294967295", "ERR bit offset is not an integer or out of range", [0]),
        ("ZREMRANGEBYLEX z [b [b", 0, 1),
    ],
)
def test_older_entries_keep_their_replies(line: str, older: Any, newer: Any) -> None:
    def ask(version: int) -> Any:
        client = MachineClient()
        client.call(*b"ZADD z 1 a 2 b".split())
        return _reply_in(client, version, line)

    assert [ask(1), ask(10)] == [Error(each) if isinstance(each, str) else each for each in (older, newer)]


def test_older_entries_keep_the_members_that_they_drew() -> None:
    def left(version: int) -> bytes:
        client = MachineClient()
        client.call(b"SADD", b"s", *(b"m%d" % number for number in range(3000)))
        assert len(_reply_in(client, version, "SPOP s 100").items) == 100
        return client.machine.state_hash()

    assert left(1) != left(10) == left(11)


def test_older_entries_keep_the_member_that_they_drew_from_a_large_set() -> None:
    def drawn(version: int) -> list[bytes]:
        client = MachineClient()
        client.call(b"SADD", b"s", *(b"m%d" % number for number in range(3000)))
        return [_reply_in(client, version, "SPOP s"), *_reply_in(client, version, "SPOP s 2").items]

    assert drawn(10) == [b"m2234", b"m775", b"m1938"]
    assert drawn(11) == [b"m231", b"m232", b"m377"]


def test_older_entries_keep_the_steps_of_an_order() -> None:
    """A script that runs out of steps leaves another state."""

    def steps(version: int) -> int:
        client = MachineClient()
        client.call(b"GEOADD", b"g", *(arg for number in range(10) for arg in (b"1", b"1", b"m%d" % number)))
        _reply_in(client, version, "GEOSEARCHSTORE d g FROMLONLAT 1 1 BYRADIUS 1 km ASC")
        return client.machine.keyspace.budget.units

    assert steps(1) == 8 * steps(10)


def test_older_entries_keep_the_steps_of_a_scan() -> None:
    """SSCAN returns all members with the same hash together. Here, these are all 1024."""

    def steps(version: int) -> int:
        client = MachineClient()
        choices = itertools.product([bytes(len(POLYNOMIAL)), POLYNOMIAL], repeat=10)
        client.call(b"SADD", b"s", *map(b"".join, choices))
        _reply_in(client, version, "SSCAN s 0 MATCH x")
        return client.machine.keyspace.reading_budget.units

    assert steps(10) == steps(1) + 1024 - 10


def test_older_entries_keep_the_steps_of_scripts() -> None:
    """To join 33 MB takes more than 500,000 steps of 64 bytes, but not of 512 bytes."""
    script = b"local s = ('a'):rep(30000) for i = 1, 1100 do local t = s .. i end return 'done'"

    def is_done(version: int) -> bool:
        entry = context(1)
        entry.version = version
        return RedisMachine().handle_write(entry, [[b"EVAL", script, b"0"]]) == [b"done"]

    assert list(map(is_done, (10, 11))) == [False, True]


def test_older_entries_keep_the_steps_of_loads() -> None:
    """A library that never ends takes 500,000 steps of a script, and so 125,000 steps of work. The payload has a string
    of 26,400 zeros."""

    def steps(version: int, *argv: bytes) -> int:
        client = MachineClient()
        entry = context(1)
        entry.version = version
        client.machine.handle_write(entry, [[*argv]])
        return client.machine.keyspace.budget.units

    library = b"FUNCTION", b"LOAD", b"#!lua name=a\nwhile true do end"
    assert steps(10, *library) == translation_steps(library[2]) + 125_000
    packed = b"\x00x" + b"\xe0\xff\x00" * 100
    payload = made.payload(0, b"\xc3", made.length(len(packed)), made.length(26_401), packed)
    restore = b"RESTORE", b"k", b"0", payload
    assert steps(10, *restore) == steps(1, *restore) + 26_401 // 256


def test_older_entries_keep_the_steps_of_flushall() -> None:
    def steps(version: int) -> int:
        client = MachineClient()
        _reply_in(client, version, "FLUSHALL")
        return client.machine.keyspace.budget.units

    assert (steps(10), steps(11)) == (0, 16)


@pytest.mark.parametrize(
    ("line", "steps"),
    [
        ("SORT s GET a* STORE d", 2356),
        ("ZUNIONSTORE d 2 s s", 2011),
        ("COPY s d", 200),
        ("SPOP s 900", 0),
        ("FLUSHALL", 16),
        ("EVAL return(#redis.call('SMEMBERS','s')) 0", 1532),
        ("EVAL return(#cjson.encode(redis.call('SORT','s'))) 0", 4460),
        ("EVAL return(('ab'):rep(9999):gsub('a','cc')) 0", 11211),
    ],
)
def test_entries_of_version_12_keep_their_steps(line: str, steps: int) -> None:
    """The numbers are those of raftkv 0.4.0."""
    client = MachineClient()
    client.call(b"SADD", b"s", *(b"%d" % number for number in range(1000)))
    _reply_in(client, 12, line)
    assert client.machine.keyspace.budget.units == steps


def _reply_in(client: MachineClient, version: int, line: str) -> Any:
    entry = context(client.index + 1)
    entry.version = version
    return client.machine.handle_write(entry, [line.encode().split()])[0]
