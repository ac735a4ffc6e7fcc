"""``raftkv dev``: a whole cluster on this machine, to try raftkv and to develop with it.

The members are real processes, as on three machines. This file chooses their ports and directories, and checks these
before the first process starts: one clear error is better than the same complaint from each member. `local_cluster.py`
runs the processes.
"""

import os
import re
import shlex
import socket
from collections.abc import Sequence
from contextlib import nullcontext, suppress
from functools import partial
from pathlib import Path
from typing import NamedTuple

import trio
from rich.console import Console

from raftkv.cli.local_cluster import HOST, LocalCluster, LocalMember, SourceWatcher, raftkv_command
from raftkv.cli.tables import escape
from raftkv.config import with_home
from raftkv.datadir import origin
from raftkv.datadir.data_directory import REMOVED
from raftkv.errors import ConfigError, InvalidRequest
from raftkv.portable import require_supported_system
from raftkv.storage.directory import load_identity
from raftkv.storage.files import Files
from raftkv.wording import counted
lazy from raftkv.cli.dev_reload import source_directories, watch_sources
lazy from raftkv.cli.machine_commands import example_write
lazy from raftkv.server.machine_loading import load_class


class BasePorts(NamedTuple):
    """The ports of member 1. The other members have the next ones."""

    client: int
    peer: int
    http: int

    @classmethod
    def from_client(cls, client: int, peer: int | None = None, http: int | None = None) -> BasePorts:
        """Choose the ports that were not given. They move with the client port, so that several clusters fit beside
        each other."""
        return cls(client, client + 1000 if peer is None else peer, client + 2000 if http is None else http)


def run_cluster(
    nodes: int,
    data: Path,
    base_ports: BasePorts,
    machine: str,
    serve_flags: list[str],
    groups: int = 1,
    *,
    is_verbose: bool,
    is_temporary: bool = False,
    reloaded: Sequence[str] = (),
) -> int:
    """Run a cluster until a signal, or until all members have ended. Returns the exit code. `nodes`: how many members
    each group has. `reloaded`: the machine and the extensions, if the members restart when their files change."""
    require_supported_system()
    if groups > 1 and machine != "redis":
        raise InvalidRequest(
            "--shards needs the machine redis: raftkv does not know the keys of other state machines. To add commands"
            " to a sharded cluster, use --extension"
        )
    data = Path(with_home(str(data)))
    members = plan(nodes, data, base_ports, ["--machine", machine, *serve_flags], groups)
    check_directories(data, nodes, groups)
    with suppress(ConfigError) if reloaded else nullcontext():  # the next save may correct the code
        check_owner(data, members, machine)
    check_ports(members)
    console = Console(highlight=False, soft_wrap=True)
    in_groups = f" in {groups} shards" if groups > 1 else ""
    console.print(f"Starting {counted(len(members), 'member')}{in_groups}, with data in {escape(str(data.resolve()))}")
    # Whoever chooses a level or a format wants to see the log.
    is_verbose |= any(flag.startswith(("--log-level", "--log-format")) for flag in serve_flags)
    is_verbose |= "RAFTKV_LOG_LEVEL" in os.environ
    password = os.environ.get("RAFTKV_CLIENT_REQUIREPASS", "")
    greeting = _greeting(members, machine, is_temporary=is_temporary)
    watcher = _source_watcher(reloaded, console) if reloaded else None
    cluster = LocalCluster(members, console, password, greeting=greeting, is_verbose=is_verbose, watch_sources=watcher)
    return trio.run(cluster.run)


def _source_watcher(names: Sequence[str], console: Console) -> SourceWatcher:
    directories = source_directories(names)
    console.print(f"Watching the Python files in {escape(', '.join(map(str, directories)))}")
    return partial(watch_sources, directories)


def plan(nodes: int, data: Path, base_ports: BasePorts, serve_flags: list[str], groups: int = 1) -> list[LocalMember]:
    """The members with their ports and flags. Raises InvalidRequest if the ports overlap or are too high."""
    count = nodes * groups
    if max(base_ports) + count - 1 > 65535:
        raise InvalidRequest(
            f"{count} members from port {max(base_ports)} on need ports above 65535. Choose lower ones"
        )
    ports, peer_ports, http_ports = (range(first, first + count) for first in base_ports)
    if len({*ports, *peer_ports, *http_ports}) < 3 * count:
        raise InvalidRequest(
            "the members' ports overlap. Choose another --base-port, --peer-base-port or --http-base-port"
        )
    table = ",".join(f"{number}={HOST}:{port}" for number, port in enumerate(peer_ports[:nodes], 1))
    join = ",".join(f"{HOST}:{port}" for port in peer_ports[:nodes])
    return [
        LocalMember(
            number=number,
            port=port,
            peer_port=peer_port,
            http_port=http_port,
            group=(group := _group_of(number, nodes)),
            flags=(
                *("--id", str(number), "--port", str(port), "--peer-port", str(peer_port)),
                *("--http-port", str(http_port)),
                *("--data", str(data / f"node{number}")),
                *(("--members", table) if group == 1 else ("--shard", str(group), "--join", join)),
                *serve_flags,
            ),
        )
        for number, (port, peer_port, http_port) in enumerate(zip(ports, peer_ports, http_ports, strict=True), 1)
    ]


