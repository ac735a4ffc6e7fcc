"""A leader takes a cluster client's whole transaction on the fast path. It stays atomic during moves and failovers."""

from collections import Counter
from random import Random

import pytest

from raftkv.commands.replies import NULL_ARRAY, OK, Error
from raftkv.frontend import fast_path
from raftkv.frontend.transaction import QUEUED
from tests.support.cluster_nodes import call, call_all, two_shards, words_of
from tests.support.cycles import no_lasting_cycles

pytestmark = pytest.mark.slow

TAGS = ["{b}", "{c}", "{d}", "{a}"]
"""One in each quarter of the slots."""

INCREMENT = "EVAL 'return redis.call(\"INCR\", KEYS[1])' 1"


@pytest.fixture
def batched(monkeypatch):
    """The names of the internal commands that took the fast path."""
    names, add_request = [], fast_path.TransactionBatch.add_request

    def noted(batch, client, request, sent_count):
        names.append(request.argv[0])
        add_request(batch, client, request, sent_count)

    monkeypatch.setattr(fast_path.TransactionBatch, "add_request", noted)
    return names


@pytest.mark.parametrize("login", ["PING", "AUTH app secret"])
def test_only_the_leader_that_has_all_keys_takes_the_fast_path(make_cluster, batched, login):
    cluster = two_shards(make_cluster)
    assert call(cluster.connect(), "ACL SETUSER app on >secret ~? +@all") == OK
    owner, follower = cluster.connect(at=1), cluster.connect(at=2)
    for client in (owner, follower):
        call(client, login)
    assert call(owner, f"{INCREMENT} c") == 1  # an unknown script counts as long
    assert call(owner, "WATCH b") == OK
    assert call_all(owner, "MULTI", "INCR b", f"{INCREMENT} c", "EXEC") == [OK, QUEUED, QUEUED, [1, 2]]
    assert len(batched) == 2

    _, _, moved, aborted = call_all(owner, "MULTI", "INCR b", "INCR a", "EXEC")
    assert (moved, aborted.text.split()[0]) == (Error("MOVED 15495 127.0.0.1:7003"), "EXECABORT")
    assert call(owner, "WATCH a") == moved
    assert call_all(follower, "MULTI", "INCR b", "EXEC")[1] == Error("MOVED 3300 127.0.0.1:7001")
    assert (len(batched), call(owner, "GET b")) == (2, b"1")


class ClusterClient:
    """Increments two keys together, and follows -MOVED."""

    def __init__(self, cluster, chance, tag, outcomes):
        self.cluster, self.chance, self.tag, self.outcomes = cluster, chance, tag, outcomes
        self.client, self.replies, self.expected = cluster.connect(at=1), [], 0

    def step(self, may_send=True):
        while self.expected and not self.client.is_silent:
            self.replies.append(self.client.receive())
            self.expected -= 1
        if self.replies and not self.expected:
            self.judge(self.replies)
            self.replies = []
        if may_send and not self.expected:
            second = self.chance.choice(["INCR", INCREMENT])
            lines = ["MULTI", f"INCR {self.tag}1", f"{second} {self.tag}2", "EXEC"]
            lines = self.chance.choice([lines] * 5 + [[f"WATCH {self.tag}1"]])
            self.client.post(*map(words_of, lines))
            self.expected = len(lines)

    def judge(self, replies):
        last = replies[-1]
        if isinstance(last, list):
            assert last[0] == last[1]
            self.outcomes[self.tag, "done"] += 1
        elif last not in (OK, NULL_ARRAY, None):
            code = last.text.split()[0]
            assert code in ("MOVED", "EXECABORT", "UNKNOWN", "TRYAGAIN", "CLUSTERDOWN"), replies
            self.outcomes[self.tag, code] += 1
        for error in (each for each in replies if isinstance(each, Error) and each.text.startswith("MOVED")):
            self.outcomes["redirected"] += 1
            self.client = self.cluster.connect(at=int(error.text[-4:]) - 7000)
            break


@pytest.mark.long
@pytest.mark.parametrize("seed", range(6))
def test_transactions_are_atomic_during_moves_and_failovers(make_cluster, batched, seed):
    chance, outcomes = Random(seed), Counter()
    cluster = make_cluster(voters=3, client_routing="redirect")
    cluster.add_group(2, [4, 5, 6])
    for member in cluster.replicas:
        cluster.open(member)
    cluster.frontend.links.client_addresses |= {member: f"127.0.0.1:{7000 + member}" for member in cluster.replicas}
    clients = [ClusterClient(cluster, chance, tag, outcomes) for tag in TAGS * 2]

    def run(steps, may_send=True):
        for _ in range(steps):
            for client in clients:
                client.step(may_send)
            cluster.step_randomly(chance, ms=20)

    def leader_of(*members):
        return next((member for member in members if cluster.replicas[member].leads), members[0])

    with no_lasting_cycles(cluster):
        for target in (2, 2, 1):
            first = 4096 * chance.randrange(3)
            cluster.connect(at=leader_of(1, 2, 3)).post(
                words_of(f"RAFT.GROUP MOVE 0 {target} SLOTS {first} {first + 8191}")
            )
            run(chance.randrange(5, 60))
            cluster.cut_off_only({leader_of(*chance.choice([(1, 2, 3), (4, 5, 6)]))})
            run(100)
            cluster.cut_off_only(set())
            run(60)
        cluster.advance(15_000)
        run(2, may_send=False)

    for tag in TAGS:
        reader = cluster.connect(at=1)
        while isinstance(counts := call(reader, f"MGET {tag}1 {tag}2"), Error):
            assert counts.text.startswith("MOVED")
            reader = cluster.connect(at=int(counts.text[-4:]) - 7000)
        assert counts[0] == counts[1]
        assert 0 < outcomes[tag, "done"] <= int(counts[0]) <= outcomes[tag, "done"] + outcomes[tag, "UNKNOWN"]
    assert outcomes["redirected"]
    assert len(batched) > sum(outcomes[tag, "done"] for tag in TAGS) / 2
