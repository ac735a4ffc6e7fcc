"""No client cache stays stale for ever: a random test of CLIENT TRACKING.

Clients with a real cache are connected to one member, which may be leader, follower or cut off for a while. Messages
between the members are slow, and each link has its own speed. So the leader sends answers from states that this member
has not reached yet, or has already passed. From time to time all messages arrive. Then every cached reply must be
equal to the reply of the cluster. A client's own write must leave its cache at once, also at a member that lags.

`python -m tests.frontend.test_caches COUNT FIRST_SEED` tries more seeds.
"""

import sys
from collections import deque
from collections.abc import Sequence
from io import BytesIO
from random import Random
from typing import Any

import pytest

from raftkv.commands.command import Kind
from raftkv.commands.replies import Error, Push
from raftkv.frontend.parts.tracking import Tracking
from raftkv.machine.interface import IN_DATABASE_0
from raftkv.replica.replica import Replica
from raftkv.replica.request import INTERNAL, ErrorResponder, Request
from raftkv.wire.peer import PeerMessage
from tests.support.cluster import Client, Cluster
from tests.support.redis_server import read_reply

pytestmark = pytest.mark.long

KEYS = ["a", "b"]
STREAMS = ["s", "t"]
READS = [
    *(f"{read} {key}" for key in KEYS for read in ("GET", "DIRTYGET", "EVAL_RO return(redis.call('get',KEYS[1])) 1")),
    *(f"{name} return(redis.call('get',ARGV[1])) 0 {key}" for key in KEYS for name in ("EVAL", "EVAL_RO")),
    *(f"XREAD {block} STREAMS {streams}" for block in ("", "BLOCK 500") for streams in ("s 0", "t 0", "s t 0 0")),
]
STEPS = 600
STEPS_PER_CHECK = 150
SEEDS = 12
DELIVERIES_MAX = 10_000


class SlowCluster(Cluster):
    """Messages wait in their link until `deliver_some` takes them out."""

    random = Random(0)

    def deliver(self, sender: int, sends: Sequence[tuple[int, PeerMessage]]) -> None:
        if not hasattr(self, "links"):
            self.links: dict[tuple[int, int], deque[PeerMessage]] = {}
        for peer, message in sends:
            if not self.cut_off & {sender, peer}:
                self.links.setdefault((sender, peer), deque()).append(message)

    def relink(self, first: int, second: int) -> None:
        for link in ((first, second), (second, first)):
            self.links.pop(link, None)
        super().relink(first, second)

    def deliver_some(self, most: int) -> bool:
        """Deliver up to `most` messages of one link. Return whether there were any."""
        busy = [link for link, messages in self.links.items() if messages]
        if not busy:
            return False
        sender, receiver = link = self.random.choice(busy)
        for _ in range(min(most, len(self.links[link]))):
            self.replicas[receiver].on_message(sender, self.links[link].popleft())
        return True

    def run(self) -> None:
        """Run until everything has arrived."""
        super().run()
        for _ in range(DELIVERIES_MAX):
            if not hasattr(self, "links") or not self.deliver_some(100):
                return
            super().run()
        raise AssertionError(f"the members exchange messages in a busy loop: {self.links}")


class CachingClient:
    """Caches the replies to its reads, as redis-py does. It drops those of a key when the server says so."""

    def __init__(self, client: Client, options: str) -> None:
        client._socket.setblocking(False)
        self._client = client
        self._options = options
        self._asked: deque[tuple[str, str | None]] = deque()
        """The commands without a reply, each with the read whose reply it brings."""

        self.cache: dict[str, Any] = {}
        """Read -> its reply."""

        self.hidden_writes: list[tuple[str, Any, Any]] = []
        """(read, cached reply, reply to INCR) for each read that has stayed in the cache after the client's INCR."""

        self._send(f"CLIENT TRACKING ON {options}")

    def _send(self, line: str, brings: str | None = None) -> None:
        self._client.post(line.encode().split())
        self._asked.append((line, brings))

    def read(self, random: Random) -> None:
        """Send a read that is not in the cache, in one of several ways."""
        read = random.choice(READS)
        if read in self.cache or self._asked:
            return None
        way = random.choice(("alone", "alone", "before a write", "before a blocking command", "multi", "in multi"))
        caching = ["CLIENT CACHING YES"] if self._options == "OPTIN" else []
        if "multi" in way:
            for line in [*caching, "MULTI", read] if way == "multi" else ["MULTI", *caching, read]:
                self._send(line)
            return self._send("EXEC", read)
        for line in caching:
            self._send(line)
        self._send(read, read)
        if way == "before a write":  # so the read goes through the log
            self._send(f"INCR {random.choice(KEYS)}")
        elif way == "before a blocking command":
            self._send(random.choice(("XREAD STREAMS other 0", "BLPOP other 0.02")))
        return None

    def write(self, random: Random) -> None:
        if not self._asked:
            self._send(f"INCR {random.choice(KEYS)}")

    def receive(self) -> None:
        try:
            data = self._client._socket.recv(1 << 20)
        except BlockingIOError:
            return
        stream, written = BytesIO(data), {}
        while stream.tell() < len(data):
            reply = read_reply(stream)
            if isinstance(reply, Push):
                keys: Any = reply.items[1]
                self._drop([*KEYS, *STREAMS] if keys is None else [key.decode() for key in keys])
                continue
            line, read = self._asked.popleft()
            if line == "EXEC" and isinstance(reply, list):
                reply = reply[-1]
            if read is not None and not isinstance(reply, Error):
                self.cache[read] = reply
            elif line.startswith("INCR") and self._options == "NOLOOP":
                self._drop(line.split()[1:])
            elif line.startswith("INCR") and isinstance(reply, int):
                written[line.split()[1]] = reply
        self.hidden_writes += [
            (read, cached, written[key])
            for read, cached in self.cache.items()
            for key in written
            if key in read.split()
        ]

    def _drop(self, keys: list[str]) -> None:
        self.cache = {read: reply for read, reply in self.cache.items() if set(keys).isdisjoint(read.split())}


