"""Members that rewind from different snapshots stay equal, and count the same work in each entry.

The commands are those of the tables of cases, and those that meet a limit. Clients of all members send them alone, in
transactions, in sessions and through scripts that store their replies, mixed with commands that are undone. Meanwhile,
members take snapshots and restart, and slots move or an upgrade is finalized.
"""

from random import Random

import pytest

from raftkv.commands.command import Kind
from raftkv.commands.replies import OK
from raftkv.redis.engine.versions import UNDO_SINCE
from raftkv.redis.registry import BUILT_IN
from raftkv.replica.snapshots.manager import Snapshots
from raftkv.replica.state import ReplicatedState
from tests.redis_machine.casework import words
from tests.support import limit_cases
from tests.support.cases import CASES
from tests.support.limits import use_tables_above
from tests.support.moving import Moving
from tests.support.tiers import deep
from tests.support.undos import OVERFLOW, state_of

STORING = "redis.call('RPUSH', KEYS[1], cmsgpack.pack(math.random(1e6), redis.pcall(unpack(ARGV))))"
READING = "return math.random(), redis.pcall(unpack(ARGV))"
SETTINGS = ["notify-keyspace-events AKEmn", 'notify-stream "changes *"', "maxmemory-policy allkeys-lru"]
AT_LIMITS = limit_cases.DATA + [argv for each in limit_cases.OF_TRANSACTIONS.values() for argv in each.commands[:2]]
WITH_INDEX = [
    words(line)
    for line in (
        "FT.CREATE index SCHEMA n NUMERIC",
        "HSET a n 1",
        "JSON.SET b $ [1,2]",
        "JSON.ARRAPPEND b $ 3",
        "JSON.GET b $",
        "FT.SEARCH index *",
        "DEL a b",
    )
]


def commands_of(case):
    lines = (words(line) for line, _ in case.steps if not line.startswith("@"))
    return [argv for argv in lines if argv[0].lower() in BUILT_IN.commands and not _is_large(argv)]


def _is_large(argv):
    """Whether it could fill a socket, or make a very long string."""
    length_max = 6 if argv[0].lower() in (b"setbit", b"setrange", b"bitfield") else 1000
    return any(len(arg) > length_max for arg in argv[1:])


class Clients:
    def __init__(self, cluster, chance):
        self._cluster, self._chance = cluster, chance
        self._clients = {}
        self._session, self._seq = b"%d" % cluster.connect().ask("RAFT.SESSION OPEN"), 0

    def post(self, argv, others):
        """Have `argv` executed in some way, perhaps after an undone command with some of the `others`."""
        member = self._chance.choice([*self._cluster.replicas])
        client = self._clients.get(member)
        if client is None or client.connection.closed or client.connection.waiting is not None:
            client = self._clients[member] = self._cluster.connect(at=member)
        undone = self._undone(others) if self._chance.random() < 0.15 else []
        client.post(*undone, *self._executed(argv))

    def _script(self, text, argv, name=b"EVAL"):
        """Its key is mostly on the shard of `argv`."""
        tag = b"".join(argv[1:2]) if self._chance.random() < 0.7 else b"elsewhere"
        return [name, text.encode(), b"1", b"{%b}replies" % tag, *argv]

    def _executed(self, argv):
        reading, spec = self._script(READING, argv, b"EVAL_RO"), BUILT_IN.commands.get(argv[0].lower())
        return self._chance.choice(
            [
                [argv],
                [self._once(argv) if spec and spec.kind is Kind.WRITE else argv],
                [self._script(STORING, argv)],
                [reading, argv],
                [[b"MULTI"], reading, argv, self._script(STORING, [b"TIME"]), [b"EXEC"]],
                [[b"WATCH", *argv[1:2], b"watched"], [b"MULTI"], argv, [b"EXEC"]],
                [argv, [b"PEXPIRE", *argv[1:2], b"%d" % self._chance.randrange(100)]],
            ]
        )

    def _undone(self, others):
        some = self._chance.choices(others, k=self._chance.randint(1, 3))
        stopped = self._script(f"{STORING} {OVERFLOW}", some[0])
        return self._chance.choice([[stopped], [self._once(stopped)], [[b"MULTI"], *some, stopped, [b"EXEC"]]])

    def _once(self, argv):
        self._seq += 1
        return [b"RAFT.ONCE", self._session, b"%d" % self._seq, *argv]

    def drop_replies(self):
        for client in self._clients.values():
            client.drop_replies()


@pytest.fixture
def outcomes(monkeypatch):
    """(index, seed) -> the work of that entry and its undone command. Each execution must find the same."""
    found, apply = {}, ReplicatedState.apply

    def checked(state, entry, batch, *arguments, **options):
        replies, context = apply(state, entry, batch, *arguments, **options)
        keyspace = state.machine.keyspace
        outcome = keyspace.entry_budget.units, keyspace.attempts, context.undone
        assert found.setdefault((entry.index, batch.seed), outcome) == outcome, batch.commands
        assert not context.exceptions
        return replies, context

    monkeypatch.setattr(ReplicatedState, "apply", checked)
    return found


@pytest.mark.long
@pytest.mark.parametrize("shards", [1, 2])
@pytest.mark.parametrize("seed", [0, deep(1), deep(2)])
def test_members_agree(make_cluster, monkeypatch, any_machine_version, outcomes, seed, shards):
    chance = Random(seed)
    limit_cases.lower_limits(monkeypatch)
    monkeypatch.setattr(Snapshots, "shorten_replay", lambda _self: None)
    if seed % 3 == 2:
        use_tables_above(monkeypatch, 2)
    is_upgrading = shards == 1 and seed % 2
    cluster = make_cluster(voters=3, version=UNDO_SINCE - 1 if is_upgrading else None, extension=limit_cases.BLOBS)
    cluster.does_jobs = True
    if shards > 1:
        cluster.add_group(2, [4, 5, 6])
    for setting in (f"script-steps-max {limit_cases.STEPS_MAX}", *chance.sample(SETTINGS, chance.randrange(4))):
        assert cluster.connect().call(*words(f"CONFIG SET {setting}")) == OK
    cluster.connect(at=2).ask("PSUBSCRIBE *")
    cluster.connect(at=3, resp3=True).ask("CLIENT TRACKING ON BCAST")
    clients = Clients(cluster, chance)
    step = Moving(cluster, seed).step if shards > 1 else lambda: cluster.step_randomly(chance)
    runs = [AT_LIMITS, WITH_INDEX * 3, *map(commands_of, chance.sample(CASES, 25))]
    for number, commands in enumerate(chance.sample(runs, len(runs))):
        if is_upgrading and number == 5:
            cluster.relink(1, 2)
            cluster.relink(1, 3)
        for argv in commands:
            clients.post(argv, commands)
            for _ in range(chance.randrange(4 * shards)):
                step()
            if chance.random() < 0.1:
                replica = chance.choice([*cluster.replicas.values()])
                replica.snapshots.request(replica.applied)
            clients.drop_replies()
        if chance.random() < 0.2:
            cluster.restart(chance.choice([5, 6] if shards > 1 else [2, 3]))
        cluster.advance(500)
        states = {(member > 3, state_of(replica)) for member, replica in cluster.replicas.items()}
        assert len(states) == shards
    assert sum(undone is not None for *_, undone in outcomes.values()) > 10
