"""Tells what has changed a key, or removed many keys. The entries are executed, so scripts and deadlines count too.

The machine tells which keys an entry has changed, but not by which command. So the commands of this entry that name the
key are shown. A machine that does not tell its changes gets all commands that name the key.

Of a transaction across groups, each group shows its own branch, at the entry that executes it.
"""

from collections.abc import Callable, Iterable, Iterator
from functools import partial
from typing import Final

import msgspec

from raftkv.archive.replay import Replay
from raftkv.archive.search import Sent, moves_keys, writes_in
from raftkv.archive.transactions import changes_in
from raftkv.machine.interface import Context, StateMachine, changes_of
from raftkv.redis.change_stream import stream_keys
from raftkv.redis.machine import RedisMachine
from raftkv.replica.moments import US_PER_MS
from raftkv.replica.state import LoggedEntry
from raftkv.sharding.state import shard_state
from raftkv.sharding.transactions.entries import AnyDecision, Commit, DecideRound, Prepared, StoreEffects
from raftkv.wording import counted

MANY_KEYS: Final = 100
"""Removals are listed from this many keys on, or from a fifth of all keys."""

PAUSE_MS: Final = 5000
"""Removals without such a pause between them are one event. Scripts like to sleep for a second or two."""

_WHOLE_DATABASES: Final = (b"flushall", b"flushdb", b"swapdb")
_SCRIPTS: Final = (b"eval", b"evalsha", b"fcall")
_REMOVING: Final = (_WHOLE_DATABASES, (b"del", b"unlink"), _SCRIPTS)
"""The commands that have probably removed keys, the most probable first."""


class PastChange(msgspec.Struct, frozen=True):
    """`what` has happened to `keys`; each of them may be empty. cause: the command that has probably done it."""

    index: int
    moment_us: int
    keys: list[bytes]
    what: str
    cause: Sent | None

    @property
    def date_ms(self) -> int:
        return self.moment_us // US_PER_MS


class _Keys:
    """The keys that match, as a container."""

    def __init__(self, fits: Callable[[bytes], bool]) -> None:
        self._fits = fits

    def __contains__(self, key: object) -> bool:
        return isinstance(key, bytes) and self._fits(key)


def changes_of_keys(
    replay: Replay, entries: Iterable[LoggedEntry], fits: Callable[[bytes], bool]
) -> Iterator[PastChange]:
    """Yield the changes of the keys that `fits` accepts."""
    changes = changes_of(replay.machine)
    if changes.reports_changes:
        changes.report_changes(_Keys(fits))
    for archived, context, writes in _applied(replay, entries):
        if not changes.reports_changes:
            named = (sent for sent in writes if any(map(fits, sent.argv[1:] or [b" "])))
            yield from (PastChange(sent.index, sent.moment_us, [], "", sent) for sent in named)
        elif context.changed:
            yield from _explained(archived, context, list(writes), replay.machine)


def _applied(replay: Replay, entries: Iterable[LoggedEntry]) -> Iterator[tuple[LoggedEntry, Context, Iterator[Sent]]]:
    """Apply each entry. Also yield its writes, with those of the branches that it has executed."""
    originals: dict[int, Prepared] = {}  # the rounds in which effects have replaced the commands
    for archived in entries:
        table, waiting, decided = shard_state(replay.state.system_machine).transactions, {}, {}
        originals = {id_: each for id_, each in originals.items() if id_ in table.prepared}
        for position, change in changes_in(archived):
            if isinstance(change, StoreEffects) and change.id in table.prepared:
                originals.setdefault(change.id, table.prepared[change.id])
            elif isinstance(change, Commit | DecideRound) and change.id in table.prepared:
                prepared = originals.get(change.id, table.prepared[change.id])
                waiting[change.id] = position, prepared.prepare.as_branch(change.left_out)
            elif isinstance(change, AnyDecision) and change.branch is not None:
                decided[change.id] = position, change.branch
        context = replay.apply(archived)
        executed = [each for id_, each in waiting.items() if id_ not in table.prepared or id_ in table.executed]
        executed += [each for id_, each in decided.items() if id_ in table.committed]
        writes = writes_in(archived, replay.machine, dict(executed))
        if rounds := {position: id_ for id_, (position, _) in waiting.items() if id_ in originals}:
            writes = iter([msgspec.structs.replace(sent, round_id=rounds.get(sent.position, 0)) for sent in writes])
        yield archived, context, writes


