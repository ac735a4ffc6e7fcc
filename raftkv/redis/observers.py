"""Tells the eviction policy and RAFT.TOPKEYS which keys were accessed.

Whoever executes a command reports it: the machine its batch, a wrapper or a transaction the commands inside it, and a
script each call. The observers ignore commands that only contain others, so they need not know any wrapper. Code that
accesses keys without a command, such as copying, reports the keys.

None of this is replicated state. While nobody observes, `Keyspace.observers` is None.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Final, Protocol

from raftkv.machine.meter import Meter

PENDING_MAX: Final = 128
"""Inner commands are passed on together, which is much faster. Of more reads, the evictor would note only a sample."""


class _Evictor(Protocol):
    """The part of `KeyEvictor` that notes the use of keys."""

    notes_use: bool

    def on_writes(self, commands: Sequence[list[bytes]], now_ms: int) -> None: ...

    def on_reads(self, commands: Sequence[list[bytes]], now_ms: int) -> None: ...


class _Pending:
    """Executed commands that have yet to be reported.

    is_replicated: whether all members execute these commands. Otherwise this one tells the others.
    """

    def __init__(self, *, is_replicated: bool) -> None:
        self.is_replicated = is_replicated
        self.clear()

    def clear(self) -> None:
        self.commands: list[list[bytes]] = []
        self.databases: dict[int, int] = {}


class KeyObservers:
    """Call `begin` and `end` around each log entry and read round."""

    def __init__(self, evictor: _Evictor, meter: Meter) -> None:
        self._evictor = evictor
        self._meter = meter
        self._now_ms = 0
        self._is_entry = False
        self._replicated = _Pending(is_replicated=True)
        self._local = _Pending(is_replicated=False)

    def begin(self, commands: Sequence[list[bytes]], now_ms: int, *, is_entry: bool) -> None:
        """The use is noted first, so that OBJECT FREQ knows of a write earlier in its pipeline."""
        self._now_ms = now_ms
        self._is_entry = is_entry
        self._note_use(commands, is_replicated=is_entry)

    def end(self, executed: Sequence[list[bytes]], databases: Mapping[int, int]) -> None:
        self._sample(executed, databases, is_replicated=self._is_entry)
        self.flush()

    def on_command(self, database: int, argv: list[bytes], is_local: bool = False) -> None:
        """Note an executed command. is_local: other members skip it even in a log entry, as they do with EVAL_RO."""
        pending = self._replicated if self._is_entry and not is_local else self._local
        if database:
            pending.databases[len(pending.commands)] = database
        pending.commands.append(argv)
        if len(pending.commands) >= PENDING_MAX:
            self.flush()

    def on_read(self, database: int, keys: Iterable[bytes]) -> None:
        for key in keys:
            self.on_command(database, [b"GET", key])

    def on_written(self, database: int, key: bytes) -> None:
        self.on_command(database, [b"SET", key, b""])

    def flush(self) -> None:
        for pending in (self._replicated, self._local):
            if pending.commands:
                self._note_use(pending.commands, is_replicated=pending.is_replicated)
                self._sample(pending.commands, pending.databases, is_replicated=pending.is_replicated)
                pending.clear()

    def discard_reads(self) -> None:
        """The commands of this read round will be executed again."""
        self._local.clear()

    def _note_use(self, commands: Sequence[list[bytes]], *, is_replicated: bool) -> None:
        if self._evictor.notes_use:
            note = self._evictor.on_writes if is_replicated else self._evictor.on_reads
            with self._meter.contained("use of keys"):
                note(commands, self._now_ms)

    def _sample(self, commands: Sequence[list[bytes]], databases: Mapping[int, int], *, is_replicated: bool) -> None:
        if self._meter.key_sampler is not None:
            with self._meter.contained("hot keys"):
                self._meter.key_sampler(commands, databases, is_replicated)