def write(random: Random, step: int) -> list[bytes]:
    key, stream = random.choice(KEYS), random.choice(STREAMS)
    lines = [f"SET {key} {step}", f"SET {key} {step} PX 30", f"XADD {stream} MAXLEN 1 * f {step}", f"DEL {stream}"]
    return random.choices([*lines, "FLUSHALL"], (10, 3, 10, 5, 1))[0].encode().split()


def stale_values(seed: int, *, lags: bool = False) -> list[tuple[str, Any, Any]]:
    """Let clients read and others write for a while. Return the wrong replies in their caches: (read, cached reply,
    true reply). `lags`: the clients write, too, and the disk of their member is full at times."""
    random = Random(seed)
    cluster = SlowCluster(voters=3, at=random.randrange(1, 4))
    cluster.random = random
    modes = ["", "", "NOLOOP", "BCAST", "OPTOUT", "OPTIN"]
    clients = [CachingClient(cluster.connect(resp3=True), random.choice(modes)) for _ in range(4)]
    judge = cluster.connect(resp3=True)
    cluster.run()
    wrong, member = [], cluster.frontend.replica
    for step in range(1, STEPS + 1):
        chance = random.random()
        if chance < 0.25:
            random.choice(clients).read(random)
        elif chance < 0.35:
            replica = random.choice(list(cluster.replicas.values()))
            replica.submit(
                Request(Kind.WRITE, [write(random, step)], IN_DATABASE_0, 50, ErrorResponder(lambda _: None), INTERNAL)
            )
        elif chance < 0.75:
            cluster.deliver_some(random.randrange(1, 4))
        elif chance < 0.76:
            cluster.replicas[random.randrange(1, 4)].node.campaign()
        elif chance < 0.77:
            cluster.cut_off_only({random.randrange(1, 4)} if random.random() < 0.5 else set())
        elif chance < 0.80:
            cluster.now_ms += 10
        elif lags and chance < 0.88:
            random.choice(clients).write(random)
        elif lags and chance < 0.90:
            member.on_disk_measured(has_room=random.random() < 0.3)
        cluster.step()
        cluster.event_loop.send_all()
        if step % STEPS_PER_CHECK == 0:
            if lags:
                member.on_disk_measured(has_room=True)
            cluster.cut_off_only(set())
            cluster.advance(6000, step_ms=50)
        for client in clients:
            client.receive()
        if step % STEPS_PER_CHECK == 0:
            truth = {read: judge.ask(read) for read in READS}
            wrong += [
                (read, got, truth[read]) for each in clients for read, got in each.cache.items() if got != truth[read]
            ]
    cluster.close()
    return wrong + [each for client in clients for each in client.hidden_writes]


@pytest.mark.parametrize("lags", [False, True])
@pytest.mark.parametrize("seed", range(SEEDS))
def test_no_cache_stays_stale(seed: int, lags: bool) -> None:
    assert stale_values(seed, lags=lags) == []


def test_the_checker_finds_hidden_writes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Replica, "has_early_replies", False)
    assert any(stale_values(seed, lags=True) for seed in range(SEEDS))


def test_the_checker_finds_invalidations_that_overtake_answers(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Tracking, "tell", Tracking._send)
    assert any(stale_values(seed) for seed in range(SEEDS))


def test_the_checker_finds_reads_that_are_tracked_too_late(monkeypatch: pytest.MonkeyPatch) -> None:
    """Here the member notes the keys of a read only when the answer arrives."""
    sent: dict[Tracking, list[Any]] = {}
    on_command, on_answered = Tracking.on_command, Tracking.on_answered

    def note_later(self: Tracking, *args: Any) -> None:
        sent.setdefault(self, []).append(args)

    def note_now(self: Tracking) -> None:
        for args in sent.pop(self, []):
            on_command(self, *args)
        on_answered(self)

    monkeypatch.setattr(Tracking, "on_command", note_later)
    monkeypatch.setattr(Tracking, "on_answered", note_now)
    assert any(stale_values(seed) for seed in range(SEEDS))


def test_the_checker_finds_commands_that_only_could_block(monkeypatch: pytest.MonkeyPatch) -> None:
    """Here no message waits for the reply to a command with the flag "blocking"."""
    on_command = Tracking.on_command

    def by_flag(self: Tracking, spec: Any, *args: Any) -> None:
        on_command(self, spec, *args)
        self.is_busy = self.is_busy and not (spec is not None and "blocking" in spec.flags)

    monkeypatch.setattr(Tracking, "on_command", by_flag)
    assert any(stale_values(seed) for seed in range(SEEDS))


def test_the_checker_finds_blocked_reads_whose_keys_have_left_the_table(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Tracking, "on_blocked", lambda self, *_: self.on_answered())
    assert any(stale_values(seed) for seed in range(SEEDS))


def test_the_checker_finds_untracked_reads(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Tracking, "on_untracked", lambda *_: None)
    assert any(stale_values(seed) for seed in range(SEEDS))


if __name__ == "__main__":
    how_many, first = map(int, sys.argv[1:])
    for number in range(first, first + how_many):
        if wrong := stale_values(number) or stale_values(number, lags=True):
            sys.exit(f"seed {number}: (read, cached, right) {wrong}")
