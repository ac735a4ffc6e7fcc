"""The processes of ``raftkv dev``: start and stop them together, and print what happens.

No member outlives this process. Each member has a process group of its own, so Ctrl-C in the terminal reaches only this
process. It sends SIGTERM to all members, and after `STOP_SECONDS` SIGKILL. If this process itself is killed (kill -9),
so are the members (`portable/children.py`). That is safe: a killed member loses no acknowledged write.

`subprocess` starts the members from the main thread. trio would start them from a worker thread, and for the kernel
that thread is the parent. trio ends idle worker threads after some seconds, and the kernel would then kill the members.
"""

import os
import shlex
import shutil
import signal
import subprocess
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AbstractContextManager, closing, nullcontext
from dataclasses import dataclass
from http.client import HTTPConnection, HTTPException
from pathlib import Path

import trio
from rich.console import Console
from rich.live import Live
from rich.text import Text

from raftkv.cli.dev_news import ClusterNews, is_busy, is_common, plain_line, summary_of_groups
from raftkv.client.admin import AdminClient
from raftkv.client.status import Answers, MemberStatus, leader_of
from raftkv.errors import InvalidRequest
from raftkv.portable.children import ChildProcess
from raftkv.portable.interpreter import module_command
from raftkv.wire.visible import visible

HOST = "127.0.0.1"
SERVE = (*module_command("raftkv"), "serve")
STOP_SECONDS = 30.0
"""Longer than `snapshot.stop_timeout_ms`."""

STOPPED_EARLY = -signal.SIGTERM
"""The return code of a member that was asked to stop before it could handle signals."""

START_SECONDS = 30.0
"""After so long, the greeting comes although members are not ready. Flags may have moved their HTTP ports."""

POLL_SECONDS = 1.0
STYLES = ("cyan", "magenta", "yellow", "blue", "green", "bright_cyan", "bright_magenta", "bright_yellow", "bright_blue")

SourceWatcher = Callable[[Callable[[str], None]], Awaitable[None]]
"""Runs until it is cancelled, and calls its argument with the name of each saved file."""


@dataclass(frozen=True, slots=True)
class LocalMember:
    """One member to start. `flags`: for ``raftkv serve``."""

    number: int
    port: int
    peer_port: int
    http_port: int
    flags: tuple[str, ...]
    group: int = 1

    @property
    def name(self) -> str:
        return f"member {self.number}"

    @property
    def style(self) -> str:
        return STYLES[(self.number - 1) % len(STYLES)]