def _explained(
    archived: LoggedEntry, context: Context, writes: list[Sent], machine: StateMachine
) -> Iterator[PastChange]:
    """Yield the changes of one entry, in the order of its commands. Entries of `notify-stream` are left out."""
    change = partial(PastChange, context.index, archived.moment_us)
    keys = dict.fromkeys(key for key, _ in context.changed)
    explained = {key for _, key in stream_keys(machine.keyspace)} if isinstance(machine, RedisMachine) else set()
    if removed := [key for key in dict.fromkeys(context.removed) if key in keys and key not in explained]:
        yield change(removed, "expired (the key or fields) or evicted", None)
    explained.update(removed)
    for sent in writes:
        named = [arg for arg in dict.fromkeys(sent.argv[1:]) if arg in keys]
        if None in keys and sent.argv[0].lower() in _WHOLE_DATABASES:
            yield change([], "all keys", sent)
        elif named:
            yield change(named, "", sent)
        explained.update(named)
    if unnamed := [key for key in keys if key is not None and key not in explained]:
        yield change(unnamed, "", _first_of(writes, [_SCRIPTS]))


def removals(replay: Replay, entries: Iterable[LoggedEntry], machine: RedisMachine) -> Iterator[PastChange]:
    """Yield each FLUSHALL and its relatives, and the beginning of each time in which many keys went. Keys that expire
    or move to another group do not count."""
    databases, meter = machine.keyspace.databases, machine.keyspace.meter
    machine.changes_part.report_changes(())  # it still tells when whole databases change
    event: _Removal | None = None
    keys, expired = sum(len(db.values) for db in databases), meter.expired_keys
    for archived, context, writes in _applied(replay, entries):
        before, expired_before = keys, expired
        keys, expired = sum(len(db.values) for db in databases), meter.expired_keys
        removed = before - keys - (expired - expired_before)
        if moves_keys(archived) and not context.changed:
            continue
        is_large = bool(context.changed) or _are_many(removed, before)
        if event is not None and (
            context.changed or event.is_over(archived.date_ms) or (is_large and not event.is_large)
        ):
            yield from event.ended()  # an ordinary DEL just before a large removal is not its beginning
            event = None
        if event is None and (removed > 0 or is_large):
            cause = _first_of(list(writes), _REMOVING)
            event = _Removal(PastChange(context.index, archived.moment_us, [], "", cause), before, is_large=is_large)
        if event is not None:
            event.note(removed, archived.date_ms)
    if event is not None:
        yield from event.ended()


class _Removal:
    """A time in which the number of keys falls."""

    def __init__(self, first: PastChange, keys: int, *, is_large: bool) -> None:
        self.is_large = is_large
        self._first, self._keys, self._last_ms = first, keys, first.date_ms
        self._removed = self._most = 0

    def note(self, removed: int, date_ms: int) -> None:
        """`removed` is negative if an entry has added keys."""
        self._removed += removed
        if self._removed > self._most:
            self._most, self._last_ms = self._removed, date_ms
            self.is_large = self.is_large or _are_many(self._most, self._keys)

    def is_over(self, date_ms: int) -> bool:
        """Whether the number of keys has not fallen for a while, or is as high as at the beginning."""
        return date_ms > self._last_ms + PAUSE_MS or self._removed <= 0

    def ended(self) -> Iterator[PastChange]:
        if self.is_large:
            seconds = (self._last_ms - self._first.date_ms) // 1000
            keys = counted(self._keys, "key", grouped=True)
            what = f"removed {self._most:,} of {keys}" + (f" in {seconds} s" if seconds else "")
            yield msgspec.structs.replace(self._first, what=what if self._most else "all keys")


def _are_many(removed: int, keys: int) -> bool:
    return removed >= max(2, min(MANY_KEYS, keys // 5))


def _first_of(writes: list[Sent], kinds: Iterable[tuple[bytes, ...]]) -> Sent | None:
    """Return the first command of the first kind that is there."""
    return next((sent for names in kinds for sent in writes if sent.argv[0].lower() in names), None)
