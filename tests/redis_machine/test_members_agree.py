"""Members that have reached a state in different ways are equal, including the order of members in each collection.

Random commands of all families become log entries: alone, several in one entry, and as transactions with watched keys.
Thresholds change and time passes between them. One member applies everything, while snapshots are taken. Two begin
with such a snapshot and continue from there. One replays the whole log with the same commands in fewer entries.

The members also differ in what is no part of the state: who sends replies, whether somebody listens to notifications or
caches keys, and what is known about the use of keys. Scripts store what they have read, so that each difference in a
reply becomes a difference in the state.
"""

from random import Random
from typing import Any, NamedTuple

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from raftkv.machine.eviction import EvictionSettings
from raftkv.machine.interface import changes_of
from raftkv.machine.internal_commands import WatchStamp, configure_command, exec_command, watch_command
from raftkv.redis import snapshot
from raftkv.redis.engine import database, watches
from raftkv.redis.engine.packed import unpacked
from raftkv.redis.engine.thresholds import Thresholds
from raftkv.redis.engine.values import Packed, Value
from raftkv.redis.machine import RedisMachine
from raftkv.redis.types.dict_collection import DictCollection
from raftkv.redis.types.list.value import List
from raftkv.redis.types.stream.groups import ConsumerGroup
from raftkv.redis.types.stream.node import ID_MAX
from raftkv.redis.types.stream.value import Stream
from tests.redis_machine.casework import START_MS, context, write_without_undo
from tests.redis_machine.differential import LINES, sequences
from tests.redis_machine.words import KEYS, Argv, key, line

pytestmark = pytest.mark.long

Lines = list[tuple[int, Argv]]

PASSING_MS = (1, 100, 10_000, watches.WATCH_MS)
SHORT = line("pexpire", key, st.sampled_from([b"1", b"50", b"5000", b"20000"]))
"""Keys that expire during the test. `LINES` has none, because redis-server has a real clock."""

STORING = b"local reply = redis.pcall(unpack(ARGV)) redis.call('RPUSH', 'replies', cmsgpack.pack(reply))"
STORED = st.one_of(list(LINES.values())).map(lambda argv: [b"eval", STORING, b"0", *argv])

TURNS = line("swapdb", b"0", b"1") | st.sampled_from([[b"flushall"], [b"flushdb"]])


class Entry(NamedTuple):
    """`databases` has the same meaning as in `Context`. `steps`: index -> the work that the first member counted."""

    time_ms: int
    commands: list[Argv]
    databases: dict[int, int]
    seed: int
    steps: dict[int, int]


class Leader:
    """Writes the log with random choices. It has to apply the entries, because watched keys need versions that only the
    state knows."""

    def __init__(self, chance: Random) -> None:
        self.machine = RedisMachine()
        self.log: list[Entry] = []
        self._chance = chance
        self._time_ms = START_MS
        self._watched: list[WatchStamp] = []

    def take(self, lines: Lines) -> None:
        """Put the lines into one or more entries, and apply them."""
        rest = list(lines)
        while rest:
            taken, rest = rest[: (most := self._chance.choice([1, 1, 1, 2, 5]))], rest[most:]
            what = self._chance.random()
            commands, databases = [argv for _, argv in taken], {at: number for at, (number, _) in enumerate(taken)}
            if what < 0.2:
                self._append([exec_command(commands, databases, self._watched)], {})
                self._watched = []
            else:
                self._append(commands, databases)
            if what > 0.9:
                self._time_ms += self._chance.choice(PASSING_MS)
            elif what > 0.8:
                self._watch()
            elif what > 0.75:
                name = self._chance.choice(Thresholds.__struct_fields__)
                self._append([configure_command({name: self._chance.choice([0, 2, 6, 600])})], {})

    def begin_stream(self, name: bytes) -> None:
        """Record all changes. This entry must stay alone, because it defers other commands."""
        self._append([configure_command({"notify_stream": name + b" *", "notify_stream_max_len": 150})], {})
        self._time_ms += 1

    def _watch(self) -> None:
        key, number = self._chance.choice(KEYS), self._chance.randrange(2)
        [stamp] = self._append([watch_command([key])], {0: number})
        self._watched.append((number, key, stamp))

    def _append(self, commands: list[Argv], databases: dict[int, int]) -> Any:
        self.log.append(Entry(self._time_ms, commands, databases, len(self.log), {}))
        return apply(self.machine, [self.log[-1]], len(self.log))


def apply(machine: RedisMachine, entries: list[Entry], first_index: int, *, wants_replies: bool = True) -> Any:
    """Apply the entries, and return the replies to the last one."""
    replies: Any = None
    for index, entry in enumerate(entries, first_index):
        about = context(index, entry.time_ms, entry.databases)
        about.seed, about.wants_replies = entry.seed, wants_replies
        replies = write_without_undo(machine, about, entry.commands)
        assert not about.exceptions, (entry, about.exceptions)
        steps = machine.keyspace.budget.units
        assert entry.steps.setdefault(index, steps) == steps, entry  # they decide which commands are deferred
    return replies