class LocalCluster:
    """Runs `members`. `command` starts a member when its flags are added. Tests use another program.

    greeting: printed when writes work. is_verbose: print the whole log of each member, not only its warnings.
    watch_sources: with it, the members restart whenever a file is saved.
    """

    def __init__(
        self,
        members: list[LocalMember],
        console: Console,
        password: str = "",
        command: Sequence[str] = SERVE,
        *,
        greeting: str = "",
        is_verbose: bool = False,
        watch_sources: SourceWatcher | None = None,
    ) -> None:
        self._command = command
        self._members = members
        self._console = console
        self._password = password
        self._processes: dict[int, subprocess.Popen[bytes]] = {}
        self._stopping = False
        self._live: Live | None = None
        self._greeting = greeting
        self._is_verbose = is_verbose
        self._watch_sources = watch_sources
        self._is_exiting = False
        self._stop_wanted = trio.Event()
        self._common_lines: set[str] = set()

    async def run(self) -> int:
        """Run until a signal, or until all members have ended. Returns 0 if this process stopped the members, and all
        of them ended well, and otherwise 1. Members that somebody has killed before do not count."""
        with trio.open_signal_receiver(signal.SIGINT, signal.SIGTERM, signal.SIGHUP) as signals:
            try:
                with self._live_line():
                    await self._run(signals)
            finally:
                self._kill_all()
        codes = {process.returncode for process in self._processes.values()}
        return 0 if self._stopping and codes <= {0, STOPPED_EARLY} else 1

    async def _run(self, signals: AsyncIterator[int]) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._stop_on_signal, signals)
            if self._watch_sources is not None:
                nursery.start_soon(self._reload_on_save, self._watch_sources)
            await self._run_members()
            while self._watch_sources is not None and await self._wait_for_reload():
                await self._run_members()
            nursery.cancel_scope.cancel()

    async def _reload_on_save(self, watch_sources: SourceWatcher) -> None:
        def on_saved(name: str) -> None:
            self._say(f"{visible(name)} has changed: reloading")
            self._stop_wanted.set()

        try:
            await watch_sources(on_saved)
        except InvalidRequest as error:
            self._say(str(error))

    async def _wait_for_reload(self) -> bool:
        """All members have ended. Return whether to start them again."""
        if not self._stop_wanted.is_set():
            self._say("waiting for the next save; the data is kept")
            self._show_live("waiting for the next save", is_well=False)
        await self._stop_wanted.wait()
        self._stop_wanted = trio.Event()
        return not self._is_exiting

    async def _run_members(self) -> None:
        self._stopping = False
        self._common_lines.clear()
        self._start_all()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._watch)
            nursery.start_soon(self._stop_when_wanted)
            async with trio.open_nursery() as members:
                for member in self._members:
                    members.start_soon(self._follow, member)
            nursery.cancel_scope.cancel()

    # ---- processes ----

    def _start_all(self) -> None:
        for member in self._members:
            self._processes[member.number] = ChildProcess(
                [*self._command, *member.flags],
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                bufsize=0,
                env={"RAFTKV_MACHINE_WARN_NONDETERMINISM": "yes"}
                | os.environ
                | {"PYTHONUNBUFFERED": "1", "RAFTKV_LOG_FORMAT": "plain" if self._is_verbose else "json"},
            )

    async def _stop_on_signal(self, signals: AsyncIterator[int]) -> None:
        async for number in signals:
            if self._is_exiting:
                self._say("killing all members")
                self._kill_all()
                return
            self._is_exiting = True
            self._say(f"{signal.Signals(number).name}: stopping all members")
            self._stop_wanted.set()

    async def _stop_when_wanted(self) -> None:
        await self._stop_wanted.wait()
        self._stopping = True
        for process in self._processes.values():
            process.send_signal(signal.SIGTERM)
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
                    self._print_log(member, line)
        if rest:
            self._print_log(member, rest)
        process.stdout.close()
        await trio.to_thread.run_sync(process.wait)
        if self._is_verbose or not (self._stopping and process.returncode == 0):
            self._print(member, Text(self._how_it_ended(member, process.returncode)))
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
        return f"{how}. To start it again:\n{raftkv_command()} serve {shlex.join(member.flags)}"

    def _print_log(self, member: LocalMember, data: bytes) -> None:
        line = data.decode("utf-8", "replace")
        # Text.from_ansi keeps the colours of the member, and shows square brackets as they are.
        text = Text.from_ansi(line) if self._is_verbose else plain_line(line)
        if text is None or text.plain in self._common_lines:
            return
        if is_common(line):
            self._common_lines.add(text.plain)
        self._print(member, text)

    def _print(self, member: LocalMember, line: Text) -> None:
        self._write(Text.assemble((f"{member.name} ", member.style), ("| ", "dim"), line))

    def _say(self, line: str) -> None:
        self._write(Text.assemble(("dev      ", "bold"), ("| ", "dim"), (line, "bold")))

    def _write(self, line: Text) -> None:
        """Print a line. If the output is gone, as with ``raftkv dev | head``, stop as if the terminal was closed."""
        try:
            self._console.print(line)
        except OSError, SystemExit:  # rich turns a broken pipe into SystemExit
            self._console.quiet = True
            if not self._is_exiting:  # a second signal would kill the members
                signal.raise_signal(signal.SIGHUP)

    # ---- the state of the cluster

    async def _watch(self) -> None:
        self._show_live("starting", is_well=True)
        with trio.move_on_after(START_SECONDS) as patience:
            while not await trio.to_thread.run_sync(self._takes_writes, abandon_on_cancel=True):  # noqa: ASYNC110
                await trio.sleep(POLL_SECONDS / 10)
        is_ready = not patience.cancelled_caught
        if not self._stopping:
            self._greet(is_ready=is_ready)
        news = {member.group: ClusterNews() for member in self._members}
        while True:
            answers = await trio.to_thread.run_sync(self._ask, abandon_on_cancel=True)
            if self._stopping:
                return
            if not is_ready and (is_ready := await trio.to_thread.run_sync(self._takes_writes, abandon_on_cancel=True)):
                self._greet(is_ready=True)
            groups = {
                group: {each.name: answers[each.name] for each in self._members if each.group == group}
                for group in news
            }
            for group, own in groups.items():
                for line in news[group].lines(own):
                    self._say(f"shard {group}: {line}" if len(groups) > 1 else line)
            line, is_well = summary_of_groups(groups)
            self._show_live(line, is_well=is_well)
            are_led = all(leader_of(own.values()) for own in groups.values())
            await trio.sleep(POLL_SECONDS if are_led else POLL_SECONDS / 4)

    def _greet(self, *, is_ready: bool) -> None:
        heading = "[green]raftkv is ready" if is_ready else "[yellow]raftkv is not ready yet"
        self._write(Text.from_markup(f"\n[bold]{heading}[/][/]\n{self._greeting}"))
        self._greeting = ""

    def _ask(self) -> Answers:
        addresses = [f"{HOST}:{member.port}" for member in self._members]
        answers = AdminClient.for_given(addresses, self._password).statuses(addresses, POLL_SECONDS)
        return {member.name: answers[f"{HOST}:{member.port}"] for member in self._members}

    def _takes_writes(self) -> bool:
        """Whether every running member takes every command. A ready member has the first entry of its leader, so a
        write has worked. Newer commands also need the entry that puts their version in force."""
        processes = self._processes.copy()
        running = [
            each for each in self._members if each.number in processes and processes[each.number].returncode is None
        ]
        if not running or not all(map(_is_ready, running)):
            return False
        if len(running) < len(self._members):
            return True  # a new cluster would wait for the version of the missing member
        return all(
            each.machine_version_effective == each.machine_version or each.holds_upgrade
            if isinstance(each, MemberStatus)
            else not is_busy(each)
            for each in self._ask().values()
        )

    def _show_live(self, line: str, *, is_well: bool) -> None:
        if self._live is not None:
            self._live.update(Text(f" {line} ", "reverse" if is_well else "reverse red"), refresh=True)

    def _live_line(self) -> AbstractContextManager[object]:
        if not self._console.is_terminal:
            return nullcontext()
        self._live = Live(console=self._console, auto_refresh=False, transient=True)
        return self._live


def raftkv_command() -> str:
    """What starts raftkv in another terminal. After `make run`, it is not on the PATH."""
    program = Path(sys.executable).with_name("raftkv")
    if not program.exists() or shutil.which("raftkv") == str(program):
        return "raftkv"
    is_below = program.parents[1].is_relative_to(Path.cwd())
    return shlex.quote(str(program.relative_to(Path.cwd()) if is_below else program))


def _is_ready(member: LocalMember) -> bool:
    """Ask the health check, which needs no password and no TLS."""
    try:
        with closing(HTTPConnection(HOST, member.http_port, timeout=POLL_SECONDS)) as connection:
            connection.request("GET", "/readyz")
            return connection.getresponse().status == 200
    except OSError, HTTPException:
        return False
