"""WATCH loses no update during failovers, snapshots, expiry, eviction and moves. For more seeds:

python -m tests.frontend.test_random_watches COUNT FIRST_SEED
"""

import sys
from collections import Counter
from contextlib import closing
from itertools import count

import pytest

from raftkv.commands.replies import NULL_ARRAY
from raftkv.frontend.fast_path import FastPath
from raftkv.machine.internal_commands import evict_command
from raftkv.redis.engine.database import Database
from raftkv.redis.machine import RedisMachine
from raftkv.redis.provisional_watches import KeyspaceWatches
from tests.frontend.test_random_sessions import SETTINGS, Run
from tests.simulation.text_mutants import put_back
from tests.support import internal_errors
from tests.support.cluster import Cluster
from tests.support.sessions import PREFIXES, Sessions

pytestmark = pytest.mark.long

REGISTERS = [f"{prefix}register{number}" for prefix in PREFIXES for number in range(2)]


class WatchSessions(Sessions):
    def __init__(self, chance, counts):
        super().__init__(chance)
        self.kinds = [self.compare_and_set] * 8 + [self.overwrite, self.transfer_with_watch, self.abandon_watch]
        self._values = count()
        self._counts = counts

    def _set(self, key):
        return f"SET {key} {next(self._values)} {self._chance.choice(['', '', 'PX 100', 'PX 300'])}"

    def finish(self):
        yield from super().finish()
        yield [f"DEL {key}" for key in REGISTERS]

    def overwrite(self):
        yield [self._set(self._chance.choice(REGISTERS))]

    def compare_and_set(self):
        """Values are unique, so a transaction that finds another value than before has missed a change."""
        keys = self._chance.sample(REGISTERS, self._chance.choice([1, 1, 1, 2]))
        before = []
        for key in keys:
            _, value = yield [f"WATCH {key}", f"GET {key}"]
            before.append(value)
        for _ in range(self._chance.choice([0, 0, 3, 10])):
            yield ["PING"]
        *_, outcome = yield ["MULTI", *(f"GET {key}" for key in keys), self._set(keys[0]), "EXEC"]
        assert outcome == NULL_ARRAY or outcome[:-1] == before, "lost update"
        self._counts["aborted" if outcome == NULL_ARRAY else "committed"] += 1


class WatchRun(Run):
    def __init__(self, cluster, seed):
        super().__init__(cluster, seed)
        self.has_faults = True
        self.sessions = WatchSessions(self.chance, self.counts)

    def change_faults(self):
        super().change_faults()
        for leader in [each for each in self.cluster.replicas.values() if each.replica_context.may_propose]:
            if leader.machine.__raftkv_watches__.unlogged and self.chance.random() < 0.3:
                self.counts["failover"] += 1
                leader.node.transfer_leadership(self.chance.choice(sorted(leader.node.peers)))
            elif self.chance.random() < 0.03:
                self.evict(leader)

    def evict(self, leader):
        argv = evict_command({0: [self.chance.choice(REGISTERS).encode()]}, only_expiring=False)
        leader._proposer._append([argv], {}, [], system=False)

    def check_end(self):
        for replica in self.cluster.replicas.values():
            self.counts["evicted"] += replica.meter.evicted_keys
            self.counts["expired"] += replica.meter.expired_keys
        super().check_end()


def count_calls(patch, counts, owner, method, name_of):
    original = getattr(owner, method)

    def counted(*arguments):
        result = original(*arguments)
        counts[name_of(result)] += 1
        return result

    patch.setattr(owner, method, counted)


def run_seeds(seeds):
    counts = Counter()
    with pytest.MonkeyPatch.context() as patch:
        count_calls(patch, counts, KeyspaceWatches, "renewed_stamp", lambda stamp: "renewed" if stamp else "spoiled")
        count_calls(patch, counts, RedisMachine, "restore", lambda _: "restored")
        for seed in seeds:
            print(f"seed {seed}")
            with closing(Cluster(voters=3, snapshot_log_entries_max="20", **SETTINGS)) as cluster:
                run = WatchRun(cluster, seed)
                run.run()
            counts += run.counts
    return counts


def test_no_update_is_lost():
    events = {"committed", "aborted", "renewed", "spoiled", "restored", "evicted", "expired", "move", "crash"}
    assert run_seeds(range(8)).keys() >= events


@pytest.mark.deep
def test_no_update_is_lost_on_the_fast_path(monkeypatch):
    monkeypatch.setitem(SETTINGS, "log_slow_us_min", "-1")
    batched = Counter()
    count_calls(monkeypatch, batched, FastPath, "_add_watch", bool)
    run_seeds(range(20))
    assert batched[True]


@pytest.mark.deep
def test_more_seeds():
    run_seeds(range(8, 60))


@pytest.mark.deep
@pytest.mark.parametrize(
    "mutant",
    [
        (Database.touch, "self.lost_watches.pop(key, None)", "pass"),
        (KeyspaceWatches.apply, "stamp ==", "stamp <="),
        (KeyspaceWatches.watch_as_read, "version + 1", "version + 2"),
    ],
)
def test_a_bug_is_found(monkeypatch, mutant):
    put_back(monkeypatch, *mutant)
    with pytest.raises(AssertionError, match=r"lost update|not atomic"):
        run_seeds(range(60))


if __name__ == "__main__":
    how_many, first = map(int, sys.argv[1:])
    internal_errors.watch_this_process()
    print(dict(run_seeds(range(first, first + how_many))))
