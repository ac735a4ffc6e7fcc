"""What the connections for liveness heartbeats tell about another machine."""

import socket
from itertools import count

from raftkv.portable.sockets import TCP_USER_TIMEOUT
from raftkv.runtime.peers.liveness_thread import LivenessThread
from raftkv.settings import RaftSection
from raftkv.wire.peer import LivenessHeartbeat
from tests.support.waiting import wait_until

IP_MINTTL = 21
"""The lowest TTL that a socket accepts. Unlike a socket filter, it needs no privileges."""


def drop_all_packets(sock: socket.socket) -> None:
    """Let the kernel drop all that arrives for this socket, without an answer, as if its machine had no power."""
    sock.setsockopt(socket.IPPROTO_IP, IP_MINTTL, 255)


def test_only_a_machine_that_does_not_answer_is_unreachable() -> None:
    """Member 2 loses its machine, and the process of member 3 ends."""
    liveness = LivenessThread(RaftSection(), lambda: LivenessHeartbeat(7, True), lambda: 0)
    far = {}
    with socket.create_server(("127.0.0.1", 0)) as listening:
        for member in (2, 3):
            near = socket.create_connection(listening.getsockname())
            near.setblocking(False)
            near.setsockopt(socket.IPPROTO_TCP, TCP_USER_TIMEOUT, 100)
            far[member], _ = listening.accept()
            liveness.add(member, 10 * member, near)
    drop_all_packets(far[2])
    far[3].close()
    times_ms = count(0, 1000)

    def unreachable() -> list[tuple[int, int]]:
        liveness.beat(next(times_ms))
        return liveness.take_unreachable()

    assert wait_until("a machine is unreachable", unreachable) == [(2, 20)]
    assert not liveness.has(3)
    liveness.stop()
    far[2].close()


def test_a_member_that_stands_still_says_that_it_lives_only_while_it_is_excused() -> None:
    settings, terms = RaftSection(), count(1)
    liveness = LivenessThread(settings, lambda: LivenessHeartbeat(next(terms), False), lambda: 0)
    liveness.beat(2 * settings.stall_ms_max)
    with liveness.excused():
        liveness.beat(3 * settings.stall_ms_max)
    liveness.beat(4 * settings.stall_ms_max)
    assert next(terms) == 2, "one heartbeat was made"
