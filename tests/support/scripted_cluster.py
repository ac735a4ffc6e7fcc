"""A real dashboard in front of members that only repeat the replies of a case of `problem_cases.py`.

Most problems would take minutes to cause, or need broken hardware. The members listen on real ports, so the console and
`raftkv status` find and ask them as usual.
"""

import json
import socket
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from types import SimpleNamespace
from typing import NamedTuple

import hiredis
import trio
from typer.testing import CliRunner

from raftkv.cli.commands import app
from raftkv.client.running_script import PROBE, RunningScript
from raftkv.health.problems import KINDS
from raftkv.settings import Settings
from raftkv.web.console import Console
from raftkv.web.http_port import HttpPort
from raftkv.wire.resp_encode import encode
from tests.support.cluster import Log
from tests.support.problem_cases import CASES, GROUPS, everybody, report

STATUS = {"cluster_id": "c", "events": [], "uptime_ms": 1000, "clock_offset_ms": 0}
INFO = dict.fromkeys(("keyspace_hits", "keyspace_misses", "connected_clients", "shard_cpu_percent"), "0") | {
    "raftkv_version": "1.0.0"
}
"""Fields that the page shows, and the health rules do not need."""


class Case(NamedTuple):
    """kind: the problem that it has. unknown_to_first: members whose client addresses member 1 lacks."""

    kind: str
    reports: list
    scripts: tuple[RunningScript, ...] = ()
    unknown_to_first: tuple[int, ...] = ()


SCRIPTED = {kind: Case(kind, reports) for kind, reports in CASES.items() if kind != "unchecked"} | {
    "script_running": Case("script_running", everybody(without=(4,)), (RunningScript(4, 2, "{sha}", 0, 7000, 1),)),
    "a problem at a member that only others know": Case("disk_stalled", CASES["disk_stalled"], (), (5,)),
    "member 1 is partitioned from a member that it has never met": Case(
        "link_broken", everybody(report(1, unlinked=(3,)), report(3, unlinked=(1,))), (), (3,)
    ),
}
assert {case.kind for case in SCRIPTED.values()} == KINDS.keys() - {"unchecked"}, "the page's login needs +info"


class Scripted(NamedTuple):
    """The ports of member 1."""

    port: int
    http_port: int


def health_by_status(port: int) -> dict:
    """The verdict and the problems that `raftkv status` reports."""
    output = CliRunner().invoke(app, ["status", "--json", f":{port}"], catch_exceptions=False).stdout
    return next(iter(json.loads(output).values()))["health"]


class _Members:
    def __init__(self, case: Case, ports: dict[int, int]) -> None:
        self._case = case
        self._ports = ports
        self._reports = {each.id: each for each in case.reports}
        self._scripts = {each.member: each for each in case.scripts}

    def accept_all(self, member: int, listener: socket.socket) -> None:
        with suppress(OSError):
            while True:
                self.accept(member, listener.accept()[0])

    def accept(self, member: int, sock: socket.socket) -> None:
        threading.Thread(target=self._serve, args=(member, sock), daemon=True).start()

    def _serve(self, member: int, sock: socket.socket) -> None:
        sock.setblocking(True)
        reader = hiredis.Reader()
        with sock, suppress(OSError):
            while data := sock.recv(65536):
                if member in self._scripts:
                    sock.sendall(self._scripts[member].as_reply() if data == PROBE else b"")
                    continue
                reader.feed(data)
                replies = [self._reply(member, argv[0].upper()) for argv in iter(reader.gets, False)]
                sock.sendall(b"".join(encode(_as_reply(each), resp3=True) for each in replies))

    def _reply(self, member: int, command: bytes) -> object:
        own = self._reports[member]
        if command == b"HELLO":
            return {"proto": 3}
        if command == b"INFO":
            return "".join(f"{name}:{value}\r\n" for name, value in (INFO | own.info).items())
        if command == b"RAFT.STATUS":
            groups = [
                group | {"cluster_id": "c", "members": self._with_addresses(member, group["members"])}
                for group in own.status["groups"]
            ]
            return STATUS | own.status | {"groups": groups, "peers": self._with_addresses(member, own.status["peers"])}
        return []

    def _with_addresses(self, member: int, listed: list[dict]) -> list[dict]:
        unknown = self._case.unknown_to_first if member == 1 else ()
        return [
            each | {"client_address": None if each["id"] in unknown else f"127.0.0.1:{self._ports[each['id']]}"}
            for each in listed
        ]


def _as_reply(value: object) -> object:
    if isinstance(value, dict):
        return {name.encode(): _as_reply(each) for name, each in value.items()}
    if isinstance(value, list | tuple):
        return [_as_reply(each) for each in value]
    return value.encode() if isinstance(value, str) else int(value) if isinstance(value, bool) else value


def _frontend(port: int) -> SimpleNamespace:
    """What the console needs of its own member, whose user may do everything."""
    user = SimpleNamespace(is_on=True, needs_no_password=True)
    account = SimpleNamespace(user=user, admits_all=True, refusal=lambda _argv: None)
    return SimpleNamespace(
        settings=Settings(),
        log=Log(),
        client_address=f"127.0.0.1:{port}",
        users=SimpleNamespace(default=account, get=lambda _name: account),
        replica=SimpleNamespace(groups=SimpleNamespace(are_several=True)),
    )


@contextmanager
def _dashboard(members: _Members, port: int) -> Iterator[int]:
    frontend, listener, is_over = _frontend(port), socket.create_server(("127.0.0.1", 0)), threading.Event()
    http = HttpPort(frontend, Console(frontend, lambda sock, _address: members.accept(1, sock)))

    async def serve() -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(http.run, [trio.SocketListener(trio.socket.from_stdlib_socket(listener))])
            await trio.to_thread.run_sync(is_over.wait)
            nursery.cancel_scope.cancel()

    thread = threading.Thread(target=trio.run, args=(serve,))
    thread.start()
    try:
        yield listener.getsockname()[1]
    finally:
        is_over.set()
        thread.join()


@contextmanager
def scripted_cluster(case: Case) -> Iterator[Scripted]:
    """A member without a report or a script refuses connections."""
    with ExitStack() as stack:
        sockets = {member: stack.enter_context(socket.socket()) for ids in GROUPS.values() for member in ids}
        for sock in sockets.values():
            sock.bind(("127.0.0.1", 0))
        ports = {member: sock.getsockname()[1] for member, sock in sockets.items()}
        members = _Members(case, ports)
        for member in {each.id for each in case.reports} | {each.member for each in case.scripts}:
            sockets[member].listen()
            stack.callback(sockets[member].shutdown, socket.SHUT_RDWR)  # ends the thread's accept
            threading.Thread(target=members.accept_all, args=(member, sockets[member]), daemon=True).start()
        yield Scripted(ports[1], stack.enter_context(_dashboard(members, ports[1])))
