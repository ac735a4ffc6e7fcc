"""The servers and the client of each system, behind one interface. Everything listens on loopback only."""

import json
import re
import shutil
import sys
import uuid
from collections.abc import AsyncIterator
from contextlib import ExitStack, asynccontextmanager, closing, suppress
from http.client import HTTPConnection
from pathlib import Path
from typing import Protocol

import raftkv
from benchmarks.peers.base import CHECKOUT, MEMBERS
from benchmarks.peers.raftkv import Raftkv
from benchmarks.processes import ServerProcess, free_ports, wait_until
from benchmarks.resp import ask
from benchmarks.service.http_client import asyncio_client

START_S_MAX = 120
LEADS_PARTITION = re.compile(rb"(?m)^restate_num_active_partition_leaders\S* 1$")

RESTATE_SETTINGS = """\
node-name = "node{number}"
force-node-id = {number}
base-dir = "data"
auto-provision = {is_first}
default-num-partitions = 1
default-replication = 2
disable-telemetry = true
log-filter = "warn"
{node}

[metadata-client]
addresses = {addresses}

[admin]
disable-web-ui = true
{admin}

[ingress]
{ingress}
"""
RESTATE_LISTENER = """\
listen-mode = "tcp"
bind-ip = "127.0.0.1"
bind-port = {0}
advertised-host = "127.0.0.1"
advertised-address = "http://127.0.0.1:{0}"
"""


class Service(Protocol):
    processes: list[ServerProcess]

    async def add(self, name: str, amount: int) -> int: ...

    async def order(self, order_id: str, item: str, cents: int) -> str:
        """Return the receipt."""

    async def reservations(self, item: str) -> int: ...

    def prepare_failover(self) -> ServerProcess:
        """Return the leader. The client must be able to go on without it."""


class _Members(Raftkv):
    flags = ("--machine", "service.machine:Shop")
    with_scripts = False

    def try_write(self, member: int, timeout_s: float) -> bool:
        return bool(ask(self.ports[member], "ADD", "probe", 0, timeout_s=timeout_s) == 0)


class RaftkvService:
    def __init__(self, members: _Members, client: raftkv.Client) -> None:
        self.processes = members.processes
        self._members, self._client = members, client

    async def add(self, name: str, amount: int) -> int:
        return int(await self._client.call("ADD", name, amount))

    async def order(self, order_id: str, item: str, cents: int) -> str:
        await self._client.call("PLACE", order_id, item, cents)
        return str(await self._client.call("RECEIPT", order_id, "TIMEOUT_MS", 0), "utf-8")

    async def reservations(self, item: str) -> int:
        return int(await self._client.call("RESERVATIONS", item))

    def prepare_failover(self) -> ServerProcess:
        return self.processes[self._members.wait_for_leader()]


@asynccontextmanager
async def open_raftkv(checkout: Path, directory: Path, provider_port: int) -> AsyncIterator[Service]:
    shutil.copytree(Path(__file__).parent, directory / "service")  # another checkout may lack the machine
    members = _Members(
        directory, checkout, wrapper=("env", f"PYTHONPATH={directory}", f"PROVIDER_PORT={provider_port}")
    )
    try:
        members.start()
        async with raftkv.connect([f":{port}" for port in members.ports], exactly_once=True) as client:
            yield RaftkvService(members, client)
    finally:
        members.stop()


class RestateService:
    """Three nodes, and one process with the service. The client calls the node that leads the only partition."""

    def __init__(self, processes: list[ServerProcess], node_ports: list[int], ingress_ports: list[int]) -> None:
        self.processes = processes
        self._node_ports, self._ingress_ports = node_ports, ingress_ports
        wait_until(lambda: len(self._leaders()) == 1, processes, "Restate has a leader", START_S_MAX, period_s=0.5)
        self._client = asyncio_client(ingress_ports[self._leaders()[0]])

    async def add(self, name: str, amount: int) -> int:
        return int(await self._client.post(f"/Counter/{name}/add", amount, uuid.uuid4().hex))

    async def order(self, order_id: str, item: str, cents: int) -> str:
        return str(await self._client.post(f"/Order/{order_id}/place", {"item": item, "cents": cents}))

    async def reservations(self, item: str) -> int:
        return await self.add(f"reserved-{item}", 0)

    def prepare_failover(self) -> ServerProcess:
        [leader] = self._leaders()
        self._client = asyncio_client(self._ingress_ports[leader - 1])
        return self.processes[leader]

    def _leaders(self) -> list[int]:
        metrics = [_request(port, "GET", "/metrics") for port in self._node_ports]
        return [at for at, text in enumerate(metrics) if LEADS_PARTITION.search(text)]


def _request(port: int, method: str, path: str, body: str | None = None) -> bytes:
    """Return the body of the response, or nothing if the node is not ready."""
    with suppress(OSError), closing(HTTPConnection("127.0.0.1", port, timeout=10)) as connection:
        connection.request(method, path, body, {"Content-Type": "application/json"})
        response = connection.getresponse()
        if response.status in (200, 201):
            return response.read()
    return b""


@asynccontextmanager
async def open_restate(program: Path, directory: Path, provider_port: int) -> AsyncIterator[Service]:
    app_port, *ports = free_ports(1 + 3 * MEMBERS)
    node_ports, admin_ports, ingress_ports = ports[::3], ports[1::3], ports[2::3]
    processes = []
    for at in range(MEMBERS):
        settings = RESTATE_SETTINGS.format(
            number=at + 1,
            is_first=json.dumps(at == 0),
            addresses=json.dumps([f"http://127.0.0.1:{port}" for port in node_ports]),
            node=RESTATE_LISTENER.format(node_ports[at]),
            admin=RESTATE_LISTENER.format(admin_ports[at]),
            ingress=RESTATE_LISTENER.format(ingress_ports[at]),
        )
        file = directory / f"node{at + 1}.toml"
        file.write_text(settings)
        argv = ["env", "-i", str(program), "--config-file", str(file)]  # variables would override the settings
        processes.append(ServerProcess(argv, file.with_suffix(".log"), directory))
    app = ["env", f"PROVIDER_PORT={provider_port}", sys.executable, "-m", "benchmarks.service.restate_app"]
    processes.append(ServerProcess([*app, str(app_port)], directory / "app.log", CHECKOUT))

    def deploy() -> bool:
        deployment = json.dumps({"uri": f"http://127.0.0.1:{app_port}"})
        return bool(_request(admin_ports[0], "POST", "/deployments", deployment))

    with ExitStack() as stack:
        for process in processes:
            process.start()
            stack.callback(process.kill)
        wait_until(deploy, processes, "Restate has registered the service", START_S_MAX, period_s=0.5)
        yield RestateService(processes, node_ports, ingress_ports)
