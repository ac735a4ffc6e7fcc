"""``python -m benchmarks.much_data --keys N``: does anything get slower or larger than it should with much data?

One member gets N keys, and after it redis-server with an append-only file. Both sync each write. The files are in
`--directory`, which should be on a real disk. Each row is printed as soon as it is known.

A *pause* is the longest time that a second client waits for PING. It sends one every millisecond, from a process of its
own. The first client sends short commands, and few at once, so that they do not cause a pause by themselves.

The bytes on disk are those that the kernel counts for the server and its children. They are divided by the bytes of the
commands, as the client has sent them.
"""

import multiprocessing
import shutil
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from random import Random
from typing import Annotated, Any, Final

import typer

from benchmarks.peers.base import Peer
from benchmarks.peers.raftkv import Raftkv
from benchmarks.peers.redis import Redis
from benchmarks.processes import PeerFailed, wait_until
from benchmarks.resp import RespClient, ask

BATCH: Final = 1000
"""How many keys or members one command has."""

IN_FLIGHT: Final = 4
TIMEOUT_S: Final = 1800.0
VALUE: Final = b"xxx"
LARGE_BYTES: Final = 1000
"""The length of the values that bring about the next snapshot. Short ones would take minutes."""


class OneMember(Raftkv):
    member_count = 1


def bulk(word: bytes) -> bytes:
    return b"$%d\r\n%b\r\n" % (len(word), word)


def packed(*words: bytes) -> bytes:
    return b"*%d\r\n" % len(words) + b"".join(map(bulk, words))


