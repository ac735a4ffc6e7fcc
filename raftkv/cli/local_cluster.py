"""The processes of ``raftkv dev``: start and stop them together, and print their log lines.

No member outlives this process. Each member has a process group of its own, so Ctrl-C in the terminal reaches only this
process. It sends SIGTERM to all members, and after `STOP_SECONDS` SIGKILL. If this process itself is killed (kill -9),
the kernel kills the members (PR_SET_PDEATHSIG). That is safe: a killed member loses no acknowledged write.

`subprocess` starts the members from the main thread. trio would start them from a worker thread, and for the kernel
that thread is the parent. trio ends idle worker threads after some seconds, and the kernel would then kill the members.
"""

from __future__ import annotations

import ctypes
import os
import shlex
import signal
import subprocess
import sys
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass
from functools import partial

import trio
from rich.console import Console
from rich.live import Live
from rich.text import Text

from raftkv.cli.status import Status, fetch_all, leader_of
from raftkv.client.blocking import TIMED_OUT
from raftkv.client.protocol import Unreachable
from raftkv.errors import RaftkvError

SERVE = (sys.executable, "-m", "raftkv", "serve", "--log-format", "plain")
STOP_SECONDS = 10.0
STOPPED_EARLY = -signal.SIGTERM
"""The return code of a member that was asked to stop before it could handle signals."""

POLL_SECONDS = 1.0
STYLES = ("cyan", "magenta", "yellow", "blue", "green", "bright_cyan", "bright_magenta", "bright_yellow", "bright_blue")
_PR_SET_PDEATHSIG = 1


@dataclass(frozen=True, slots=True)
class LocalMember:
    """One member to start. `flags`: for ``raftkv serve``."""

    number: int
    port: int
    peer_port: int
    http_port: int
    flags: tuple[str, ...]

    @property
    def name(self) -> str:
        return f"node{self.number}"

    @property
    def style(self) -> str:
        return STYLES[(self.number - 1) % len(STYLES)]


