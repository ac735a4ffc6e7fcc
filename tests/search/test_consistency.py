"""FT.SEARCH at any member equals a scan of all keys, during writes, faults and continuous resharding.

Members 1 to 3 are shard 1, and 4 to 6 shard 2. Views and queries are interrupted after each step.
"""

import json
import struct
from random import Random

import pytest

import raftkv.extensions.search.engine.view  # noqa: F401 (simulated time would outrun the import thread)
from raftkv.commands.failures import NO_LEADER
from raftkv.commands.replies import OK
from raftkv.machine.internal_commands import evict_command
from raftkv.redis.engine.database import Database
from tests.support.moving import Moving
from tests.support.views import use_shortest_slices

KEYS = [f"{prefix}{number}" for prefix in ("a:", "a:b:", "c:", "unindexed:") for number in range(5)]
FIELDS = {"n": "NUMERIC", "tag": "TAG", "text": "TEXT", "v": "VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2"}
SCHEMA = " ".join(f"$.{name} AS {name} {kind}" for name, kind in FIELDS.items())
CREATE = (
    f"FT.CREATE hashes PREFIX 2 a: c: SCHEMA {SCHEMA.replace('$.', '')}",
    f"FT.CREATE documents ON JSON PREFIX 2 a: c: SCHEMA {SCHEMA}",
)
VECTOR = "aaa?"
"""A FLOAT32 whose bytes are printable."""

QUERIES = {
    "*": lambda _fields: True,
    "@tag:{red}": lambda fields: fields.get("tag") == "red",
    "-@tag:{red}": lambda fields: fields.get("tag") != "red",
    "@text:sun": lambda fields: fields["text"] == "sun",
    "@n:[3 7]": lambda fields: 3 <= int(fields["n"]) <= 7,
    "@tag:{red}=>[KNN 99 @v $v]": lambda fields: fields.get("tag") == "red",
}