def listening(machine: RedisMachine) -> RedisMachine:
    """Let the machine do all that it does for clients beside their commands."""
    changes_of(machine).report_events("AKEnm", lambda _channel, _message: None)
    changes_of(machine).report_changes(set(KEYS))
    machine.evictor.follow_settings(EvictionSettings("allkeys-lru"))
    return machine


def packed(log: list[Entry]) -> list[Entry]:
    """Return the same commands in as few entries as possible. Entries with another time stay apart, and those with
    SPOP or a script that draws a member, whose random choice depends on the entry."""
    made: list[Entry] = []
    for entry in log:
        if made and made[-1].time_ms == entry.time_ms and not _draws(entry) and not _draws(made[-1]):
            offset = len(made[-1].commands)
            databases = {offset + at: number for at, number in entry.databases.items()}
            made[-1] = Entry(
                entry.time_ms, made[-1].commands + entry.commands, made[-1].databases | databases, entry.seed, {}
            )
        else:
            made.append(entry)
    return made


def _draws(entry: Entry) -> bool:
    return any(b"spop" in words or b"rand" in words for words in (b" ".join(argv).lower() for argv in entry.commands))


def contents(machine: RedisMachine) -> dict[tuple[int, bytes], Any]:
    return {
        (number, key): (each.expires.get(key), _inside(unpacked(value) if isinstance(value, Packed) else value))
        for number, each in enumerate(machine.keyspace.databases)
        for key, value in each.values.items()
    }


def _inside(value: Value) -> Any:
    """Return the contents without `pieces`: if a snapshot forgot something, `pieces` would hide it on both sides."""
    if isinstance(value, bytes):
        return value
    if isinstance(value, Stream):
        ids = value.length, value.first_id, value.last_id, value.max_deleted_id, value.entries_added
        groups = {name: _inside_group(group) for name, group in value.groups.items()}
        return ids, list(value.entries(0, ID_MAX)), [entries for *_, entries in value.nodes()], groups
    members = (
        value.members.items()
        if isinstance(value, DictCollection)
        else value.elements
        if isinstance(value, List)
        else None
    )
    assert members is not None, f"how is a {value.type_name} compared?"
    return value.type_name, value.encoding, list(members)


def _inside_group(group: ConsumerGroup) -> Any:
    consumers = {
        name: (each.seen_ms, each.active_ms, list(each.pending.items())) for name, each in group.consumers.items()
    }
    return group.last_id, group.entries_read, consumers, list(group.pending.items())


def check_alike(one: RedisMachine, *others: RedisMachine) -> None:
    for other in others:
        assert contents(one) == contents(other)
        assert one.keyspace.thresholds == other.keyspace.thresholds
        assert one.state_hash() == other.state_hash()
        assert one.info()["Keyspace"] == other.info()["Keyspace"]


def restored(slices: list[bytes], *, has_index: bool) -> RedisMachine:
    machine = RedisMachine()
    machine.restore(iter(slices))
    if has_index:
        machine.keyspace.databases[0].key_index()
    return machine


LOTS = st.lists(
    st.tuples(st.sampled_from([0, 0, 0, 1]), SHORT | TURNS | STORED | st.one_of(list(LINES.values()))), max_size=40
)


@settings(max_examples=150, deadline=None, suppress_health_check=[HealthCheck.too_slow])
@given(before=sequences, between=sequences, mixed=LOTS, after=sequences, seed=st.integers(0, 1 << 32))
def test_members_with_different_histories_agree(
    before: Lines, between: Lines, mixed: Lines, after: Lines, seed: int
) -> None:
    chance = Random(seed)
    leader = Leader(chance)
    between = chance.sample(between + mixed, len(between + mixed))
    has_stream = chance.random() < 0.5
    if has_stream:
        leader.begin_stream(chance.choice([b"changes", *KEYS[:2]]))
    leader.take([*before, (0, [b"set", b"always there", b"1"])])
    with pytest.MonkeyPatch.context() as patch:
        for module, name in (
            (snapshot, "SLICE_KEYS_MAX"),
            (snapshot, "SLICE_LISTED_MAX"),
            (database, "MERGE_KEYS_MAX"),
        ):
            patch.setattr(module, name, chance.randint(1, 3))
        whole, cut = list(leader.machine.snapshot()), len(leader.log)
        slices = []
        for slice_ in leader.machine.snapshot():
            slices.append(slice_)
            some = chance.randrange(8)
            leader.take(between[:some])
            between = between[some:]
    check_alike(restored(whole, has_index=False), restored(slices, has_index=True))
    leader.take(between + after)
    members = [restored(whole, has_index=True), listening(restored(slices, has_index=False))]
    for machine in members:
        apply(machine, leader.log[cut:], cut + 1)
    newcomer = RedisMachine()
    apply(newcomer, [entry._replace(steps={}) for entry in packed(leader.log)], 1, wants_replies=False)
    apply(RedisMachine(), leader.log, 1, wants_replies=False)
    check_alike(leader.machine, *members, newcomer)
    databases = leader.machine.keyspace.databases
    assert has_stream or all(not db.has_observers or db.index or db.overdue or db.watched for db in databases)
