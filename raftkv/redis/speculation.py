"""Executes scripts and WATCHes as reads, for `replica/speculation.py`. This never changes the state.

A script runs until its first write or message, which raises `NeedsEntry`. Such a script is then tried less and less
often. Only the leader keeps these counts, and no reply depends on them.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from raftkv.commands.replies import Reply
from raftkv.machine.envelope import ENVELOPE_NAMES, decode_envelope, is_provisional
from raftkv.machine.inspection import NeedsEntry, Speculation
from raftkv.machine.interface import ReadContext
from raftkv.machine.provisional_watches import ProvisionalWatches
from raftkv.redis.engine.database import Keyspace
from raftkv.redis.notifications import MISSING
from raftkv.redis.scripting.host import sha_of

READ_ONLY_FORMS: Final = {b"eval": b"eval_ro", b"evalsha": b"evalsha_ro", b"fcall": b"fcall_ro"}

SKIPS_MAX: Final = 63
"""A script that always writes goes straight to the log this many times between two attempts."""

_BACKOFFS_MAX: Final = 10_000
_NAMES: Final = frozenset({*READ_ONLY_FORMS, *map(bytes.upper, READ_ONLY_FORMS), *ENVELOPE_NAMES})


@dataclass(slots=True)
class _Backoff:
    skips_left: int = 0
    next_skips: int = 0


class KeyspaceSpeculation(Speculation):
    def __init__(
        self,
        keyspace: Callable[[], Keyspace],
        watches: ProvisionalWatches,
        read: Callable[[ReadContext, list[list[bytes]]], list[Reply]],
    ) -> None:
        """`keyspace`: returns the present one. `read`: executes the commands, and may raise NeedsEntry."""
        self._keyspace = keyspace
        self._watches = watches
        self._read = read
        self._backoffs: dict[bytes, _Backoff] = {}
        """By the SHA-1 of a script, or the name of a function."""

    def is_candidate(self, commands: list[list[bytes]]) -> bool:
        """Reads may come along, except for EVAL_RO and its relatives: the runner could not tell them from EVAL."""
        only_reading = self._keyspace().registry.keys.only_reading
        found = False
        for command in commands:
            name = command[0] if command else b""
            if name in _NAMES and self._may_only_read(command):
                found = True
            elif name not in only_reading or name.lower() in READ_ONLY_FORMS.values():
                return False
        return found

    def _may_only_read(self, command: list[bytes]) -> bool:
        if is_provisional(command):
            return self._watches.are_allowed
        envelope = decode_envelope(command)
        if envelope.session is not None:  # the session has to store the reply
            return False
        script, store = _script_of(envelope.argv), self._keyspace().scripts
        if script is None:
            return False
        backoff = self._backoffs.get(script)
        if backoff is not None and backoff.skips_left:
            backoff.skips_left -= 1
            return False
        if envelope.argv[0].lower() == b"fcall":
            return script in store.functions
        return store.is_far_from_eviction(script)  # only an entry can cache a script, or mark it as used

    def read(self, context: ReadContext, commands: list[list[bytes]]) -> list[Reply] | None:
        keyspace = self._keyspace()
        if keyspace.notifier is not None and keyspace.notifier.wants(MISSING):
            return None  # a key miss would be published
        runner, meter = keyspace.host.runner, keyspace.meter
        lookups = meter.keys_found, meter.keys_missing
        runner.speculated = scripts = list[bytes]()
        try:
            replies = self._read(context, commands)
        except NeedsEntry as needed:
            meter.keys_found, meter.keys_missing = lookups
            if keyspace.observers is not None:
                keyspace.observers.discard_reads()
            if needed.script:
                self._back_off(needed.script)
            return None
        finally:
            runner.speculated = None
        for script in scripts:
            self._backoffs.pop(script, None)
        return replies

    def _back_off(self, script: bytes) -> None:
        backoff = self._backoffs.setdefault(script, _Backoff())
        backoff.skips_left = backoff.next_skips
        backoff.next_skips = min(2 * backoff.next_skips + 1, SKIPS_MAX)
        if len(self._backoffs) > _BACKOFFS_MAX:
            del self._backoffs[next(iter(self._backoffs))]


def _script_of(argv: list[bytes]) -> bytes | None:
    """Return the SHA-1 of the script that a command runs, or the name of its function."""
    name = argv[0].lower()
    if name not in READ_ONLY_FORMS or len(argv) < 3:
        return None
    return sha_of(argv[1]) if name == b"eval" else argv[1].lower()
