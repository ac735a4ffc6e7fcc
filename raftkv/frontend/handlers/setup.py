"""RAFT.CLUSTER INIT and JOIN: an operator tells a member without a cluster (`cluster.wait`) where it belongs.
`runtime/joining/cluster_setup.py` executes them.

A member without a cluster is an ordinary incarnation over nothing: its log and snapshots are in memory, it has no
members, and an empty cluster id, so that every handshake is refused. It answers the commands that Redis answers while
it loads its data. All others get an error that says what to do. When it gets its cluster, this incarnation ends, but
the connections of its clients do not. They move to the next incarnation, which also answers the command that has
decided.

The file CLUSTER is written first, so a member that is killed in between knows where it belongs.
"""

from collections.abc import Mapping
from typing import Final

import msgspec

from raftkv.addresses import split_address
from raftkv.commands.command import Command, Kind
from raftkv.commands.failures import NO_CLUSTER
from raftkv.commands.replies import Error, Reply, printable
from raftkv.frontend.frontend import ClientState
from raftkv.frontend.no_reply import NO_REPLY, NoReply
from raftkv.frontend.specs import LocalSpecs
from raftkv.runtime.joining.cluster_setup import SetupRequest

command: Final = LocalSpecs("server", in_transaction="refused")


@command("raft.cluster|init", 2, "admin noscript loading stale")
def init(client: ClientState, argv: list[bytes]) -> Reply | NoReply:  # noqa: ARG001
    return _when_answered(client, client.frontend.cluster_setup.on_init())


@command("raft.cluster|join", -3, "admin noscript loading stale")
def join(client: ClientState, argv: list[bytes]) -> Reply | NoReply:
    addresses = [arg.decode(errors="replace") for arg in argv[2:]]
    for arg, address in zip(argv[2:], addresses, strict=True):
        try:
            split_address(address)
        except ValueError:
            return Error(f"ERR invalid address '{printable(arg)}': host:port is wanted, where clients reach a member")
    return _when_answered(client, client.frontend.cluster_setup.on_join(addresses))


def _when_answered(client: ClientState, request: SetupRequest) -> Reply | NoReply:
    return client.answer_when(lambda: NO_REPLY if request.reply is None else request.reply)


def without_cluster(commands: Mapping[bytes, Command]) -> dict[bytes, Command]:
    """The same commands for a member without a cluster. All are known, and few do anything. None is left to the
    machine, so the hot path is never taken."""
    return {name: _limited(spec) for name, spec in commands.items()}


def _limited(spec: Command) -> Command:
    """The spec for a member without a cluster. Containers are called, because some of their subcommands need no
    data."""

    def handle(client: ClientState, argv: list[bytes]) -> Reply | NoReply:
        meant = spec.subcommand(argv[1]) if spec.subcommands and len(argv) > 1 else spec
        reply: Reply | NoReply = spec.handler(client, argv) if meant is None or needs_no_data(meant) else NO_CLUSTER
        return reply

    if not spec.subcommands and spec.kind is Kind.LOCAL and needs_no_data(spec):
        return spec
    return msgspec.structs.replace(spec, kind=Kind.LOCAL, handler=handle, wait_ms=None)


def needs_no_data(spec: Command) -> bool:
    """Whether a command needs no data. PING does not, unlike in Redis: it only asks whether the process is there."""
    return spec.kind is Kind.LOCAL and ("loading" in spec.flags or spec.name == "ping")


command.container("raft.cluster")
