"""A move changes no key. These rules are raftkv's own (`sharding/moves/hidden_keys.py`).

moved keys         After `Take`, the target has the keys of the portion as the source had them before `Give`.
moved times        Only times differ. No key or field ends earlier than its client has asked for, and no message of a
                   stream seems to be pending for longer than it is.

Keys are read by ordinary commands, so nothing here depends on how they travel.
"""

from collections.abc import Iterator, Sequence
from typing import Any, Final

import msgspec

from raftkv.commands.shares import Share
from raftkv.machine.interface import ReadContext
from raftkv.replica.log_time import ROUNDING_MS
from raftkv.sharding.replica import ShardedReplica
from raftkv.sharding.state import keyspace_of
from raftkv.storage.interface import Write
from raftkv.testing.failure import RuleBroken
from raftkv.wire.resp_encode import encode
from tests.simulator.history import parse_reply
from tests.simulator.invariants.time_to_live import TimeToLive
from tests.simulator.member import Observer, SimulatedMember
from tests.simulator.scenario import Scenario
from tests.simulator.schedule import Schedule

_READS: Final = {
    b"string": b"GET",
    b"list": b"LRANGE 0 -1",
    b"set": b"SORT_RO ALPHA",
    b"zset": b"ZRANGE 0 -1 WITHSCORES",
    b"stream": b"XRANGE - +",
}


class _Item(msgspec.Struct, frozen=True):
    """A key, a field of a hash, or a pending message.

    timer: if it has a time, the name under which `MovedKeys` knows the command that has set it.
    left_ms: its time to live. For a message, minus the time since its delivery.
    """

    value: object
    timer: bytes = b""
    left_ms: int = 0


_Items = dict[tuple[bytes, bytes], _Item]
"""(key, field or id of a message) -> its item"""


class MovedKeys(Observer):
    """`BetweenGroups` tells it of the portions. `times`: the invariant of each group."""

    def __init__(self, schedule: Schedule, scenario: Scenario, times: Sequence[TimeToLive]) -> None:
        self.count = 0
        """How many keys have moved."""

        self._schedule = schedule
        self._fastest = 1 + scenario.drift_ppm_max / 1_000_000
        self._times = times
        self._timers: dict[bytes, tuple[float, int]] = {}
        """The first token of a command, or else its key -> when it was first sent, and its time to live."""

        self._taken_ms: dict[tuple[int, int, int], float] = {}
        """(group, index, term) of an entry with `Take` -> when its leader wrote it."""

        self._before: _Items = {}
        self._given: _Items = {}
        self._unchecked: list[tuple[_Item, float]] = []
        """The items that have arrived in this step, each with the time of its `Take`."""

    def on_submit(self, commands: list[list[bytes]]) -> None:
        now_ms = self._schedule.now_us / 1000
        for argv in commands:
            if argv[0] == b"PEXPIRE":
                self._timers.setdefault(argv[1], (now_ms, int(argv[2])))
            elif b"PX" in argv or argv[0] == b"XREADGROUP":
                token = next((word for word in argv if word.startswith(b"<")), b"")
                self._timers.setdefault(token, (now_ms, int(argv[argv.index(b"PX") + 1]) if b"PX" in argv else 0))

    def on_write(self, member: SimulatedMember, write: Write) -> None:
        for entry in write.entries:
            if b"take" in entry.data:
                self._taken_ms.setdefault((member.group, entry.index, entry.term), self._schedule.now_us / 1000)

    def before_give(self, replica: ShardedReplica, database: int) -> None:
        self._before = _items_of(replica, database)

    def on_given(self, keys: Share) -> None:
        self._given = {name: item for name, item in self._before.items() if name[0] in keys}

    def on_taken(self, member: SimulatedMember, database: int, keys: Share, *, is_returned: bool) -> None:
        """`is_returned`: the source of an abandoned move has taken its portion back."""
        assert member.replica is not None
        entry = member.log[member.replica.applied - 1]
        returned_ms = self._schedule.now_us / 1000 if is_returned else None
        if (taken_ms := self._taken_ms.get((member.group, entry.index, entry.term), returned_ms)) is None:
            raise RuleBroken("moved keys", f"group {member.group} has got slots of database {database} without Take")
        taken = {name: item for name, item in _items_of(member.replica, database).items() if name[0] in keys}
        self.count += len({key for key, _ in taken})
        for name in sorted(self._given.keys() | taken.keys()):
            before, after = self._given.get(name), taken.get(name)
            if after is None and before is not None and before.timer:
                after = _Item(before.value, before.timer)  # it may have ended on its way
            if before is None or after is None or (before.value, before.timer) != (after.value, after.timer):
                raise RuleBroken("moved keys", f"{name} of database {database} was {before}, and is {after}")
            self._unchecked.append((after, taken_ms))

    def after_step(self, member: SimulatedMember) -> None:
        """The running time may jump with `Take` itself, which `TimeToLive` learns only at the end of the step."""
        while self._unchecked:
            self._check_time(*self._unchecked.pop())

    def _check_time(self, item: _Item, now_ms: float) -> None:
        if not item.timer or item.timer not in self._timers:
            return
        sent_ms, ttl_ms = self._timers[item.timer]
        is_early = ttl_ms - item.left_ms > (now_ms - sent_ms) * self._fastest + ROUNDING_MS
        if is_early and all(each.jumped_ms < sent_ms for each in self._times):
            raise RuleBroken("moved times", f"{item} had {ttl_ms} ms, only {now_ms - sent_ms:.0f} ms before")


def _items_of(replica: ShardedReplica, database: int) -> _Items:
    keyspace = keyspace_of(replica.system_machine)
    context = ReadContext(keyspace.log_time_ms, {0: database}, keyspace.date_ahead_ms)

    def read(key: bytes, line: bytes) -> Any:
        name, *args = line.split()
        [reply] = replica.machine.handle_read(context, [[name, key, *args]])
        return parse_reply(encode(reply, resp3=False))

    def items(key: bytes) -> Iterator[tuple[bytes, _Item]]:
        kind = read(key, b"TYPE")
        if kind == b"hash":
            for field in read(key, b"HKEYS"):
                [left_ms] = read(key, b"HPTTL FIELDS 1 " + field)
                yield field, _Item(read(key, b"HGET " + field), field if left_ms >= 0 else b"", left_ms)
        elif kind != b"none":
            value, left_ms = read(key, _READS[kind]), read(key, b"PTTL")
            timer = value[: value.find(b">") + 1] or key if kind == b"string" else key
            pending = read(key, b"XPENDING group - + 1000") if kind == b"stream" else None
            if isinstance(pending, list):
                value = value, [(message, consumer, count) for message, consumer, _, count in pending]
                yield from ((message, _Item(None, consumer, -idle_ms)) for message, consumer, idle_ms, _ in pending)
            yield b"", _Item(value, timer if left_ms >= 0 else b"", left_ms)

    return {(key, name): item for key in list(keyspace.databases[database].values) for name, item in items(key)}
