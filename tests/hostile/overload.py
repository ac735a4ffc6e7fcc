"""Open-loop load from clients that close their connection after a timeout, and do not retry."""

import selectors
import socket
import time

import hiredis

from tests.integration.cluster import Client

TIMEOUT_S = 1.0
SCRIPT = ("EVAL", "for i = 1, 2000 do redis.call('hset', KEYS[1], i, i) end return 1", "1", "hash")


def capacity_of(port, command=SCRIPT):
    """Commands per second."""
    with Client(port) as client:
        began_s, count = time.monotonic(), 0
        while time.monotonic() - began_s < 2:
            client.send_all([command] * 20)
            count += sum(client.receive() for _ in range(20))
        return count / (time.monotonic() - began_s)


def send_at(port, times_s, command=SCRIPT):
    """Send the command at each of these times from now. Returns the times of those that have failed."""
    due, request, began_s = sorted(times_s, reverse=True), hiredis.pack_command(command), time.monotonic()
    idle, waiting, failed = [], {}, []
    with selectors.DefaultSelector() as selector:
        while due or waiting:
            now_s = time.monotonic() - began_s
            while due and due[-1] <= now_s:
                sock = idle.pop() if idle else socket.create_connection(("127.0.0.1", port))
                sock.sendall(request)
                selector.register(sock, selectors.EVENT_READ)
                waiting[sock] = due.pop()
            answered = {key.fileobj for key, _ in selector.select(0.005)}
            for sock in answered | {each for each, sent_s in waiting.items() if sent_s < now_s - TIMEOUT_S}:
                selector.unregister(sock)
                sent_s = waiting.pop(sock)
                if sock in answered and sock.recv(1000).startswith(b":"):
                    idle.append(sock)
                else:
                    failed.append(sent_s)
                    sock.close()
    for sock in idle:
        sock.close()
    return failed


def recovery_s(port, capacity, command=SCRIPT, peak_s=6, calm_s=8):
    """How long clients at half the capacity fail after a peak at twice the capacity."""
    peak = [number / (2 * capacity) for number in range(int(2 * capacity * peak_s))]
    calm = [peak_s + number / (capacity / 2) for number in range(int(capacity / 2 * calm_s))]
    return max([peak_s, *send_at(port, peak + calm, command)]) - peak_s
