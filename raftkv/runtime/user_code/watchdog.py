"""The watchdog thread of a member with user code: interrupts long commands, and logs where the event loop is stuck.

A write of a `Machine` can be interrupted, because only the leader executes it. Any other write cannot, because the
members would stop it at different points. The same holds for a read whose result an entry uses or stores. The watchdog
then logs what an operator needs to skip the entry.

It measures time by counting its own checks, so a process that was suspended does not look stuck. Like every thread, it
cannot run during a single long call in C.
"""

import shlex
import sys
import threading
import traceback
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from types import FrameType
from typing import Any, Final

from raftkv.datadir.skip_entry import describe_entry
from raftkv.machine.declared.executor import WriteInterrupted
from raftkv.machine.declared.migrations import running_migration
from raftkv.machine.interface import unwrapped
from raftkv.machine.outcomes.draft import EntryDraft
from raftkv.machine.user_code import is_custom
from raftkv.replica.state import ReplicatedState
from raftkv.runtime.member import Member
from raftkv.runtime.user_code.read_timeout import InterruptibleReads, RunningRead, raise_in_thread
from raftkv.runtime.user_code.transition_timeout import STALL_SHARE, interrupt_transition

CHECK_MS: Final = 250
RETRY_MS: Final = 2
STUCK_MS: Final = 5000
FRAMES_MAX: Final = 12

_APPLYING: Final = (ReplicatedState.apply.__code__, ReplicatedState.apply_without_commands.__code__)
_UNINTERRUPTIBLE: Final = ("raftkv", "sortedcontainers", "logging", "threading", "importlib")
"""An exception at an arbitrary line of these packages could leave an index half updated, or a lock held."""


class Watchdog:
    def __init__(self, member: Member, turned_ms: Callable[[], int]) -> None:
        """Call this in the event loop's thread. `turned_ms`: when it last ran, or made progress in a script."""
        self._member = member
        self._turned_ms = turned_ms
        self._thread_id = threading.get_ident()
        self._stopping = threading.Event()
        self._reads = InterruptibleReads()
        member.meter.run_read = self._reads.run
        member.meter.run_client_read = self._reads.run_for_client
        if is_custom(member.replica.machine):
            self._reads.wrap(member.replica.machine)

    @contextmanager
    def watching(self) -> Iterator[None]:
        thread = threading.Thread(target=self._run, name="watchdog", daemon=True)
        thread.start()
        try:
            yield
        finally:
            self._stopping.set()
            thread.join()

    def _run(self) -> None:
        read_age, turn_age = _Age(), _Age()
        while not self._stopping.wait(CHECK_MS / 1000):
            read, timeout_ms = self._reads.running, self._member.settings.machine.read_timeout_ms
            if 0 < timeout_ms <= read_age.check(read) and read is not None and self._interrupt(read):
                turn_age = _Age()
            blocked_ms = turn_age.check((self._turned_ms(), self._member.replica.applied))
            if blocked_ms == STUCK_MS:
                self._log_stuck()
            if blocked_ms >= STALL_SHARE * self._member.settings.raft.stall_ms_max:
                interrupt_transition(self._thread_id, self._frame())
                self._interrupt_write()

    def _frame(self) -> FrameType:
        return sys._current_frames()[self._thread_id]

    def _may_interrupt(self, read: RunningRead) -> bool:
        return read is self._reads.running_for_client or _applying_frame(self._frame()) is None

    def _interrupt(self, read: RunningRead) -> bool:
        """Wait briefly for a moment at which the read is in user code. Return whether it was interrupted."""
        if not self._may_interrupt(read):
            return False
        for _ in range(CHECK_MS // RETRY_MS):
            if self._reads.running is not read or self._stopping.wait(RETRY_MS / 1000):
                break
            stack = stack_of(self._frame())
            if _is_interruptible(self._frame()) and read.interrupt(self._thread_id):
                self._member.log.error("read_interrupted", reason="it exceeded machine.read_timeout_ms", stack=stack)
                return True
        return False

    def _interrupt_write(self) -> None:
        """Wait briefly for a moment at which a write of this member's `Machine` is in user code."""
        for _ in range(CHECK_MS // RETRY_MS):
            stack = stack_of(self._frame())  # first, because the write goes on while the source is read
            frame = self._frame()
            drafts = (each for each, _ in traceback.walk_stack(frame) if each.f_code is EntryDraft.write.__code__)
            if not any(each.f_locals["self"].machine is unwrapped(self._member.replica.machine) for each in drafts):
                return
            if _is_interruptible(frame):
                raise_in_thread(self._thread_id, WriteInterrupted)
                self._member.log.error("write_interrupted", reason="it took most of raft.stall_ms_max", stack=stack)
                return
            self._stopping.wait(RETRY_MS / 1000)

    def _log_stuck(self) -> None:
        frame, member = self._frame(), self._member
        fields = stuck_entry(frame, member.settings.node.data_dir, member.replica.state)
        if "migration" in fields:
            reason = f"it has run for {STUCK_MS // 1000} s, and blocks the member"
            member.log.warning("migration_running", reason=reason, stack=stack_of(frame), **fields)
        elif (read := self._reads.running) is not None and self._may_interrupt(read):
            reason = f"reads have blocked the member for {STUCK_MS // 1000} s. machine.read_timeout_ms limits each"
            member.log.warning("event_loop_blocked", reason=reason, stack=stack_of(frame))
        elif fields:
            reason = f"this log entry has run for {STUCK_MS // 1000} s, and blocks the member"
            member.log.error("entry_stuck", reason=reason, stack=stack_of(frame), **fields)
        else:
            reason = f"the member has answered nothing for {STUCK_MS // 1000} s"
            member.log.warning("event_loop_blocked", reason=reason, stack=stack_of(frame))


class _Age:
    """Measures how long a value has stayed the same."""

    def __init__(self) -> None:
        self._value: object = None
        self._age_ms = 0

    def check(self, value: object) -> int:
        self._age_ms = self._age_ms + CHECK_MS if value == self._value else 0
        self._value = value
        return self._age_ms


def stack_of(frame: FrameType) -> str:
    return "".join(traceback.format_stack(frame, FRAMES_MAX)).rstrip()


def stuck_entry(frame: FrameType, data_dir: str, state: ReplicatedState | None = None) -> dict[str, Any]:
    """Return log fields for the entry that this stack is applying, if any. `state`: ignore the entries of others,
    because embedded members may share a thread."""
    if migration := running_migration(frame):
        to_do = "Wait for it. If it never ends, stop all members, and start them with a corrected migration"
        return {"migration": migration, "to_do": to_do}
    applying = _applying_frame(frame)
    if applying is None or state not in (None, applying.f_locals["self"]):
        return {}
    entry = applying.f_locals["entry"]
    command = f"raftkv recover {shlex.quote(data_dir)} --without-entry {entry.index}"
    return {
        "index": entry.index,
        "commands": describe_entry(entry, applying.f_locals["self"].machine),
        "to_do": f"If it never ends, stop all members. Start them with corrected code, or first skip the entry with"
        f" `{command}`, and likewise in the data directory of each other member of this shard. Never skip an entry"
        " that any member has finished",
    }


def _applying_frame(innermost: FrameType) -> FrameType | None:
    return next((frame for frame, _ in traceback.walk_stack(innermost) if frame.f_code in _APPLYING), None)


def _is_interruptible(frame: FrameType) -> bool:
    return frame.f_globals.get("__name__", "").partition(".")[0] not in _UNINTERRUPTIBLE
