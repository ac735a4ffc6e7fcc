"""Interrupts a `transition` that hangs. It would hang at each new leader, too, until no majority is left.

Only a signal ends a blocking system call, so this needs `raftkv serve`: an embedded member leaves the signals to its
program. The watchdog decides when.
"""

import signal
import traceback
from types import FrameType
from typing import Final

from raftkv.machine.user_code import call_transition

STALL_SHARE: Final = 0.8
"""The time limit, as a share of `raft.stall_ms_max`. After the whole time, the leader would be replaced."""


class TransitionTimedOut(BaseException):
    """A retry loop with `except Exception` must not catch it."""


def allow_interruptions() -> None:
    signal.signal(signal.SIGURG, _on_signal)


def interrupt_transition(thread_id: int, innermost: FrameType) -> None:
    """Does nothing unless this thread is in `transition`."""
    if signal.getsignal(signal.SIGURG) is _on_signal and _is_in_transition(innermost):
        signal.pthread_kill(thread_id, signal.SIGURG)


def _on_signal(_number: int, frame: FrameType | None) -> None:
    if frame is not None and _is_in_transition(frame):
        raise TransitionTimedOut("it has blocked the member for most of raft.stall_ms_max. Do this work in a thread")


def _is_in_transition(innermost: FrameType) -> bool:
    return any(frame.f_code is call_transition.__code__ for frame, _ in traceback.walk_stack(innermost))
