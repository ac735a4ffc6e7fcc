"""Starts and stops the servers of a run, and reads their use of memory and processor time from /proc.

Each server has its own session, so Ctrl-C reaches only the benchmark, which then stops the servers in order. The kernel
kills the servers when the benchmark dies. Their output goes to a file. When a server ends unexpectedly, the error
quotes the end of this file.
"""

import contextlib
import ctypes
import os
import random
import signal
import socket
import subprocess
import time
from collections.abc import Callable, Iterable
from pathlib import Path

PAGE_BYTES = os.sysconf("SC_PAGE_SIZE")
STOP_WAIT_S = 5.0
PR_SET_PDEATHSIG = 1

# These ports are below the kernel's range for outgoing connections. So a member that is started again finds its port
# free.
PORT_MIN, PORT_MAX = 12000, 32000

_libc = ctypes.CDLL(None, use_errno=True)


class PeerFailed(Exception):
    """A server did not start, or ended unexpectedly. The message quotes the end of its output."""


def _die_with_parent() -> None:
    _libc.prctl(PR_SET_PDEATHSIG, signal.SIGKILL)


class ServerProcess:
    """One server. It can be killed and started again with the same command line and data."""

    def __init__(self, argv: list[str], log: Path, working_directory: Path) -> None:
        self.argv = argv
        self.log = log
        self.working_directory = working_directory
        self._child: subprocess.Popen[bytes] | None = None

    @property
    def pid(self) -> int:
        assert self._child is not None, "not started"
        return self._child.pid

    @property
    def alive(self) -> bool:
        return self._child is not None and self._child.poll() is None

    def start(self) -> None:
        with self.log.open("ab") as output:
            self._child = subprocess.Popen(
                self.argv,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=subprocess.STDOUT,
                cwd=self.working_directory,
                start_new_session=True,
                preexec_fn=_die_with_parent,
            )

    def kill(self) -> None:
        """Send SIGKILL and wait until the process is gone."""
        if self._child is not None:
            with contextlib.suppress(ProcessLookupError):
                self._child.kill()
            self._child.wait()

    def stop(self, timeout_s: float = STOP_WAIT_S) -> None:
        """Send SIGTERM, and SIGKILL when the process does not end in time."""
        if self._child is None or self._child.poll() is not None:
            return
        self._child.terminate()
        try:
            self._child.wait(timeout_s)
        except subprocess.TimeoutExpired:
            self.kill()

    def check_alive(self) -> None:
        """Raises PeerFailed when the process has ended."""
        if not self.alive:
            code = self._child.returncode if self._child else "not started"
            raise PeerFailed(f"{self.argv[0]} ended ({code}): {tail(self.log)}")

    def cpu_seconds(self) -> float:
        """Return the user and system time of all threads since the start. Raises OSError if the process has ended."""
        # The number of the process's own clock, as clock_getcpuclockid(3) computes it. /proc counts in steps of 10 ms.
        return time.clock_gettime(~self.pid << 3 | 2)

    def main_thread_seconds(self) -> float:
        """Return the user and system time of the thread that executes the commands."""
        fields = Path(f"/proc/{self.pid}/task/{self.pid}/stat").read_text().rpartition(")")[2].split()
        user_ticks, system_ticks = map(int, fields[11:13])
        return (user_ticks + system_ticks) / os.sysconf("SC_CLK_TCK")

    def rss_bytes(self) -> int:
        return int(Path(f"/proc/{self.pid}/statm").read_text().split()[1]) * PAGE_BYTES

    def peak_rss_bytes(self) -> int:
        return int(Path(f"/proc/{self.pid}/status").read_text().partition("VmHWM:")[2].split()[0]) * 1024


def tail(path: Path, characters: int = 400) -> str:
    """Return the end of a text file in one line, for an error message."""
    text = path.read_text(errors="replace") if path.exists() else ""
    return " | ".join(text[-characters:].split("\n")).strip() or "(no output)"


def stop_all(processes: Iterable[ServerProcess]) -> None:
    """Stop all servers. They get SIGTERM at the same time, so that none has to wait for another."""
    ours = list(processes)
    for process in ours:
        if process.alive:
            os.kill(process.pid, signal.SIGTERM)
    for process in ours:
        process.stop()


def free_ports(count: int) -> list[int]:
    """Return different ports on which nothing listens now."""
    found: list[int] = []
    while len(found) < count:
        port = random.randrange(PORT_MIN, PORT_MAX)
        with socket.socket() as probe, contextlib.suppress(OSError):
            probe.bind(("127.0.0.1", port))
            if port not in found:
                found.append(port)
    return found


def wait_until(
    condition: Callable[[], bool],
    processes: Iterable[ServerProcess],
    what: str,
    timeout_s: float = 30.0,
    period_s: float = 0.02,
) -> None:
    """Wait until the condition holds. Raises PeerFailed when a process ends, or after `timeout_s`."""
    watched = list(processes)
    deadline = time.monotonic() + timeout_s
    while not condition():
        for process in watched:
            process.check_alive()
        if time.monotonic() > deadline:
            logs = "; ".join(tail(process.log, 200) for process in watched[:1])
            raise PeerFailed(f"not within {timeout_s:.0f} s: {what} ({logs})")
        time.sleep(period_s)
