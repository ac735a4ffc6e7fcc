"""While a script runs, only the probe of `raftkv status` gets a reply. Other clients lose nothing by waiting."""

import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

from raftkv.client.running_script import RunningScript, running_script
from raftkv.server.held_clients import HeldClients
from tests.support.waiting import TIMEOUT_S, wait_until

SCRIPT = RunningScript(member=1, group=1, name="two\r\nlines", entry=9, running_ms=1000, steps_left=5)


def test_the_probe_is_answered_behind_clients_that_are_held() -> None:
    served = []
    with ExitStack() as stack, socket.create_server(("127.0.0.1", 0)) as listening, ThreadPoolExecutor() as pool:
        address, held = listening.getsockname(), HeldClients([listening.dup()], room=10)
        waiting, silent, leaving, empty = (stack.enter_context(socket.create_connection(address)) for _ in range(4))
        waiting.sendall(b"PING\r\n")
        leaving.sendall(b"SET k v\r\n")
        leaving.close()
        empty.close()
        probe = pool.submit(running_script, f"127.0.0.1:{address[1]}", TIMEOUT_S)
        wait_until("the probe has its reply", lambda: held.poll(SCRIPT) or probe.done())
        assert probe.result() == SCRIPT

        silent.sendall(b"GET k\r\n")
        held.release(lambda sock, _address, _local_address: served.append(stack.enter_context(sock)))
        for sock in served:
            sock.settimeout(TIMEOUT_S)
        assert [sock.recv(100) for sock in served] == [b"PING\r\n", b"GET k\r\n", b"SET k v\r\n"]


def test_no_more_clients_are_held_than_can_be_served() -> None:
    served = []
    with ExitStack() as stack, socket.create_server(("127.0.0.1", 0)) as listening:
        held = HeldClients([listening.dup()], room=2)
        for _ in range(3):
            stack.enter_context(socket.create_connection(listening.getsockname()))
        held.poll(SCRIPT)
        held.release(lambda sock, _address, _local_address: served.append(stack.enter_context(sock)))
        assert len(served) == 2
