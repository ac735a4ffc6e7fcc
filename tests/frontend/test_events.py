"""Your own state machine can let clients wait, and serve them later. The example here is a doorbell.

LISTEN waits until somebody rings. RING serves all clients that listen, at any member.
"""

from collections.abc import Callable

import pytest

from raftkv.commands.command import Command, Kind, command_table
from raftkv.commands.replies import Reply
from raftkv.machine.interface import Context, ReadContext, StateMachine, Waiter
from raftkv.machine.waiting import Waiting
from tests.support.cluster import Cluster

BELL = b"bell"


class Listening(Waiting):
    def awaited_keys(self, command: list[bytes]) -> list[bytes]:
        return [BELL]

    def can_serve(self, waiter: Waiter) -> bool:
        return False  # a client does not hear a bell that rang before it listened


class Doorbell(StateMachine):
    name = "doorbell"
    waiting_part = Listening()
    commands = command_table(
        [
            Command(name="ring", arity=2, kind=Kind.WRITE, handler=len, keys=(1, 1, 1)),
            Command(name="listen", arity=1, kind=Kind.WRITE, handler=len, wait_ms=lambda argv: 0),
        ]
    )

    def handle_write(self, context: Context, commands: list[list[bytes]]) -> list[Reply]:
        if commands:
            for waiter in context.waiters:
                context.serve(waiter.ticket, b"ding")
        return [len(context.waiters) for _ in commands]

    def handle_read(self, context: ReadContext, commands: list[list[bytes]]) -> list[Reply]:
        return [None] * len(commands)

    def state_hash(self) -> bytes:
        return b""


@pytest.mark.parametrize("at", [1, 2], ids=["leader", "follower"])
def test_a_machine_serves_clients_that_wait(make_cluster: Callable[..., Cluster], at: int) -> None:
    cluster = make_cluster(voters=3, at=at, machine_class=f"{__name__}:Doorbell")
    visitor, listener = cluster.connect(), cluster.connect()
    assert visitor.ask("RING bell") == 0
    listener.send([b"LISTEN"])
    assert listener.is_silent
    assert visitor.ask("RING bell") == 1
    assert listener.receive() == b"ding"


@pytest.mark.slow
def test_no_ticket_is_given_twice(make_cluster: Callable[..., Cluster]) -> None:
    servers = [make_cluster().frontend for _ in range(3)]
    tickets = [server.waiting.new_ticket() for server in servers for _ in range(100)]
    assert len(set(tickets)) == 300
