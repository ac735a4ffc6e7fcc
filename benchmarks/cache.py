"""``python -m benchmarks.cache``: how well does raftkv choose the keys that it deletes when memory is full?

A cache has room for about half of all keys. Clients read keys with a skewed distribution (Zipf), and write each key
that they do not find. The share of reads that find their key is the hit rate. redis-server gets the same reads, and a
limit with which it holds as many keys. With ``--scripts``, a restricted user sends each command inside a script.

The hit rate does not depend on the speed of the machine. At the end, the members compare their data (RAFT.VERIFY).
"""

import shutil
import tempfile
from collections.abc import Iterator, Sequence
from itertools import accumulate
from pathlib import Path
from random import Random
from typing import Annotated, Any, Final

import hiredis
import msgspec
import typer
from rich.console import Console
from rich.table import Table

from benchmarks.peers.base import Peer
from benchmarks.peers.raftkv import Raftkv
from benchmarks.peers.redis import Redis
from benchmarks.resp import RespClient, as_mapping

BATCH: Final = 100
POLICIES: Final = "allkeys-lru,allkeys-lfu,volatile-ttl"
SECONDS_TO_LIVE: Final = 3600
SCRIPT: Final = "return redis.call(ARGV[1], KEYS[1], unpack(ARGV, 2))"


class CacheLoad(msgspec.Struct, frozen=True):
    """`keys`: how many different keys the clients read. Half of them fit into the cache."""

    keys: int
    requests: int
    skew: float
    value_bytes: int
    scripts: bool = False

    def names(self) -> Iterator[list[int]]:
        """The keys that are read, in batches. They are the same for every system."""
        random = Random(1)
        weights = list(accumulate((rank + 1) ** -self.skew for rank in range(self.keys)))
        numbers = random.sample(range(self.keys), self.keys)
        for _ in range(0, self.requests, BATCH):
            yield random.choices(numbers, cum_weights=weights, k=BATCH)

    def write(self, number: int) -> tuple[str | int, ...]:
        """The command that writes a key. Its time to live depends on the key, for the policy volatile-ttl."""
        return self.command("SET", number, "x" * self.value_bytes, "EX", SECONDS_TO_LIVE + number)

    def command(self, name: str, number: int, *args: str | int) -> tuple[str | int, ...]:
        key = f"key:{number:08d}"
        return ("EVAL", SCRIPT, 1, key, name, *args) if self.scripts else (name, key, *args)


class CacheResult(msgspec.Struct, frozen=True):
    """memory: the most that any member used when it was measured, as a part of its limit. errors: refused writes."""

    hit_rate: float
    keys: int
    evicted: int
    memory: float
    errors: int


class Client(RespClient):
    def replies(self, commands: Sequence[tuple[str | int, ...]]) -> list[Any]:
        """Send commands at once, and return their replies."""
        self._socket.sendall(b"".join(map(hiredis.pack_command, commands)))  # type: ignore[arg-type]
        replies: list[Any] = []
        while len(replies) < len(commands):
            reply = self._reader.gets()
            if reply is False:
                self._reader.feed(self._socket.recv(1 << 20))
            else:
                replies.append(reply)
        return replies

    def counted_bytes(self) -> int:
        """Return the memory that is compared with `maxmemory`. Both numbers must come from the same moment, because a
        part of the log may be dropped at any time."""
        used_bytes, uncounted_bytes = self.info("used_memory", "mem_not_counted_for_evict")
        return used_bytes - uncounted_bytes

    def info(self, *fields: str) -> list[int]:
        lines = self.command("INFO", "everything").decode().splitlines()
        values = {name: value for name, _, value in (line.partition(":") for line in lines)}
        return [int(values.get(field, 0)) for field in fields]


def measure(peer: Peer, load: CacheLoad, policy: str, room: int) -> CacheResult:
    """Limit the memory of a freshly started peer to what `room` keys take, and use it as a cache. The second half
    of the reads counts."""
    clients = [Client(port, timeout_s=60) for port in peer.ports]
    client = Client(peer.main_port, timeout_s=60)
    client.command("CONFIG", "SET", "appendonly", "no")  # redis-server is faster then. raftkv refuses this
    for first in range(0, room, BATCH):
        client.replies([load.write(number) for number in range(first, first + BATCH)])
    limit_bytes = max(each.counted_bytes() for each in clients)
    client.command("CONFIG", "SET", "maxmemory", limit_bytes, "maxmemory-policy", policy)
    client.command("FLUSHALL")
    if load.scripts:
        client.command("ACL", "SETUSER", "app", "on", "nopass", "~*", "+@all", "-@dangerous", "+info")
        client.command("AUTH", "app", "any")
    hits = counted = errors = 0
    memory = 0.0
    for position, numbers in enumerate(load.names()):
        found = client.replies([load.command("GET", number) for number in numbers])
        missing = [number for number, value in zip(numbers, found, strict=True) if value is None]
        written = client.replies([load.write(number) for number in missing])
        errors += sum(isinstance(reply, Exception) for reply in written)
        if position * BATCH >= load.requests // 2:
            hits += BATCH - len(missing)
            counted += BATCH
            if position % 100 == 0:
                memory = max(memory, *(each.counted_bytes() / limit_bytes for each in clients))
    [evicted] = client.info("evicted_keys")
    return CacheResult(hits / counted, client.command("DBSIZE"), evicted, memory, errors)


def verify(peer: Raftkv) -> str:
    """Return whether all members have the same data."""
    with RespClient(peer.main_port, timeout_s=120) as client:
        return "equal" if as_mapping(client.command("RAFT.VERIFY")).get(b"equal") == 1 else "DIFFERENT"


def main(
    keys: Annotated[int, typer.Option(help="How many different keys are read.")] = 60_000,
    requests: Annotated[int, typer.Option(help="How many reads each system gets for each policy.")] = 300_000,
    skew: Annotated[float, typer.Option(help="Exponent of the Zipf distribution.")] = 1.0,
    value_bytes: Annotated[int, typer.Option(help="Length of the values.")] = 2000,
    policies: Annotated[str, typer.Option(help="Values of maxmemory-policy, comma separated.")] = POLICIES,
    scripts: Annotated[bool, typer.Option(help="Read and write through scripts.")] = False,
) -> None:
    """Compare raftkv's hit rate as a cache with that of redis-server."""
    load, console = CacheLoad(keys, requests, skew, value_bytes, scripts), Console()
    titles = ("policy", "system", "hit rate", "keys", "evicted", "memory / limit", "refused writes", "members")
    table = Table(*titles)
    for policy in policies.split(","):
        room = keys // 2
        for kind in (Raftkv, Redis):
            scratch = Path(tempfile.mkdtemp(prefix="raftkv-cache-"))
            peer = kind(scratch)
            try:
                peer.start()
                found = measure(peer, load, policy, room)
                room = found.keys
                verdict = verify(peer) if isinstance(peer, Raftkv) else ""
            finally:
                peer.stop()
                shutil.rmtree(scratch, ignore_errors=True)
            figures = (f"{found.hit_rate:.2%}", found.keys, found.evicted, f"{found.memory:.1%}", found.errors)
            row = (policy, peer.name, *map(str, figures), verdict)
            table.add_row(*row)
            print(*row, flush=True)
    console.print(table)


if __name__ == "__main__":
    typer.run(main)
