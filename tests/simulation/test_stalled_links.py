"""A link stays connected, but carries only liveness heartbeats, as on a path that drops large packets."""

import pytest

from raftkv.commands.command import WRITE
from raftkv.health import stalled_links
from raftkv.raft.settings import RaftSettings
from raftkv.testing.failure import RuleBroken
from tests.simulation.directing import directed, elect
from tests.simulation.text_mutants import put_back

pytestmark = pytest.mark.long

INCR = (WRITE, [[b"INCR", b"n"]])


def led_by_member_1():
    simulation = directed(3, RaftSettings())
    simulation.ask_until_done(elect(simulation, 1), *INCR, 1000)
    simulation.run_for(100)
    return simulation


def problems_during_writes(simulation, seconds):
    """The simulator checks the verdict meanwhile."""
    for _ in range(10 * seconds):
        simulation.clients.ask(simulation.members[1], *INCR, lambda _: None)
        simulation.run_for(100)
    return {each.kind: each.members for each in simulation.groups[1].verdict.health().problems}


@pytest.mark.parametrize("directions", [[(1, 3), (3, 1), (2, 3), (3, 2)], [(1, 3)]], ids=str)
def test_a_follower_behind_such_a_path_is_reported_until_it_works(directions):
    simulation = led_by_member_1()
    for direction in directions:
        simulation.network.delay(*direction, 9_000_000)
    assert problems_during_writes(simulation, 4) == {}
    assert problems_during_writes(simulation, 3) == {"link_broken": [1, 3]}
    assert problems_during_writes(simulation, 3) == {}


def test_liveness_heartbeats_do_not_end_the_silence_of_the_leader():
    """A follower that is not caught up has no other sign of a stalled link."""
    simulation = led_by_member_1()
    simulation.network.delay(1, 3, 9_000_000)
    problems_during_writes(simulation, 7)
    assert simulation.members[3].replica.status().leader_silent_ms >= 5000


def test_the_simulator_finds_a_false_alarm(monkeypatch):
    put_back(monkeypatch, stalled_links._stalled_ms, "follower.leader_silent_ms", "5000")
    with pytest.raises(RuleBroken, match="but is reported"):
        problems_during_writes(led_by_member_1(), 3)
