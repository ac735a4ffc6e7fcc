"""``python -m benchmarks.timers``: three members fire a million timers with one deadline (`timers_machine.py`).

Meanwhile, one client at each member sends a write and a read in turn.
"""

import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Final

import typer

from benchmarks.ledger import started
from benchmarks.much_data import TIMEOUT_S
from benchmarks.peers.raftkv import Raftkv
from benchmarks.processes import PeerFailed
from benchmarks.resp import RespClient, ask

BATCH: Final = 1000


class Ringing(Raftkv):
    flags = ("--machine", "benchmarks.timers_machine:Alarms")
    with_follower = False
    with_scripts = False

    def try_write(self, member: int, timeout_s: float) -> bool:
        return isinstance(ask(self.ports[member], "NOW", timeout_s=timeout_s), int)


def longest_wait_s(count: int, port: int) -> float:
    longest_s, replies = 0.0, {"NOW": 0, "COUNT": 0}
    with RespClient(port, TIMEOUT_S) as client:
        while replies["COUNT"] < count:
            for command in replies:
                began = time.monotonic()
                replies[command] = int(client.command(command))
                longest_s = max(longest_s, time.monotonic() - began)
    return longest_s


def main(count: int = 1_000_000, after_s: int = 30) -> None:
    """Set COUNT timers, whose deadline comes AFTER_S seconds after the first is set."""
    with started(Ringing, Path(tempfile.gettempdir())) as peer, RespClient(peer.main_port, TIMEOUT_S) as client:
        leader = peer.processes[peer.ports.index(peer.main_port)]
        deadline_ms, cpu_s, rss_bytes = client.command("NOW") + 1000 * after_s, leader.cpu_seconds(), leader.rss_bytes()
        for first in range(0, count, BATCH):
            client.command("ADD", first, min(first + BATCH, count), deadline_ms)
        cpu_us, size = (leader.cpu_seconds() - cpu_s) / count * 1e6, (leader.rss_bytes() - rss_bytes) / count
        typer.echo(f"setting a timer: {cpu_us:.1f} us of CPU time and {size:.0f} bytes at the leader")
        if (left_ms := deadline_ms - client.command("NOW")) < 0:
            raise PeerFailed("the deadline has passed before all timers were set: raise --after-s")
        time.sleep(left_ms / 1000)
        began, cpu_s = time.monotonic(), leader.cpu_seconds()
        with ThreadPoolExecutor(len(peer.ports)) as clients:
            waits_s = list(clients.map(partial(longest_wait_s, count), peer.ports))
        typer.echo(f"firing a timer: {(leader.cpu_seconds() - cpu_s) / count * 1e6:.1f} us of CPU time at the leader")
        typer.echo(f"all have fired after {time.monotonic() - began:.1f} s")
        typer.echo(f"longest wait at each member: {', '.join(f'{1000 * each:.0f} ms' for each in waits_s)}")


if __name__ == "__main__":
    typer.run(main)
