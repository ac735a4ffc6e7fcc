"""Random runs with Pub/Sub, and the bugs that prove their checker (`simulator/subscribers.py`)."""

import pytest

from raftkv.frontend.parts.pubsub.broadcast import Broadcast
from raftkv.frontend.parts.pubsub.ordering import Ordering
from raftkv.frontend.parts.pubsub.publishing import Publishing
from raftkv.frontend.parts.pubsub.send_queue import SendQueue
from raftkv.replica.forwarding.router import Router
from raftkv.replica.proposer import Proposer
from tests.simulation.text_mutants import put_back, wrong_code
from tests.simulator.failure import SimulationFailed
from tests.simulator.scenario import SUBSCRIBER_SEEDS
from tests.simulator.seeds import run_seed
from tests.simulator.simulation import run

GAP = {"no missed message"}
DISORDER = {"no missed message", "message order"}
"""A message that overtakes another one leaves a gap, unless that one may vanish."""

BUGS = {
    "a broken link loses what is in flight": (
        GAP,
        SendQueue.on_link_down,
        "self.waiting.extendleft(reversed(self.in_flight))",
        "self.in_flight_bytes = 0",
    ),
    "a member without a link is forgotten": (
        GAP,
        SendQueue.add,
        "    self.waiting.append(kept)",
        "    if not self.is_linked: return False\n    self.waiting.append(kept)",
    ),
    "a gap disconnects nobody": (GAP, Publishing._on_turn, "if delivery.is_gap", "if False"),
    "a snapshot disconnects nobody": (GAP, Publishing._on_skipped, "self._dismiss(", "str("),
    "a frame that is sent again is delivered again": (
        {"message order"},
        Ordering._pass_on,
        "delivery.publications, delivery.is_gap = (), False",
        "pass",
    ),
    "PUBLISH overtakes a script": (DISORDER, Broadcast._on_publications, "if index and", "if False and"),
    "PUBLISH overtakes a script at its own member": (DISORDER, Publishing._preceding, "if index else", "if False else"),
    "PUBLISH overtakes a notification": (DISORDER, Broadcast.publish, "if order.has_notifications", "if False"),
    "a script overtakes the leader's PUBLISH": (DISORDER, Proposer._published_before, "else own", "else None"),
    "a script overtakes a follower's PUBLISH": (DISORDER, Router._forward, "if position and", "if False and"),
    "every new link is a gap": (
        {"no needless dismissal"},
        Broadcast._first_frames,
        "queue.take() or",
        "[Publications([], self._instance, 0, is_gap=True), *queue.take()] or",
    ),
}
"""Name -> the rules that may find it, a function, a part of its text, and what replaces that."""


@pytest.mark.long
@pytest.mark.parametrize(
    "seed", [*SUBSCRIBER_SEEDS[:8], *(pytest.param(seed, marks=pytest.mark.deep) for seed in SUBSCRIBER_SEEDS[8:100])]
)
def test_subscribers_get_every_message_in_order(seed):
    run(seed)


def test_each_bug_fits_the_text_of_its_function():
    for _, *bug in BUGS.values():
        wrong_code(*bug)


@pytest.mark.long
@pytest.mark.deep
@pytest.mark.parametrize("name", BUGS)
def test_the_checker_finds_the_bug(name, monkeypatch):
    rules, *bug = BUGS[name]
    with monkeypatch.context() as patch:
        put_back(patch, *bug)
        failures = (each for each in map(run_seed, SUBSCRIBER_SEEDS[:100]) if isinstance(each, SimulationFailed))
        failure = next(failures, None)
    assert failure is not None, "no seed found it"
    assert failure.rule in rules
    run(failure.seed)
