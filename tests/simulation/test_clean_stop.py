"""Members stop cleanly under load, and start with edited code, in every order.

The usual invariants find the fault: members that have applied the same entries must have the same state.
"""

from itertools import permutations, product

import pytest

from raftkv.raft.stopping import has_entries_in_doubt, may_leave, without_new_entries
from raftkv.replica.changes.recorder import ChangeRecorder
from raftkv.replica.snapshots.manager import Snapshots
from raftkv.runtime.user_code.extra_snapshots import SETTLE_MS_MAX
from raftkv.testing.failure import RuleBroken
from tests.simulation.test_changed_code import Original
from tests.simulation.text_mutants import put_back
from tests.simulator.scenario import Scenario
from tests.simulator.simulation import Simulation

pytestmark = [pytest.mark.slow, pytest.mark.long]

TOGETHER = [(0, 1, 2)]
ORDERS = [TOGETHER, *([(each,) for each in order] for order in permutations(range(3)))]
"""Each step names the members that stop or start in it. Member 0 leads at first."""


class Edited(Original):
    name = "fees"

    def _store(self, value):
        self.value = value
        self.fees += 1000


@pytest.fixture(autouse=True)
def the_log_stays(monkeypatch):
    """As if the archive lacked the entries. Otherwise a member that lags would need a snapshot anyway."""
    monkeypatch.setattr(Snapshots, "_cut_log", lambda _self: None)


class CleanStop:
    def __init__(self, seed):
        self.code = Original
        scenario = Scenario(seed=seed, machine="register", clients=4, think_us=(100, 4000))
        self.simulation = Simulation(scenario, lambda: self.code())

    def stopping(self, member, hands_over):
        """Take the steps of `Incarnation.stop`. Yields while it waits."""
        replica, schedule = member.replica, self.simulation.schedule
        node, connected = replica.node, replica.replica_context.links.connected
        replica.snapshots.stop_proposing()
        if hands_over and member.leads and connected:
            node.transfer_leadership()
            while node.transferring:
                yield True
        node.is_stopping = True
        due_us, last = None, (node.log.last_term, node.log.last_index)
        while due_us is None or schedule.now_us < due_us:
            yield True
            due_us = (due_us or schedule.now_us + 5000) if may_leave(node, connected) else None
        assert node.log.last_term > last[0] or node.log.last_index == last[1], "it has taken new entries"
        assert not has_entries_in_doubt(node)
        replica.on_message = lambda *_: None
        while replica.snapshots.newest_index < node.log.commit:
            member.request_snapshot()
            yield True
        member.crash()

    def stop(self, members):
        stopping = [self.stopping(member, hands_over=self.simulation.random.random() < 0.7) for member in members]
        for _ in range(SETTLE_MS_MAX):
            stopping = [each for each in stopping if next(each, False)]
            if not stopping:
                return
            self.simulation.run_for(1)
        raise AssertionError("the stop does not end")

    def run(self, stops, starts):
        simulation = self.simulation
        simulation.start()
        simulation.run_until(simulation.has_recovered, 5000, "the first election")
        members = sorted(simulation.members.values(), key=lambda member: not member.leads)
        simulation.clients.start()
        for step in stops:
            simulation.run_for(20)
            self.stop([members[each] for each in step])
        simulation.clients.working = False
        self.code = Edited
        for step in starts:
            for each in step:
                members[each].start()
            simulation.run_for(1000)
        simulation.converge()
        assert not any(member.replica.status().divergence for member in members)


def run_all_orders(first_seed):
    for seed, (stops, starts) in enumerate(product(ORDERS, ORDERS), first_seed):
        CleanStop(seed).run(stops, starts)


@pytest.mark.parametrize("first_seed", [0, *(pytest.param(100 * n, marks=pytest.mark.deep) for n in range(1, 3))])
def test_no_order_changes_an_applied_write(first_seed):
    run_all_orders(first_seed)


MUTANTS = {
    "a follower does not wait for the commit": (may_leave, "return is_settled\n", "return True\n"),
    "a follower takes new entries": (without_new_entries, "log.last_term != message.term", "True"),
    "a member that lags gets entries": (
        ChangeRecorder._set_unchecked_until,
        "= self.replica_context.node.unreadable ",
        "",
    ),
}


@pytest.mark.deep
@pytest.mark.parametrize("name", MUTANTS)
def test_a_broken_rule_is_found(name, monkeypatch):
    put_back(monkeypatch, *MUTANTS[name])
    with pytest.raises((AssertionError, RuleBroken)):
        run_all_orders(0)