class History:
    def __init__(self, make_cluster, seed):
        self.cluster = make_cluster(voters=3)
        self.cluster.add_group(2, [4, 5, 6])
        self.cluster.does_jobs = True
        self.chance, self.moving = Random(seed), Moving(self.cluster, seed, ("a:", "a:b:", "c:"))
        self.moving.expected_refusals = [NO_LEADER.in_group(1), NO_LEADER.in_group(2)]  # during a failover
        self.hits = 0
        self._clients = {}
        self.fill()

    def client(self, role="writer", at=None):
        name = role, at or self.chance.randint(1, 6)
        if name not in self._clients or self._clients[name].connection.closed:
            self._clients[name] = self.cluster.connect(at=name[1])
        return self._clients[name]

    def send(self, *lines):
        return self.moving.pipeline(self.client(), *lines)

    def until(self, condition):
        for _ in range(5000):
            if condition():
                return
            self.moving.step()
        raise TimeoutError

    def document(self, key):
        n, tag, text = map(self.chance.choice, (range(10), ["red", "blue"], ["sun", "rain"]))
        if self.chance.random() < 0.6:
            return f"HSET {key} n {n} tag {tag} text {text} v {VECTOR}"
        fields = {"n": n, "tag": tag, "text": text, "v": struct.unpack("<f", VECTOR.encode())}
        return f"JSON.SET {key} $ {json.dumps(fields, separators=(',', ':'))}"

    def fill(self):
        assert self.send(*map(self.document, KEYS), *CREATE)[-2:] == [OK, OK]

    # ---- events

    def write(self):
        first, second = self.chance.sample(KEYS, 2)
        choices = [
            [self.document(first), self.document(second)],
            ["MULTI", f"DEL {first} {second}", self.document(first), self.document(second), "EXEC"],
            [f"RENAME {first} {second}"],
            [f"COPY {first} {second} REPLACE"],
            [f"MSET {first} x {second} x"],
            [f"HDEL {first} tag", f"JSON.NUMINCRBY {second} $.n 3"],
        ]
        self.send(*self.chance.choice(choices))

    def expire(self):
        first, second = self.chance.sample(KEYS, 2)
        self.send(f"PEXPIRE {first} 5", f"HPEXPIRE {second} 5 FIELDS 1 tag")
        self.until(lambda: self.send(f"EXISTS {first}") == [0] and self.send(f"HEXISTS {second} tag") != [1])

    def evict(self):
        """Propose the entry of an eviction, without filling the memory of this process."""
        leader = self.cluster.replicas[self.member(leads=True)]
        keyspace = leader.machine.keyspace
        self.until(lambda: leader.replica_context.may_propose and not keyspace.locks)
        victims = sorted(keyspace.databases[0].values)[:2]
        command = evict_command({0: victims}, only_expiring=False)
        index = leader._proposer.propose_system([command])
        self.until(lambda: leader.applied >= index)

    def flush(self):
        assert self.send(self.chance.choice(["FLUSHDB", "FLUSHALL"]), "FT._LIST") == [OK, []]
        self.fill()

    def recreate(self):
        dropping = self.chance.choice(["FT.DROPINDEX hashes", "FT.DROPINDEX hashes DD"])
        assert self.send(dropping, *map(self.document, KEYS[::2]), CREATE[0])[-1] == OK

    def member(self, leads):
        """Member 3 is no victim, because it has the client that moves the slots."""
        replicas = self.cluster.replicas
        self.until(lambda: sum(each.leads for each in replicas.values()) == 2)
        return self.chance.choice([at for at, each in replicas.items() if each.leads == leads and at != 3])

    def restart(self):
        self.cluster.restart(self.member(leads=False))

    def fail_over(self):
        self.cluster.restart(self.member(leads=True))

    def send_snapshot(self):
        """A follower that has views falls behind the leader's log."""
        cluster, behind = self.cluster, self.member(leads=False)
        follower = cluster.replicas[behind]
        self.until(lambda: follower.leader_id is not None)
        leader, before = cluster.replicas[follower.leader_id], follower.machine.keyspace
        cluster.kill(behind)
        client = self.client(at=leader.node.id)
        self.moving.pipeline(client, *map(self.document, KEYS))
        self.until(lambda: leader.applied > follower.node.log.last_index)
        self.moving.pipeline(client, "SAVE")
        leader.node.compact(leader.snapshots.newest.meta.index)
        cluster.cut_off_only(set())
        self.until(lambda: follower.machine.keyspace is not before)
        self.check(at=behind)

    # ---- the check

    def scan(self, index):
        keys = [key for key in KEYS if not key.startswith("unindexed:")]
        read = "HGETALL" if index == "hashes" else "JSON.GET"
        for key, reply in zip(keys, self.send(*(f"{read} {key}" for key in keys)), strict=True):
            if isinstance(reply, bytes):
                yield key, json.loads(reply)
            elif isinstance(reply, list) and reply:
                words = [each.decode() for each in reply]
                yield key, dict(zip(words[::2], words[1::2], strict=True))

    def check(self, at=None, meanwhile=None):
        """One key is written during the search, so it may or may not match."""
        index, query, racing = map(self.chance.choice, (["hashes", "documents"], list(QUERIES), KEYS))
        searcher, writer = self.client("searcher", at), self.client(at=at)
        options = f"RETURN 1 n LIMIT 0 99 PARAMS 2 v {VECTOR} DIALECT 2".split()
        searcher.post([word.encode() for word in ("FT.SEARCH", index, query, *options)])
        self.moving.pipeline(writer, self.document(racing))
        if meanwhile is not None:
            meanwhile()
        reply = self.moving._reply(searcher)
        assert isinstance(reply, list), f"the search differs: {reply}"
        found = {key.decode(): fields for key, fields in zip(reply[1::2], reply[2::2], strict=True)}
        expected = {key: [b"n", b"%d" % int(each["n"])] for key, each in self.scan(index) if QUERIES[query](each)}
        assert reply[0] == len(reply) // 2 == len(found), "the search differs"
        assert found | {racing: 0} == expected | {racing: 0}, "the search differs"
        self.hits += len(found)

    def run(self, rounds):
        faults = [self.restart, self.send_snapshot, lambda: self.check(at=3, meanwhile=self.fail_over)]
        events = ([self.write] * 8 + [self.expire, self.evict, self.flush, self.recreate, *faults]) * rounds
        self.chance.shuffle(events)
        for event in events:
            event()
            self.check()
        assert self.hits > len(events)
        assert self.moving.moves > rounds


@pytest.fixture(autouse=True)
def _shortest_slices(monkeypatch):
    use_shortest_slices(monkeypatch)


@pytest.mark.long
def test_searches_equal_a_scan(make_cluster):
    History(make_cluster, 0).run(1)


@pytest.mark.long
@pytest.mark.deep
@pytest.mark.parametrize("seed", range(1, 9))
def test_searches_equal_a_scan_in_longer_histories(make_cluster, seed):
    History(make_cluster, seed).run(3)


def unobserved(method):
    """Return a method of `Database` whose changes the views miss."""

    def mutant(db, *arguments):
        observers = db.on_change, db.on_handover
        db.observe(None)
        result = method(db, *arguments)
        db.observe(*observers)
        return result

    return mutant


def one_way_handover(reports_leaving, handover=Database.handover):
    return lambda db, keys: handover(db, [key for key in keys if (key in db.values) == reports_leaving])


@pytest.mark.long
@pytest.mark.deep
@pytest.mark.parametrize("method", ["give_up", "take_over", "remove", "clear", "sweep"])
def test_a_change_that_views_miss_is_found(make_cluster, monkeypatch, method):
    if method in ("give_up", "take_over"):
        monkeypatch.setattr(Database, "handover", one_way_handover(reports_leaving=method == "take_over"))
    else:
        monkeypatch.setattr(Database, method, unobserved(getattr(Database, method)))

    def run_all():
        for seed in range(1, 9):
            History(make_cluster, seed).run(3)

    with pytest.raises(AssertionError, match="the search differs"):
        run_all()
