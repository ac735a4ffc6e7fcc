"""No client cache stays stale for ever: a random test of CLIENT TRACKING.

Clients with a real cache are connected to one member, which may be leader, follower or cut off for a while. Messages
between the members are slow, and each link has its own speed. So the leader sends answers from states that this member
has not reached yet, or has already passed. In the end all messages arrive. Then every cached value must be equal to the
value in the cluster.

`python -m tests.clients.test_caches 1000` tries more seeds.
"""

from __future__ import annotations

import sys
from collections import deque
from collections.abc import Sequence
from io import BytesIO
from random import Random
from typing import Any

import pytest

from raftkv.clients.parts.tracking import Tracking
from raftkv.commands.command import Kind
from raftkv.commands.replies import Push
from raftkv.machine.interface import IN_DATABASE_0
from raftkv.wire.peer import PeerMessage
from tests.support.cluster import Client, Cluster
from tests.support.redis_server import read_reply

KEYS = [b"a", b"b", b"c"]
STEPS = 400
SEEDS = 12


class SlowCluster(Cluster):
    """Messages wait in their link until `deliver_some` takes them out."""

    random = Random(0)

    def deliver(self, sender: int, sends: Sequence[tuple[int, PeerMessage]]) -> None:
        if not hasattr(self, "links"):
            self.links: dict[tuple[int, int], deque[PeerMessage]] = {}
        for peer, message in sends:
            if not self.cut_off & {sender, peer}:
                self.links.setdefault((sender, peer), deque()).append(message)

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
        while hasattr(self, "links") and self.deliver_some(100):
            super().run()


class CachingClient:
    """Caches the values that it reads, as redis-py does. It answers from its cache, and drops a key when the server
    says so."""

    def __init__(self, client: Client, options: bytes) -> None:
        client._socket.setblocking(False)
        self._client = client
        self._asked: deque[list[bytes]] = deque()
        self._drops_own_changes = b"NOLOOP" in options
        self.cache: dict[bytes, Any] = {}
        self.send([b"CLIENT", b"TRACKING", b"ON", *options.split()])

    def send(self, *commands: list[bytes]) -> None:
        self._client.post(*commands)
        self._asked += commands

    def read(self, random: Random) -> None:
        """Read a key that is not in the cache, in one of several ways."""
        missing = [key for key in KEYS if key not in self.cache]
        if not missing or self._asked:
            return
        key = random.choice(missing)
        way = random.randrange(4)
        if way == 0:  # the leader answers this read, because the pipeline also has a write
            self.send([b"GET", key], [b"INCR", random.choice(KEYS)])
        elif way == 1:
            self.send([b"MULTI"], [b"GET", key], [b"EXEC"])
        elif way == 2:
            self.send([b"DIRTYGET", key])
        else:
            self.send([b"GET", key])

    def receive(self) -> None:
        try:
            data = self._client._socket.recv(1 << 20)
        except BlockingIOError:
            return
        stream = BytesIO(data)
        while stream.tell() < len(data):
            reply = read_reply(stream)
            if isinstance(reply, Push):
                self._on_push(reply)
                continue
            asked = self._asked.popleft()
            if asked[0] in (b"GET", b"DIRTYGET") and (reply is None or isinstance(reply, bytes)):
                self.cache[asked[1]] = reply
            elif asked[0] == b"INCR" and self._drops_own_changes:
                self.cache.pop(asked[1], None)
            elif asked[0] == b"MULTI":
                self._transaction = self._asked[0][1]
            elif asked[0] == b"EXEC" and isinstance(reply, list):
                self.cache[self._transaction] = reply[0]

    def _on_push(self, message: Push) -> None:
        assert isinstance(message.items, list)
        keys: Any = message.items[1]
        if keys is None:
            self.cache.clear()
        else:
            for key in keys:
                self.cache.pop(key, None)


class Nobody:
    """The responder of a write whose client does not care."""

    resp3 = remote = readonly = False

    def __getattr__(self, name: str) -> Any:
        return lambda *args: None


def stale_values(seed: int) -> list[tuple[bytes, Any, Any]]:
    """Let clients read and others write for a while. Return the wrong values of their caches: (key, cached value, true
    value)."""
    random = Random(seed)
    cluster = SlowCluster(voters=3, at=random.randrange(1, 4), newest=True)
    cluster.random = random
    modes = [b"", b"", b"NOLOOP", b"BCAST", b"OPTOUT"]
    clients = [CachingClient(cluster.connect(resp3=True), random.choice(modes)) for _ in range(3)]
    cluster.run()
    for step in range(STEPS):
        chance = random.random()
        if chance < 0.25:
            random.choice(clients).read(random)
        elif chance < 0.35:
            replica = random.choice(list(cluster.replicas.values()))
            replica.submit(Kind.WRITE, [[b"SET", random.choice(KEYS), b"%d" % step]], IN_DATABASE_0, 50, Nobody())
        elif chance < 0.75:
            cluster.deliver_some(random.randrange(1, 4))
        elif chance < 0.76:
            cluster.replicas[random.randrange(1, 4)].node.campaign()
        elif chance < 0.77:
            cluster.cut_off = {random.randrange(1, 4)} if random.random() < 0.5 else set()
        elif chance < 0.80:
            cluster.now_ms += 10
            for replica in cluster.replicas.values():
                replica.on_tick(cluster.now_ms)
        cluster.step()
        cluster.event_loop.send_all()
        for client in clients:
            client.receive()
    cluster.cut_off = set()
    cluster.advance(8000, step_ms=50)
    for client in clients:
        client.receive()
    found = cluster.connect().call(b"MGET", *KEYS)
    cluster.close()
    truth = dict(zip(KEYS, found, strict=True))
    return [(key, value, truth[key]) for each in clients for key, value in each.cache.items() if value != truth[key]]


@pytest.mark.parametrize("seed", range(SEEDS))
def test_no_cache_stays_stale(seed: int) -> None:
    assert stale_values(seed) == []


def test_the_checker_finds_invalidations_that_overtake_answers(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Tracking, "tell", Tracking._send)
    assert any(stale_values(seed) for seed in range(5))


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
    assert any(stale_values(seed) for seed in range(1, 4))


if __name__ == "__main__":
    for number in range(int(sys.argv[1])):
        if wrong := stale_values(number):
            print(f"seed {number}: (key, cached, right) {wrong}")
