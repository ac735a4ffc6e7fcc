"""Continuous resharding of a `Cluster` whose group 1 has the members 1 to 3."""

from itertools import cycle
from random import Random

from msgspec.structs import replace

from raftkv.commands.replies import OK
from raftkv.replica.settings import MoveLimits
from tests.support.cluster import Client, Cluster

SPREAD = "RAFT.GROUP MOVE 0 2 SLOTS 8192 16383"


def random_moves(chance: Random, prefixes):
    yield SPREAD
    while True:
        first, last = sorted(chance.sample(range(16384), 2))
        prefix = f"PREFIX {chance.choice(prefixes)}" if chance.random() < 0.7 else ""
        slots = f"SLOTS {first} {last}" if chance.random() < 0.6 else ""
        yield f"RAFT.GROUP MOVE 0 {chance.randint(1, 2)} {prefix} {slots}"


def use_small_portions(cluster: Cluster) -> None:
    for replica in cluster.replicas.values():
        replica.follow_settings(replace(replica.replica_context.settings, moves=MoveLimits(portion_keys=8)))


class Moving:
    """Moves the slots of database 0 to and fro in small portions, one step of all members at a time.
    With `prefixes`, the placements are random."""

    def __init__(self, cluster: Cluster, seed: int, prefixes=()) -> None:
        self.cluster, self.chance, self.moves = cluster, Random(seed), 0
        self.expected_refusals = []
        use_small_portions(cluster)
        lines = [SPREAD, "RAFT.GROUP MOVE 0 2", "RAFT.GROUP MOVE 0 1 SLOTS 0 9999", "RAFT.GROUP MOVE 0 1"]
        self._lines = random_moves(self.chance, prefixes) if prefixes else cycle(lines)
        self._operator = cluster.connect(at=3)
        self._operator.post(next(self._lines).encode().split())

    def step(self) -> None:
        self.cluster.step_randomly(self.chance)
        if not self._operator.is_silent:
            reply = self._operator.receive()
            assert reply == OK or reply in self.expected_refusals, reply
            self._operator.post(next(self._lines).encode().split())
            self.moves += reply == OK

    def pipeline(self, client: Client, *lines: str) -> list:
        return self.call_all(client, [line.encode().split() for line in lines])

    def call_all(self, client: Client, commands: list[list[bytes]]) -> list:
        client.post(*commands)
        return [self._reply(client) for _ in commands]

    def _reply(self, client: Client):
        for _ in range(20_000):
            if not client.is_silent:
                return client.receive()
            self.step()
        raise AssertionError("no reply")
