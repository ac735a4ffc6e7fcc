"""Processes that are killed when their parent ends, even by SIGKILL.

Linux does this itself (PR_SET_PDEATHSIG). Elsewhere, a shell in the child's process group reads a pipe from the parent,
and kills the group when the pipe closes. It belongs to that group, so the group's id cannot have been reused.
"""

import ctypes
import os
import signal
import subprocess
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any, Final

from raftkv.portable import IS_LINUX

_PR_SET_PDEATHSIG: Final = 1
_GUARD: Final = ("/bin/sh", "-c", "trap '' HUP; read line; kill -s KILL 0")


class ChildProcess(subprocess.Popen[bytes]):
    """Runs in a process group of its own. Start it from the main thread: Linux takes the thread for the parent."""

    def __init__(self, command: Sequence[str], **options: Any) -> None:
        self._guard: subprocess.Popen[bytes] | None = None
        super().__init__(command, process_group=0, preexec_fn=_die_with_parent() if IS_LINUX else None, **options)
        if not IS_LINUX:
            with suppress(PermissionError):  # the child has ended already, and its group with it
                self._guard = subprocess.Popen(_GUARD, stdin=subprocess.PIPE, process_group=self.pid)

    def wait(self, timeout: float | None = None) -> int:
        code = super().wait(timeout)
        if self._guard is not None:
            with self._guard:
                self._guard.kill()
        return code


def _die_with_parent() -> Callable[[], None]:
    """Return a function for the new process to call before it runs its command."""
    libc, parent = ctypes.CDLL(None), os.getpid()

    def prepare() -> None:
        libc.prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)
        if os.getppid() != parent:  # the parent has died already, so the kernel would never kill us
            os._exit(1)

    return prepare
