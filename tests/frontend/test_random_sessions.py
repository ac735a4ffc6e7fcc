"""Random clients send RESP to all members during crashes, partitions and moves. After they have left, nothing remains.

The seed chooses one shard or two, and whether there are faults and moves. For more seeds:

    python -m tests.frontend.test_random_sessions COUNT FIRST_SEED
"""

import shlex
import sys
from collections import Counter
from contextlib import closing
from random import Random

import pytest

import raftkv.extensions.search.engine.view  # noqa: F401 (simulated time would outrun the import thread)
from raftkv.commands.failures import recognize
from raftkv.commands.replies import OK, Error
from raftkv.frontend.parts.blocking.clients import BlockedClients
from raftkv.frontend.parts.ended_watches import EndedWatches
from raftkv.redis.engine.database import Database
from raftkv.redis.engine.watches import WATCH_MS
from raftkv.redis.extensions.client_handle import ClientHandle
from raftkv.sharding.groups import Groups
from raftkv.sharding.transactions.branches import Branches
from tests.simulation.text_mutants import put_back
from tests.support import internal_errors
from tests.support.cluster import Cluster
from tests.support.cycles import no_lasting_cycles
from tests.support.leftovers import leftovers
from tests.support.limits import use_tables_above
from tests.support.moving import random_moves, use_small_portions
from tests.support.sessions import PREFIXES, Sessions

pytestmark = pytest.mark.long

SEEDS = range(8)
CLIENTS = 8
STEPS = 300
STEP_MS = 10
SETTINGS = {"log_slow_us_min": "0", "raft_request_timeout_ms": "1000", "raft_no_leader_wait_ms": "800"}
"""Every command enters the slow log, and a fault can outlast the timeouts."""


def is_failure(reply):
    """Whether a fault explains this reply."""
    if not isinstance(reply, Error):
        return False
    return recognize(reply.text.removeprefix("EXECABORT Transaction discarded because of: ")) is not None


class Connection:
    """Runs one session, and closes at its end or its first failure. outcome: None while it is open."""

    def __init__(self, client, name, session):
        self.name, self.outcome = name, None
        self._client, self._session = client, session
        self._resume(None)

    def _resume(self, replies):
        try:
            self._lines, self._replies = self._session.send(replies), []
        except StopIteration:
            self.close(self.name)
        except Exception as error:
            error.add_note(f"{self._lines} got {replies}")
            raise
        else:
            self._client.post(*([word.encode() for word in shlex.split(line)] for line in self._lines))

    def poll(self):
        if self._client.connection.closed:
            return self.close("disconnected")
        while not self._client.is_silent:
            self._replies.append(self._client.receive())
        assert len(self._replies) <= len(self._lines), f"{self._lines} got {self._replies}"
        if any(map(is_failure, self._replies)):
            return self.close("failed")
        if len(self._replies) == len(self._lines):
            self._resume(self._replies)
        return None

    def close(self, outcome):
        self.outcome = outcome
        self._client.close()