class LocalCluster:
    """Runs `members`. `command` starts a member when its flags are added. Tests use another program."""

    def __init__(
        self, members: list[LocalMember], console: Console, password: str = "", command: Sequence[str] = SERVE
    ) -> None:
        self._command = command
        self._members = members
        self._console = console
        self._password = password
        self._processes: dict[int, subprocess.Popen[bytes]] = {}
        self._stopping = False
        self._live: Live | None = None
        self._shown = ""

    async def run(self) -> int:
        """Run until a signal, or until all members have ended. Returns 0 if this process stopped the members, and all
        of them ended well, and otherwise 1. Members that somebody has killed before do not count."""
        with trio.open_signal_receiver(signal.SIGINT, signal.SIGTERM, signal.SIGHUP) as signals:
            try:
                self._start_all()
                with self._live_line():
                    await self._run(signals)
            finally:
                self._kill_all()
        codes = {process.returncode for process in self._processes.values()}
        return 0 if self._stopping and codes <= {0, STOPPED_EARLY} else 1

    async def _run(self, signals: AsyncIterator[int]) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._watch_leader)
            nursery.start_soon(self._stop_on_signal, signals, nursery)
            async with trio.open_nursery() as members:
                for member in self._members:
                    members.start_soon(self._follow, member)
            nursery.cancel_scope.cancel()

    # ---- processes ----

    def _start_all(self) -> None:
        for member in self._members:
            self._processes[member.number] = subprocess.Popen(
                [*self._command, *member.flags],
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                bufsize=0,
                process_group=0,
                preexec_fn=_die_with_parent(),
                env=os.environ | {"PYTHONUNBUFFERED": "1"},
            )

    async def _stop_on_signal(self, signals: AsyncIterator[int], nursery: trio.Nursery) -> None:
        async for number in signals:
            if self._stopping:
                self._say("killing all members")
                self._kill_all()
                return
            self._stopping = True
            self._say(f"{signal.Signals(number).name}: stopping all members")
            for process in self._processes.values():
                process.send_signal(signal.SIGTERM)
            nursery.start_soon(self._kill_late)

    async def _kill_late(self) -> None:
        await trio.sleep(STOP_SECONDS)
        self._say(f"some members still run after {STOP_SECONDS:.0f} s: killing them")
        self._kill_all()

    def _kill_all(self) -> None:
        for process in self._processes.values():
            process.send_signal(signal.SIGKILL)
        for process in self._processes.values():
            process.wait()

    # ---- the log ----

    async def _follow(self, member: LocalMember) -> None:
        """Print the log lines of one member, and at last how it ended."""
        process = self._processes[member.number]
        assert process.stdout is not None
        async with trio.lowlevel.FdStream(os.dup(process.stdout.fileno())) as stream:
            rest = b""
            async for chunk in stream:
                *lines, rest = (rest + chunk).split(b"\n")
                for line in lines:
                    self._print(member, line.decode("utf-8", "replace"))
        if rest:
            self._print(member, rest.decode("utf-8", "replace"))
        process.stdout.close()
        await trio.to_thread.run_sync(process.wait)
        self._print(member, self._how_it_ended(member, process.returncode))
        if process.returncode == -signal.SIGKILL and not self._stopping:
            del self._processes[member.number]  # killed by hand, to see the others go on: this is no failure

    def _how_it_ended(self, member: LocalMember, code: int) -> str:
        how = f"ended with exit code {code}" if code >= 0 else f"was killed by {signal.Signals(-code).name}"
        if self._stopping and code == STOPPED_EARLY:
            return "ended during its start"
        if self._stopping:
            return how
        if code in (2, 3):  # a wrong setting, or a member that must not go on
            return f"{how}. The lines above say why, and what to do"
        return f"{how}. To start it again: raftkv serve {shlex.join(member.flags)}"

    def _print(self, member: LocalMember, line: str) -> None:
        # Text.from_ansi keeps the colours of the member, and shows square brackets as they are.
        prefix = (f"{member.name} ", member.style)
        self._write(Text.assemble(prefix, ("| ", "dim"), Text.from_ansi(line)))

    def _say(self, line: str) -> None:
        self._write(Text.assemble(("dev   ", "bold"), ("| ", "dim"), (line, "bold")))

    def _write(self, line: Text) -> None:
        """Print a line. If the output is gone, as with ``raftkv dev | head``, stop as if the terminal was closed."""
        try:
            self._console.print(line)
        except (OSError, SystemExit):  # rich turns a broken pipe into SystemExit
            self._console.quiet = True
            if not self._stopping:  # a second signal would kill the members
                signal.raise_signal(signal.SIGHUP)

    # ---- who leads ----

    async def _watch_leader(self) -> None:
        addresses = [f"127.0.0.1:{member.port}" for member in self._members]
        while True:
            fetch = partial(fetch_all, addresses, self._password, POLL_SECONDS)
            answers = await trio.to_thread.run_sync(fetch, abandon_on_cancel=True)
            self._show(answers)
            await trio.sleep(POLL_SECONDS if leader_of(answers.values()) else POLL_SECONDS / 4)

    def _show(self, answers: Mapping[str, Status | RaftkvError]) -> None:
        """Show the leader in the last line of the terminal. Without a terminal, print a line whenever another member
        leads or answers."""
        who, more, is_well = summary_of(self._members, list(answers.values()))
        if who == "no leader" and not self._shown:
            who, more, is_well = "starting", "", True
        line = ", ".join(filter(None, (who, more)))
        news = line.partition(" answer")[0]  # the rest changes all the time
        if self._live is not None:
            self._live.update(Text(f" {line} ", "reverse" if is_well else "reverse red"), refresh=True)
        elif more and news != self._shown and not self._stopping:
            self._say(line)
        if more:
            self._shown = news

    def _live_line(self) -> AbstractContextManager[object]:
        if not self._console.is_terminal:
            return nullcontext()
        self._live = Live(console=self._console, auto_refresh=False, transient=True)
        return self._live


def summary_of(members: Sequence[LocalMember], answers: Sequence[Status | RaftkvError]) -> tuple[str, str, bool]:
    """Say who leads, say more about the members, and tell whether all is well.

    A member answers nothing while it executes a long command. It still leads then, and the others know it.
    """
    heard = [answer for answer in answers if isinstance(answer, Mapping)]
    absent = [member.name for member, answer in zip(members, answers, strict=False) if answer not in heard]
    is_busy = any(isinstance(answer, Unreachable) and answer.reason == TIMED_OUT for answer in answers)
    more = (
        f"{' and '.join(absent)} {'does' if len(absent) == 1 else 'do'} not answer" if absent else "all members answer"
    )
    if is_busy:
        more += " (perhaps busy with a long command)"
    leader = leader_of(answers) or max(
        (answer for answer in heard if answer["leader"]), key=lambda answer: int(answer["term"]), default=None
    )
    if leader is not None:
        more += f", {leader['commit']} entries committed"
        return f"node{leader['leader']} leads in term {leader['term']}", more, True
    if is_busy and not heard:
        return "waiting", more, False
    return "no leader", more, False


def count_of(members: Sequence[LocalMember]) -> str:
    return "1 member" if len(members) == 1 else f"{len(members)} members"


def _die_with_parent() -> Callable[[], None] | None:
    """A function for the new process to call before it runs the member. It asks the kernel to kill the new process when
    this one ends. None where the kernel cannot do that."""
    if sys.platform != "linux":
        return None
    libc, parent = ctypes.CDLL(None), os.getpid()

    def prepare() -> None:
        libc.prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)
        if os.getppid() != parent:  # the parent has died already, so the kernel would never kill us
            os._exit(1)

    return prepare
