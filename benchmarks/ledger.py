"""``python -m benchmarks.ledger``: a custom state machine (`ledger_machine.py`) under load, and with much data.

First, three members of raftkv, of Redis with a Lua script, and of PySyncObj each execute `--compared` transfers among
10,000 accounts. One client sends pipelines of 200. Then one member of raftkv gets `--transfers`, takes one snapshot
without other work, stops, and starts again. A *pause* is the longest time that a second client waits for PING during
the transfers and their snapshots, as in `much_data.py`. A count of 0 omits its part.
"""

import multiprocessing
import os
import signal
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from random import Random
from typing import Annotated, Any, Final

import typer

from benchmarks.much_data import TIMEOUT_S, _ping
from benchmarks.peers.base import Peer
from benchmarks.peers.pysyncobj import PySyncObjTuned
from benchmarks.peers.raftkv import Raftkv
from benchmarks.peers.redis import RedisReplicas
from benchmarks.processes import PeerFailed, wait_until
from benchmarks.resp import RespClient, ask, pack

ACCOUNTS: Final = 10_000
PIPELINE: Final = 200
TRANSFER_IN_LUA: Final = """
local source, target, cents = ARGV[1], ARGV[2], math.floor(tonumber(ARGV[3]) * 100 + 0.5)
for _, change in ipairs({{source, -cents}, {target, cents}}) do
    redis.call('HINCRBY', 'account:' .. change[1], 'balance', change[2])
    redis.call('HINCRBY', 'account:' .. change[1], 'transfers', 1)
end
local number = redis.call('INCR', 'count')
redis.call('HSET', 'transfer:' .. number, 'source', source, 'target', target, 'amount', cents,
    'at', redis.call('TIME')[1], 'status', 'posted')
redis.call('ZADD', 'by-account:' .. source, number, number)
return number
"""


class Ledger(Raftkv):
    flags = ("--machine", "benchmarks.ledger_machine:Ledger")
    with_follower = False
    with_scripts = False

    def try_write(self, member: int, timeout_s: float) -> bool:
        return isinstance(ask(self.ports[member], "TRANSFER", "a", "b", 0, timeout_s=timeout_s), int)


class OneMember(Ledger):
    member_count = 1


@contextmanager
def started(kind: type[Peer], directory: Path) -> Iterator[Peer]:
    with tempfile.TemporaryDirectory(prefix="raftkv-ledger-", dir=directory) as scratch:
        peer = kind(Path(scratch))
        try:
            peer.start()
            yield peer
        finally:
            peer.stop()


def transfer(peer: Peer, count: int) -> None:
    """Print the throughput."""
    chance = Random(1)
    with RespClient(peer.main_port, TIMEOUT_S) as client:
        is_redis = isinstance(peer, RedisReplicas)
        head = ("EVALSHA", client.command("SCRIPT", "LOAD", TRANSFER_IN_LUA), 0) if is_redis else ("TRANSFER",)
        began, cpu_s = time.monotonic(), [each.cpu_seconds() for each in peer.processes]
        for _ in range(count // PIPELINE):
            pairs = ([f"a{chance.randrange(ACCOUNTS):012}" for _ in range(2)] for _ in range(PIPELINE))
            client.send_packed(b"".join(pack(*head, *pair, "12.50") for pair in pairs))
            for _ in range(PIPELINE):
                if not isinstance(number := client.reply(), int):
                    raise PeerFailed(f"{peer.name} has replied {number!r}")
    took_s = time.monotonic() - began
    used_s = [each.cpu_seconds() - before for each, before in zip(peer.processes, cpu_s, strict=True)]
    typer.echo(
        f"{peer.name:16}{count / took_s:,.0f} transfers/s; CPU time per transfer: {max(used_s) / count * 1e6:.0f} us"
        f" at the busiest member, {sum(used_s) / count * 1e6:.0f} us at all {len(used_s)}"
    )


def transfer_once(port: int) -> Any:
    """Make the newest snapshot outdated. Return the number of transfers."""
    return ask(port, "TRANSFER", "a", "b", 0, timeout_s=TIMEOUT_S)


def save(port: int) -> None:
    if (reply := ask(port, "SAVE", timeout_s=TIMEOUT_S)) != b"OK":
        raise PeerFailed(f"SAVE has replied {reply!r}")


def grow_and_restart(peer: Peer, count: int) -> None:
    [server], [port] = peer.processes, peer.ports
    longest_s: Any = multiprocessing.RawValue("d")
    pinger = multiprocessing.Process(target=_ping, args=(port, longest_s, multiprocessing.RawValue("q")), daemon=True)
    pinger.start()
    transfer(peer, count)
    typer.echo(f"memory: {server.rss_bytes() / 1e6:,.0f} MB")
    save(port)  # this also waits for a snapshot that is running
    typer.echo(f"longest pause: {longest_s.value * 1000:,.0f} ms")
    pinger.kill()

    transfer_once(port)
    began, cpu_s = time.monotonic(), server.cpu_seconds()
    save(port)
    typer.echo(f"snapshot: {time.monotonic() - began:.1f} s, {server.cpu_seconds() - cpu_s:.1f} s of CPU time")

    last = transfer_once(port)
    began = time.monotonic()
    os.kill(server.pid, signal.SIGTERM)
    wait_until(lambda: not server.alive, [], "the member has stopped", TIMEOUT_S)
    outcome = "without" if "stop_snapshot_skipped" in server.log.read_text() else "with"
    typer.echo(f"stop: {time.monotonic() - began:.1f} s, {outcome} a snapshot")

    began = time.monotonic()
    server.start()
    wait_until(lambda: ask(port, "SIZE", timeout_s=TIMEOUT_S) == last, [server], "the transfers are back", TIMEOUT_S)
    typer.echo(f"restart: {time.monotonic() - began:.1f} s, {server.cpu_seconds():.1f} s of CPU time")
    typer.echo(f"memory after the restart: {server.rss_bytes() / 1e6:,.0f} MB")


def main(
    compared: Annotated[int, typer.Option(min=0, help="Transfers for each of the three systems.")] = 40_000,
    transfers: Annotated[int, typer.Option(min=0, help="Transfers for the single member.")] = 2_000_000,
    directory: Annotated[Path, typer.Option(help="Where the files are meanwhile.")] = Path("/var/tmp"),
) -> None:
    """Measure a ledger's throughput beside Redis and PySyncObj, and its memory, pauses and restart with much data."""
    for kind in (Ledger, PySyncObjTuned, RedisReplicas) if compared >= PIPELINE else ():
        with started(kind, directory) as peer:
            transfer(peer, compared // PIPELINE * PIPELINE)
    if transfers >= PIPELINE:
        with started(OneMember, directory) as peer:
            grow_and_restart(peer, transfers // PIPELINE * PIPELINE)


if __name__ == "__main__":
    typer.run(main)