class Run:
    def __init__(self, cluster, seed):
        self.cluster, self.chance = cluster, Random(seed)
        self.has_faults = seed % 8 < 6
        self.sessions = Sessions(self.chance)
        self.connections = []
        self.counts = Counter()
        self._moves = random_moves(self.chance, PREFIXES)
        self._fault_ends_ms = {}
        cluster.does_jobs = True
        if seed % 4 != 2:
            cluster.add_group(2, [4, 5, 6])
            use_small_portions(cluster)
            cluster.clients.pop().close()  # it has added the group
        for member in cluster.replicas:
            cluster.open(member)

    def run(self):
        with no_lasting_cycles(self.cluster):
            self.serve_clients()
            self.check_end()

    def serve_clients(self):
        self.complete(self.sessions.set_up())
        if self.cluster.groups:
            self.complete(self.move())
        for _ in range(STEPS):
            if self.has_faults:
                self.change_faults()
            self.change_clients()
            self.step()
        for connection in self.connections:
            connection.close("abandoned")
        self.connections = []
        self.cluster.cut_off_only(set())

    def step(self):
        self.cluster.step_randomly(self.chance, STEP_MS)
        for connection in self.connections:
            if connection.outcome is None:
                connection.poll()
        self.counts.update(each.outcome for each in self.connections if each.outcome)
        self.connections = [each for each in self.connections if each.outcome is None]

    # ---- clients

    def start(self, name, session):
        client = self.cluster.connect(at=self.chance.choice(list(self.cluster.replicas)))
        self.connections.append(Connection(client, name, session))

    def complete(self, session):
        connection = Connection(self.cluster.connect(at=1), "complete", session)
        for _ in range(STEPS):
            self.cluster.advance(STEP_MS)
            connection.poll()
            if connection.outcome is not None:
                break
        assert connection.outcome == "complete", f"the healthy cluster is unavailable: {connection._replies}"

    def change_clients(self):
        clients = [each for each in self.connections if each.name != "move"]
        is_moving = len(clients) < len(self.connections)
        if clients and self.chance.random() < 0.12:
            self.chance.choice(clients).close("abandoned")
        if len(clients) < CLIENTS:
            kind = self.chance.choice(self.sessions.kinds)
            self.start(kind.__name__, self.sessions.as_random_user(kind))
        if self.cluster.groups and self.has_faults and not is_moving and self.chance.random() < 0.1:
            self.start("move", self.move())

    def move(self):
        [reply] = yield [next(self._moves)]
        assert reply == OK, reply

    # ---- faults

    def change_faults(self):
        cluster = self.cluster
        cluster.cut_off_only({each for each in cluster.cut_off if self._fault_ends_ms[each] > cluster.now_ms})
        if self.chance.random() < 0.015:
            leaders = [member for member, replica in cluster.replicas.items() if replica.leads]
            member = self.chance.choice([*cluster.replicas, *leaders])
            fault = self.chance.choice([self.crash, self.partition, self.break_links, self.take_snapshot])
            self._fault_ends_ms[member] = cluster.now_ms + self.chance.choice([20, 300, 1500])
            self.counts[fault.__name__] += 1
            fault(member)

    def crash(self, member):
        self.cluster.kill(member)
        self.cluster.seed = self.chance.getrandbits(32)
        self.cluster.restart(member)
        self.cluster.open(member)
        self.break_links(member)

    def partition(self, member):
        self.cluster.cut_off.add(member)

    def break_links(self, member):
        self.cluster.kill(member)
        for peer in self.cluster.replicas.keys() - {member}:
            self.cluster.replicas[member].on_link_down(peer)

    def take_snapshot(self, member):
        replica = self.cluster.replicas[member]
        replica.snapshots.request(replica.applied)

    # ---- the end

    def check_end(self):
        """Only cursors, and watches whose release a fault or move has lost, may wait for their long timeouts."""
        cluster = self.cluster
        cluster.advance(6000, 100)
        self.check_leftovers(allowed={"cursor", "watch"} if self.has_faults else {"cursor"})
        cluster.advance(2 * WATCH_MS, 2 * WATCH_MS)
        cluster.advance(3000, 100)
        self.complete(self.sessions.finish())
        cluster.advance(300, 100)
        self.check_leftovers(allowed=set())
        states = {(each.groups.number, each.system_machine.digest()) for each in cluster.replicas.values()}
        assert len(states) == len(dict(states)), "members have diverged"

    def check_leftovers(self, allowed):
        errors = internal_errors.take()
        assert not errors, f"contained exception: {errors[0]}"
        found = leftovers(self.cluster)
        assert found.keys() <= allowed, f"left over: {sorted(found.keys() - allowed)} of {found}"


def run_seeds(seeds):
    """Return how often each session has ended in which way, and each fault has occurred."""
    counts = Counter()
    for seed in seeds:
        with closing(Cluster(voters=3, **SETTINGS)) as cluster:
            run = Run(cluster, seed)
            try:
                run.run()
            except Exception as error:
                error.add_note(f"Repeat it: python -m tests.frontend.test_random_sessions 1 {seed}")
                raise
        counts += run.counts
    return counts


def test_nothing_remains():
    sessions = {kind.__name__ for kind in Sessions(Random()).kinds}
    assert run_seeds(SEEDS).keys() >= sessions | {"move", "crash", "partition", "failed", "disconnected", "abandoned"}


@pytest.mark.deep
def test_nothing_remains_on_the_fast_path(monkeypatch):
    """A slow log for every command turns the fast path off."""
    monkeypatch.delitem(SETTINGS, "log_slow_us_min")
    run_seeds(SEEDS)


@pytest.mark.deep
def test_nothing_remains_with_hash_tables(monkeypatch):
    use_tables_above(monkeypatch, 0)
    run_seeds(SEEDS)


def test_a_seed_repeats_its_run():
    assert run_seeds([1]) == run_seeds([1])


def test_a_contained_exception_is_found(monkeypatch):
    """A slow speculative read is mistaken for a command from another shard."""
    put_back(monkeypatch, Groups.pass_on_slow, "self.routing is None or ", "")
    with pytest.raises(AssertionError, match=r"(?s)contained exception.*_slow_commands"):
        run_seeds(SEEDS)


def test_a_reference_cycle_is_found(monkeypatch):
    put_back(monkeypatch, Branches._add_on_copies, "self.has_copies = True", "self.has_copies, self.me = True, self")
    with pytest.raises(AssertionError, match=r"reference cycle.*Branches"):
        run_seeds(SEEDS)


@pytest.mark.deep
@pytest.mark.parametrize(
    ("owner", "method", "result", "finding"),
    [
        (BlockedClients, "on_closed", None, "left over.*waiter"),
        (EndedWatches, "on_closed", None, r"left over: \['watch"),
        (ClientHandle, "expire_local", None, r"left over: \['cursor"),
        (Database, "is_unchanged", True, "not atomic"),
    ],
)
def test_a_method_that_does_nothing_is_found(monkeypatch, owner, method, result, finding):
    monkeypatch.setattr(owner, method, lambda *_, **__: result)
    with pytest.raises(AssertionError, match=finding):
        run_seeds(range(24))


if __name__ == "__main__":
    how_many, first = map(int, sys.argv[1:])
    internal_errors.watch_this_process()
    print(dict(run_seeds(range(first, first + how_many))))