def _group_of(number: int, nodes: int) -> int:
    return (number - 1) // nodes + 1


def check_directories(data: Path, nodes: int, groups: int = 1) -> None:
    """Raise InvalidRequest if `data` belongs to a cluster with another number of members. Only groups can be added.

    Suppose that three members became five because two empty ones are started. Then the two empty members and one old
    member that is behind are a majority. They could elect a leader that lacks acknowledged writes.
    """
    try:
        data.mkdir(parents=True, exist_ok=True)
        found = {int(m[1]) for path in data.iterdir() if (m := re.fullmatch(r"node(\d+)", path.name))}
    except OSError as error:
        raise InvalidRequest(
            f"{data} cannot be used: {error.strerror}. Choose another directory with --data"
        ) from error
    origins = {number: origin.load(Files(), str(data / f"node{number}")) for number in found}
    stored = {number: began.group for number, began in origins.items() if began is not None}
    found -= {number for number, group in stored.items() if group > 1 and (data / f"node{number}" / REMOVED).exists()}
    fits = set(range(1, nodes + 1)) <= found <= set(range(1, nodes * groups + 1))
    if found and not (fits and all(group == _group_of(number, nodes) for number, group in stored.items())):
        last = max(stored.get(number, 1) for number in found)
        flags = (
            f"--members {max(found)}" if last == 1 else f"--members {list(stored.values()).count(1)} --shards {last}"
        )
        raise InvalidRequest(
            f"{data} has the data of other members ({', '.join(f'node{n}' for n in sorted(found))}), and this command"
            f" cannot change the number of members. Use {flags}, or another directory (--data). To add a"
            " member to a running cluster, use raftkv serve --join"
        )


def check_owner(data: Path, members: list[LocalMember], machine: str) -> None:
    """Raise InvalidRequest if `data` belongs to a cluster with other ports or another state machine, or if `machine`
    cannot be loaded."""
    files, directory = Files(), str(data / "node1")
    began, identity = origin.load(files, directory), load_identity(files, directory)
    port = members[0].peer_port
    if began is not None and (first := began.members.get(1)) not in (None, f"{HOST}:{port}"):
        raise InvalidRequest(
            f"{data} belongs to a cluster with peer ports from {str(first).rpartition(':')[2]} on, not from {port}."
            " Use the ports that it had at its first start, or another directory (--data)"
        )
    if identity is None or identity.machine == machine:
        return
    name = getattr(load_class(machine), "name", identity.machine)  # the members complain if it has none
    if identity.machine != name:
        raise InvalidRequest(
            f"{data} has the data of the state machine {identity.machine!r}, not of {name!r}."
            " Choose another directory with --data"
        )


def check_ports(members: list[LocalMember]) -> None:
    """Raise InvalidRequest if another process listens on a port of a member. The message names all such ports."""
    wanted = (port for member in members for port in (member.port, member.peer_port, member.http_port))
    taken = [str(port) for port in wanted if not _is_free(port)]
    if taken:
        ports = f"port {taken[0]} is" if len(taken) == 1 else f"ports {', '.join(taken)} are"
        raise InvalidRequest(
            f"{ports} taken, perhaps by another cluster. Choose others with --base-port, for example 7101"
        )


def _is_free(port: int) -> bool:
    with socket.socket() as probe:
        # The server sets this, too. Then a port with old connections in TIME_WAIT counts as free.
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((HOST, port))
        except OSError:
            return False
    return True


def _first_steps(machine: str, port: int) -> str:
    """The lines of the greeting that depend on the machine's commands."""
    call = f"  or write   {raftkv_command()} call --at :{port}"
    if machine == "redis":
        return f"{call} SET greeting hello\n"
    listing = f"  commands   {raftkv_command()} help --machine {shlex.quote(machine)}\n"
    with suppress(Exception):  # the members report what is wrong with the user's code
        if example := example_write(machine):
            return f"{call} {shlex.join(example)}\n{listing}"
    return listing


def _greeting(members: list[LocalMember], machine: str, *, is_temporary: bool) -> str:
    """How to connect, as markup for rich."""
    first, last = members[0], members[-1]
    others = f"   [dim](or any port up to {last.port})[/]" if last is not first else ""
    move = f"{escape(raftkv_command())} move --db 1 --to 2 --at :{first.port}   [dim](then redis-cli -n 1)[/]"
    spread = f"{escape(raftkv_command())} spread --db 0 --at :{first.port}"
    first_steps = "".join(f"{escape(line)}\n" for line in _first_steps(machine, first.port).splitlines())
    return (
        f"  connect    [bold]redis-cli -p {first.port}[/]{others}\n"
        f"{first_steps}"
        f"  dashboard  http://{HOST}:{first.http_port}/\n"
        f"  status     {escape(raftkv_command())} status :{first.port}\n"
        + (f"  shard 2    {move}\n  all shards {spread}\n" if last.group > 1 else "")
        + f"  stop       Ctrl-C   [dim](the data {'is deleted' if is_temporary else 'stays'})[/]\n"
    )