def batches(head: str, item: str, first: int, stop: int) -> Iterator[bytes]:
    """Yield commands that begin with the words of `head`, and go on with those of `item` for each number from `first`
    to `stop`. Both are multiples of BATCH. In `item`, # stands for the number, which has nine digits."""
    head_words, item_words = head.encode().split(), item.encode().split()
    items = (word.replace(b"#", b"######%03d" % last) for last in range(BATCH) for word in item_words)
    template = b"*%d\r\n" % (len(head_words) + BATCH * len(item_words)) + b"".join(map(bulk, [*head_words, *items]))
    for thousands in range(first // BATCH, stop // BATCH):
        yield template.replace(b"######", b"%06d" % thousands)


def _ping(port: int, longest_s: Any, answered: Any) -> None:
    with suppress(OSError), RespClient(port, TIMEOUT_S) as client:
        while True:
            began = time.monotonic()
            client.command("PING")
            longest_s.value = max(longest_s.value, time.monotonic() - began)
            answered.value += 1
            time.sleep(0.001)


class Run:
    """The measurements on one server. Each method of PARTS expects all keys, and leaves as many."""

    def __init__(self, peer: Peer, keys: int) -> None:
        self._peer, self._keys, self._port = peer, keys, peer.ports[0]
        self._server = peer.processes[0]
        self._is_redis = isinstance(peer, Redis)
        self._first = 0
        """The number of the oldest key."""

        self._tenth = max(BATCH, keys // 10 // BATCH * BATCH)
        self._sent_bytes = 0
        self._longest_s: Any = multiprocessing.RawValue("d")
        self._answered: Any = multiprocessing.RawValue("q")
        self._connect()

    def _connect(self) -> None:
        self._pinger = multiprocessing.Process(target=_ping, args=(self._port, self._longest_s, self._answered))
        self._pinger.start()
        self._client = RespClient(self._port, TIMEOUT_S)
        if self._is_redis:
            self._call("CONFIG", "SET", "auto-aof-rewrite-percentage", 100)  # its default

    def close(self) -> None:
        self._client.close()
        self._pinger.kill()
        self._pinger.join()

    # ---- the parts

    def fill(self) -> None:
        with self._pause("filling"), self._disk_bytes("filling"):
            self._send(self._msets(0, self._keys))
            self._await_snapshots()
        self._memory("memory")

    def churn(self) -> None:
        """Half of the keys go, and as many come."""
        first, stop = self._first, self._first + self._keys // 2 // BATCH * BATCH
        pairs = zip(
            batches("DEL", "key:#", first, stop), self._msets(first + self._keys, stop + self._keys), strict=True
        )
        with self._pause("keys come and go"):
            self._send(command for pair in pairs for command in pair)
        self._first = stop

    def scan(self) -> None:
        self._each_first(("SCAN", 0), ("RANDOMKEY",))

    def snapshot(self) -> None:
        self._await_snapshots()
        self._call("SET", "benchmark:probe", "changed")
        before = self._snapshots()
        with self._pause("snapshot"):
            self._call("BGREWRITEAOF" if self._is_redis else "BGSAVE")
            self._await("the snapshot is taken", lambda: self._snapshots() > before and not self._is_saving())

    def restart(self) -> None:
        self._await_snapshots()  # the child of redis-server would outlive it
        self.close()
        self._server.kill()
        began = time.monotonic()
        self._server.start()
        key = f"key:{self._first + self._keys - 1:09d}"
        self._await("the keys are back", lambda: ask(self._port, "GET", key, timeout_s=TIMEOUT_S) == VALUE)
        self._row("restart after kill -9", f"{time.monotonic() - began:.1f} s")
        self._connect()
        self._memory("memory after the restart")

    def disk(self) -> None:
        """Overwrite a few keys, from the end of one snapshot to the end of the next. Without the part "snapshot" before
        it, this is less than a whole cycle."""
        self._await_snapshots()
        before, random = self._snapshots(), Random(1)
        words = [(b"large:%d" % number, random.randbytes(LARGE_BYTES)) for number in range(100)]
        command = packed(b"MSET", *(word for pair in words for word in pair))
        with self._disk_bytes("until the next snapshot"):
            while self._snapshots() == before and not self._is_saving():
                self._send([command] * 50)
            self._await_snapshots()
        self._call("DEL", *(key for key, _ in words))

    def expiry(self) -> None:
        """A tenth of the keys get the same deadline. Giving them a late one first shows how long that takes."""
        first, stop, size = self._first, self._first + self._tenth, self._call("DBSIZE")

        def expire_at(deadline_s: float) -> None:
            template = b"".join(
                packed(b"PEXPIREAT", b"key:######%03d" % last, b"%d" % (deadline_s * 1000)) for last in range(BATCH)
            )
            numbers = range(first // BATCH, stop // BATCH)
            self._send((template.replace(b"######", b"%06d" % each) for each in numbers), replies=BATCH)

        began = time.time()
        with self._pause("a tenth gets deadlines"):
            expire_at(began + 86_400)
        deadline_s = time.time() + 1.3 * (time.time() - began) + 0.5
        expire_at(deadline_s)
        if time.time() > deadline_s:
            self._row("expiry", "the next row counts too little: the deadline came before all keys had it")
        time.sleep(max(0.0, deadline_s - time.time()))
        with self._pause("a tenth expires at once"):
            self._await("the keys have expired", lambda: self._call("DBSIZE") <= size - self._tenth)
        self._send(self._msets(first + self._keys, stop + self._keys))
        self._first = stop

    def collections(self) -> None:
        members = max(BATCH, self._keys // 4 // BATCH * BATCH)
        for key, add, item, commands in (
            ("hash", "HSET", "m:# xxx", [("HSCAN", "hash", 0), ("HRANDFIELD", "hash")]),
            ("set", "SADD", "m:#", [("SSCAN", "set", 0), ("SRANDMEMBER", "set"), ("SPOP", "set")]),
            ("zset", "ZADD", "# m:#", [("ZSCAN", "zset", 0), ("ZRANDMEMBER", "zset")]),
        ):
            with self._pause(f"{add} of {members:,} members"):
                self._send(batches(f"{add} {key}", item, 0, members))
            self._each_first(*commands, ("UNLINK", key))

    # ---- commands

    def _msets(self, first: int, stop: int) -> Iterator[bytes]:
        return batches("MSET", f"key:# {VALUE.decode()}", first, stop)

    def _call(self, *words: str | bytes | int) -> Any:
        return _checked(self._client.command(*words))

    def _send(self, commands: Iterable[bytes], replies: int = 1) -> None:
        """Send packed commands, a few ahead of their replies. `replies`: how many each item gets."""
        awaited = 0
        for data in commands:
            self._client.send_packed(data)
            self._sent_bytes += len(data)
            awaited += replies
            while awaited >= IN_FLIGHT * replies:
                _checked(self._client.reply())
                awaited -= 1
        for _ in range(awaited):
            _checked(self._client.reply())

    def _persistence(self, field: str) -> int:
        return int(self._call("INFO", "persistence").decode().partition(f"{field}:")[2].split()[0])

    def _snapshots(self) -> int:
        return self._persistence("aof_rewrites" if self._is_redis else "rdb_saves")

    def _is_saving(self) -> bool:
        return bool(self._persistence("aof_rewrite_in_progress" if self._is_redis else "rdb_bgsave_in_progress"))

    def _await_snapshots(self) -> None:
        self._await("no snapshot is being taken", lambda: not self._is_saving())

    def _await(self, what: str, condition: Callable[[], bool]) -> None:
        wait_until(condition, [self._server], what, TIMEOUT_S)

    # ---- figures

    def _row(self, what: str, figures: str) -> None:
        print(f"{self._peer.name:8}{what:52}{figures}", flush=True)

    def _each_first(self, *commands: tuple[str | int, ...]) -> None:
        for words in commands:
            with self._pause(f"first {words[0]}"):
                self._call(*words)

    @contextmanager
    def _pause(self, what: str) -> Iterator[None]:
        self._await_pings()
        self._longest_s.value, began = 0.0, time.monotonic()
        yield
        took_s = time.monotonic() - began
        self._await_pings()
        self._row(what, f"pause {self._longest_s.value * 1000:,.0f} ms, took {took_s:.2f} s")

    def _await_pings(self) -> None:
        """Wait until the PING that is in flight has counted."""
        answered = self._answered.value
        self._await("PING is answered", lambda: self._answered.value > answered + 1)

    @contextmanager
    def _disk_bytes(self, what: str) -> Iterator[None]:
        """The kernel adds the bytes of a child to those of its parent when the child has ended."""
        written, sent, snapshots = self._from_proc("io", "write_bytes"), self._sent_bytes, self._snapshots()
        yield
        written, sent = self._from_proc("io", "write_bytes") - written, self._sent_bytes - sent
        figures = f"{written / sent:.2f} ({sent / 1e6:,.0f} MB of writes, {self._snapshots() - snapshots} snapshots)"
        self._row(f"disk bytes for each byte, {what}", figures)

    def _memory(self, what: str) -> None:
        now, peak = (self._from_proc("status", field) * 1024 / 1e6 for field in ("VmRSS", "VmHWM"))
        self._row(what, f"{now:,.0f} MB, at most {peak:,.0f} MB")

    def _from_proc(self, file: str, field: str) -> int:
        return int(Path(f"/proc/{self._server.pid}/{file}").read_text().partition(f"\n{field}:")[2].split()[0])


def _checked(reply: Any) -> Any:
    if isinstance(reply, Exception):
        raise PeerFailed(f"the server has replied with an error: {reply}")
    return reply


PARTS: Final = {
    part.__name__: part
    for part in (Run.scan, Run.churn, Run.expiry, Run.snapshot, Run.restart, Run.disk, Run.collections)
}
SERVERS: Final[dict[str, type[Peer]]] = {"raftkv": OneMember, "redis": Redis}


def _chosen(text: str, known: Iterable[str]) -> list[str]:
    names = [name for name in text.split(",") if name]
    if unknown := set(names) - set(known):
        raise typer.BadParameter(f"{', '.join(sorted(unknown))}: choose among {', '.join(known)}")
    return names


def main(
    keys: Annotated[int, typer.Option(min=BATCH, max=400_000_000, help="Rounded down to thousands.")] = 2_000_000,
    parts: Annotated[str, typer.Option(help="What follows the filling, in this order.")] = ",".join(PARTS),
    servers: Annotated[str, typer.Option(help="Which servers are measured.")] = ",".join(SERVERS),
    directory: Annotated[Path, typer.Option(help="Where the files are meanwhile.")] = Path("/var/tmp"),
) -> None:
    """Measure pauses, memory, disk writes, a snapshot and a restart with many keys, beside redis-server."""
    steps = [Run.fill, *(PARTS[name] for name in _chosen(parts, PARTS))]
    for server in _chosen(servers, SERVERS):
        scratch = Path(tempfile.mkdtemp(prefix="raftkv-much-data-", dir=directory.resolve()))
        peer = SERVERS[server](scratch)
        try:
            peer.start()
            with closing(Run(peer, keys // BATCH * BATCH)) as run:
                for step in steps:
                    step(run)
        finally:
            peer.stop()
            shutil.rmtree(scratch, ignore_errors=True)


if __name__ == "__main__":
    typer.run(main)
