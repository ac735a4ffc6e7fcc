"""Disks hang under members with default settings: what clients notice, and what the health rules say."""

import pytest

from raftkv.commands.command import READ, WRITE
from raftkv.health import problems
from raftkv.raft.settings import RaftSettings
from raftkv.replica.forwarding.remote_replies import RemoteResponder
from raftkv.replica.forwarding.router import Router
from raftkv.replica.parts import stalls
from raftkv.replica.parts.disk_room import DiskRoom
from raftkv.testing.failure import RuleBroken
from tests.simulation.directing import directed, elect
from tests.simulation.text_mutants import put_back
from tests.simulator.history import Outcome

pytestmark = pytest.mark.long

INCR, GET = (WRITE, [[b"INCR", b"n"]]), (READ, [[b"GET", b"n"]])


def with_hung_disks(*hung):
    """Member 1 leads."""
    simulation = directed(3, RaftSettings())
    simulation.ask_until_done(elect(simulation, 1), *INCR, 1000)
    simulation.run_for(100)
    for member in hung:
        simulation.members[member].disk.hangs = True
    return simulation


def assert_all_are_served(simulation, duration_ms, think_us):
    """Each member has a writer and a reader."""

    def ask(member, request):
        simulation.clients.ask(member, *request, lambda _: simulation.schedule.after(think_us, ask, member, request))

    for member in simulation.members.values():
        for request in (INCR, GET):
            ask(member, request)
    simulation.run_for(duration_ms)
    for each in simulation.clients.operations:
        assert each.outcome in (None, Outcome.OK), "not served"
        assert (each.returned_us or simulation.schedule.now_us) - each.invoked_us < 1_000_000, "not served"
    counts = sorted(each.replies[0] for each in simulation.clients.operations if each.kind is WRITE and each.replies)
    assert len(set(counts)) == len(counts) >= counts[-1] - len(simulation.members), "each INCR is executed once"


def test_a_follower_serves_through_the_leader():
    assert_all_are_served(with_hung_disks(3), 1500, think_us=1000)


def test_a_leader_serves_before_and_after_it_hands_over():
    simulation = with_hung_disks(1)
    assert_all_are_served(simulation, 12_000, think_us=50_000)
    assert not simulation.members[1].leads


@pytest.mark.parametrize(
    "bug",
    [
        (DiskRoom.on_tick, "node.awaited_write_age_ms", "0"),
        (Router.on_tick, "not self.replica_context.gets_entries", "False"),
        (RemoteResponder.name, "self._replica_context.keeps_up(self.member)", "True"),
    ],
    ids=["new requests", "waiting reads", "writes in flight"],
)
def test_each_rule_is_needed_to_serve(bug, monkeypatch):
    put_back(monkeypatch, *bug)
    with pytest.raises(AssertionError, match="not served"):
        test_a_follower_serves_through_the_leader()


def problems_after_a_write(*hung, leader_is_busy=False):
    """The simulator checks the verdict meanwhile."""
    simulation = with_hung_disks(*hung)
    simulation.clients.ask(simulation.members[1], *INCR, lambda _: None)
    simulation.run_for(1)
    if leader_is_busy:
        simulation.members[1].compute(13_000_000)
    simulation.run_for(8000 if leader_is_busy else 12_000)
    found = {each.kind: each.members for each in simulation.groups[1].verdict.health().problems}
    simulation.faults.end_all()
    simulation.converge()
    return found


@pytest.mark.parametrize(
    ("hung", "expected"),
    [
        ((3,), {"disk_stalled": [3]}),
        ((1,), {"disk_stalled": [1]}),
        ((2, 3), {"commits_stalled": [], "disk_stalled": [2, 3]}),
        ((1, 2, 3), {"no_leader": [], "disk_stalled": [1, 2, 3]}),
    ],
)
def test_hung_disks_are_reported_until_they_work(hung, expected):
    assert problems_after_a_write(*hung) == expected


def test_followers_report_a_leader_that_stands_still():
    assert problems_after_a_write(leader_is_busy=True) == {"commits_stalled": [], "member_down": [1]}


@pytest.mark.parametrize(
    ("bug", "hung", "rule"),
    [
        ((problems._commits, "stalled_ms >= STALLED_MS", "False"), (2, 3), "critical verdict"),
        ((problems._disks, "each.disk_stalled_ms >= STALLED_MS", "False"), (3,), "lasting fault"),
        ((problems._commits, ">= STALLED_MS", "> 0"), (2, 3), "no false alarm"),
        ((stalls.Stall.on_tick, "awaited is None or", ""), (), "no false alarm"),
        ((problems._links, "not report.links[other]", "True"), (), "healthy again"),
    ],
)
def test_the_simulator_finds_a_wrong_health_rule(bug, hung, rule, monkeypatch):
    put_back(monkeypatch, *bug)
    with pytest.raises(RuleBroken) as broken:
        problems_after_a_write(*hung)
    assert broken.value.rule == rule
