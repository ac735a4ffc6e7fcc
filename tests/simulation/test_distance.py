"""Members that are far apart, by the simulator's clock; and reads while keys expire."""

from collections.abc import Callable
from random import Random
from statistics import median
from typing import Any

import msgspec
import pytest

from raftkv.commands.command import Kind
from raftkv.raft.messages import Append
from raftkv.redis.engine import database
from raftkv.replica.pace import BATCHES_PER_TRIP, INTERVAL_MS_MIN
from raftkv.replica.reads import FollowerReads, LeaderReads
from raftkv.replica.settings import GroupSettings
from raftkv.testing.failure import RuleBroken
from raftkv.wire.peer import Forward
from tests.simulation import mutants
from tests.simulation.directing import PATIENT, elect
from tests.simulation.test_directed import ask, wait
from tests.simulator.history import Operation, Outcome
from tests.simulator.scenario import Scenario, draw_scenario
from tests.simulator.simulation import Simulation
from tests.support.tiers import deep

pytestmark = pytest.mark.long

TRIP_MS, SYNC_MS = 20, 1.5
LEADER, FOLLOWER = 1, 2
SET, GET = [[b"SET", b"r1", b"x"]], [[b"GET", b"r1"]]


def far_apart(members: int = 3, trip_ms: int = TRIP_MS, cpu_share: float = 1.0, **settings: int) -> Simulation:
    scenario = Scenario(
        members=members,
        replica=GroupSettings(raft=PATIENT, **settings),
        tick_ms=10,
        cpu_share=cpu_share,
        delay_us=(500 * trip_ms, 500 * trip_ms),
        sync_us=(1500, 1500),
        frames=False,
        speculates=True,  # the members know each other's versions, so the upgrade is finalized
    )
    simulation = Simulation(scenario)
    simulation.start()
    simulation.run_for(100)
    elect(simulation, LEADER)
    simulation.run_for(100)
    return simulation


def arrive(simulation: Simulation, at: int, kind: Kind, commands: list[list[bytes]]) -> list[Operation]:
    """Let 400 requests arrive at random, 1,000 in a second. Returns them while the last ones are still in flight."""
    operations: list[Operation] = []
    random, after_us = Random(1), 0
    for _ in range(400):
        after_us += int(random.expovariate(1 / 1000))
        simulation.schedule.after(
            after_us, lambda: operations.append(ask(simulation, simulation.members[at], kind, commands))
        )
    simulation.run_for(after_us // 1000 + 1)
    return operations


def p50_ms(simulation: Simulation, operations: list[Operation]) -> float:
    wait(simulation, *operations)
    assert {operation.outcome for operation in operations} == {Outcome.OK}
    return median(operation.returned_us - operation.invoked_us for operation in operations) / 1000


@pytest.mark.parametrize(
    ("members", "at", "kind", "least_ms"),
    [
        (3, LEADER, Kind.WRITE, TRIP_MS + SYNC_MS),
        (3, FOLLOWER, Kind.WRITE, TRIP_MS + SYNC_MS),
        (5, FOLLOWER, Kind.WRITE, 2 * TRIP_MS + SYNC_MS),
        (3, LEADER, Kind.READ, TRIP_MS),
        (3, FOLLOWER, Kind.READ, TRIP_MS),
        (5, FOLLOWER, Kind.READ, 2 * TRIP_MS),
    ],
)
def test_a_request_takes_hardly_longer_than_it_must(members: int, at: int, kind: Kind, least_ms: float) -> None:
    simulation = far_apart(members)
    operations = arrive(simulation, at, kind, SET if kind is Kind.WRITE else GET)
    assert p50_ms(simulation, operations) <= 1.2 * least_ms
    assert min(each.returned_us - each.invoked_us for each in operations) >= 1000 * least_ms


def test_spare_cpu_time_shortens_writes_across_zones() -> None:
    def latency_ms(*, has_spare: bool, **settings: int) -> float:
        simulation = far_apart(trip_ms=1, cpu_share=0.2 if has_spare else 1.0, **settings)
        wait(simulation, *arrive(simulation, LEADER, Kind.WRITE, SET))  # the leader learns that they come at random
        return p50_ms(simulation, arrive(simulation, LEADER, Kind.WRITE, SET))

    pipelined_ms = latency_ms(has_spare=False, proposals_inflight_max=16)
    assert latency_ms(has_spare=True) < 1.15 * pipelined_ms < latency_ms(has_spare=False)


def across_zones(at: int, kind: Kind, members: int = 3, cpu_share: float = 0.2) -> Simulation:
    """Return members that are 1 ms apart, and have learned that such requests arrive at random."""
    simulation = far_apart(members, trip_ms=1, cpu_share=cpu_share)
    wait(simulation, *arrive(simulation, at, kind, SET if kind is Kind.WRITE else GET))
    return simulation


@pytest.mark.parametrize(
    ("members", "at", "kind", "least_ms"),
    [
        (3, LEADER, Kind.READ, 1),
        (3, FOLLOWER, Kind.READ, 1),
        (5, FOLLOWER, Kind.READ, 2),
        (3, FOLLOWER, Kind.WRITE, 1 + SYNC_MS),
        (5, FOLLOWER, Kind.WRITE, 2 + SYNC_MS),
    ],
)
def test_across_zones_no_request_waits_for_the_batch_in_flight(
    members: int, at: int, kind: Kind, least_ms: float
) -> None:
    commands = SET if kind is Kind.WRITE else GET
    idle, busy = (across_zones(at, kind, members, cpu_share) for cpu_share in (0.2, 1.0))
    operations = arrive(idle, at, kind, commands)
    pipelined_ms = p50_ms(idle, operations)
    assert min(each.returned_us - each.invoked_us for each in operations) >= 1000 * least_ms, "too early"
    assert pipelined_ms < 0.85 * p50_ms(busy, arrive(busy, at, kind, commands))
    alone_ms = median(p50_ms(idle, [ask(idle, idle.members[at], kind, commands)]) for _ in range(50))
    assert pipelined_ms < 1.05 * alone_ms + (SYNC_MS / 2 if kind is Kind.WRITE else 0)  # a sync is in progress


def test_rounds_that_are_confirmed_too_early_are_found_across_zones(monkeypatch: pytest.MonkeyPatch) -> None:
    mutants.confirms_all_rounds_with_the_oldest(monkeypatch)
    with pytest.raises(AssertionError, match="too early"):
        test_across_zones_no_request_waits_for_the_batch_in_flight(3, LEADER, Kind.READ, 1)


def test_a_pipelined_question_covers_the_writes_since_the_previous_one(monkeypatch: pytest.MonkeyPatch) -> None:
    """The leader answers the first question just before it commits a write, whose entry the follower gets late."""
    simulation = across_zones(FOLLOWER, Kind.READ)
    follower, send = simulation.members[FOLLOWER], simulation.network.send

    def delayed(sender: int, receiver: int, message: object, link: object) -> None:
        delay_us = 5000 if receiver == FOLLOWER and isinstance(message, Append) else 0
        simulation.schedule.after(delay_us, send, sender, receiver, message, link)

    monkeypatch.setattr(simulation.network, "send", delayed)
    write = ask(simulation, simulation.members[LEADER], Kind.WRITE, SET)
    simulation.schedule.after(1900, ask, simulation, follower, Kind.READ, GET)
    wait(simulation, write)
    read = ask(simulation, follower, Kind.READ, GET)
    simulation.run_until(lambda: len(follower.replica.follower_reads.asked) == 2, 1, "a second question in flight")
    wait(simulation, read)
    assert read.replies == [b"x"], "stale"


def test_an_earlier_read_index_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    mutants.keeps_an_earlier_read_index(monkeypatch)
    with pytest.raises(AssertionError, match="stale"):
        test_a_pipelined_question_covers_the_writes_since_the_previous_one(monkeypatch)


def batches_in_flight(simulation: Simulation, at: int) -> int:
    replica = simulation.members[at].replica
    return len(replica.reads.rounds) + len(replica.follower_reads.asked)


@pytest.mark.parametrize("at", [LEADER, FOLLOWER])
def test_without_answers_the_reads_in_flight_stay_limited(at: int, monkeypatch: pytest.MonkeyPatch) -> None:
    simulation = across_zones(at, Kind.READ)
    monkeypatch.setattr(simulation.network, "send", lambda *_: None)
    arrive(simulation, at, Kind.READ, GET)
    assert batches_in_flight(simulation, at) == BATCHES_PER_TRIP


@pytest.mark.parametrize("at", [LEADER, FOLLOWER])
@pytest.mark.parametrize("draw", [deep(draw_scenario), mutants.across_zones])
def test_random_runs_pipeline_reads_between_near_members(
    draw: mutants.Kind, at: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    owner, name = (LeaderReads, "begin") if at == LEADER else (FollowerReads, "ask")
    begin, pipelined = getattr(owner, name), []

    def observed(self: Any, *arguments: object) -> None:
        in_flight, batch = (self.rounds, self._pending.reads) if at == LEADER else (self.asked, self.waiting)
        if in_flight and not batch.pace._is_distant and batch.pace.allows(len(in_flight), self._node.now_ms):
            pipelined.append(len(in_flight))
        begin(self, *arguments)

    monkeypatch.setattr(owner, name, observed)
    for scenario in map(draw, range(1, 101)):
        if scenario.cpu_share < 1 and not pipelined:
            Simulation(scenario).run()
    assert pipelined


def test_a_read_at_a_follower_takes_one_round_trip_beside_writes() -> None:
    """The follower must hear of each commit, although further entries are in flight. A question that is due goes with
    the next read, which comes about a millisecond later."""
    simulation = far_apart()
    for after_ms in range(0, 450, 15):
        simulation.schedule.after(after_ms * 1000, ask, simulation, simulation.members[LEADER], Kind.WRITE, SET)
    operations = arrive(simulation, FOLLOWER, Kind.READ, GET)
    wait(simulation, *operations)
    longest_us = max(each.returned_us - each.invoked_us for each in operations[200:350])
    assert longest_us <= 1000 * (INTERVAL_MS_MIN + 1 + TRIP_MS + SYNC_MS)


def test_rounds_that_are_confirmed_too_early_are_found(monkeypatch: pytest.MonkeyPatch) -> None:
    mutants.confirms_all_rounds_with_the_oldest(monkeypatch)
    with pytest.raises(AssertionError):
        test_a_request_takes_hardly_longer_than_it_must(3, LEADER, Kind.READ, TRIP_MS)


def of_an_older_member(question: Forward) -> Forward:
    known = msgspec.to_builtins(question)[: Forward.__struct_fields__.index("may_skip_round")]
    return msgspec.msgpack.decode(msgspec.msgpack.encode(known), type=Forward)


def of_an_earlier_term(question: Forward) -> Forward:
    return msgspec.structs.replace(question, term=question.term - 1)


@pytest.mark.parametrize("change", [of_an_older_member, of_an_earlier_term])
def test_such_a_question_takes_a_round(change: Callable[[Forward], Forward], monkeypatch: pytest.MonkeyPatch) -> None:
    simulation = far_apart()
    send = simulation.network.send

    def changed(sender: int, receiver: int, message: object, link: object) -> None:
        send(sender, receiver, change(message) if isinstance(message, Forward) else message, link)

    monkeypatch.setattr(simulation.network, "send", changed)
    assert p50_ms(simulation, [ask(simulation, simulation.members[FOLLOWER], Kind.READ, GET)]) >= 2 * TRIP_MS


def test_believing_a_question_of_any_term_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    mutants.believes_a_question_of_any_term(monkeypatch)
    with pytest.raises((AssertionError, RuleBroken)):
        test_such_a_question_takes_a_round(of_an_earlier_term, monkeypatch)


def test_a_member_that_has_lost_its_data_takes_a_round() -> None:
    simulation = far_apart()
    follower = simulation.members[FOLLOWER]
    follower.replica.node.is_blank = True
    assert p50_ms(simulation, [ask(simulation, follower, Kind.READ, GET)]) >= 2 * TRIP_MS


def test_believing_such_a_member_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    mutants.believes_a_member_without_its_data(monkeypatch)
    with pytest.raises((AssertionError, RuleBroken)):
        test_a_member_that_has_lost_its_data_takes_a_round()


def test_a_limit_that_somebody_has_set_holds() -> None:
    simulation = far_apart(proposals_inflight_max=2)
    arrive(simulation, LEADER, Kind.WRITE, SET)
    assert simulation.members[LEADER].replica.status().proposals_waiting == 2


def test_a_session_gives_way_while_entries_are_in_flight() -> None:
    simulation = far_apart(sessions=mutants.SessionLimits(sessions_max=1))
    leader, opening = simulation.members[LEADER], [[b"RAFT.SESSION", b"OPEN"]]
    wait(simulation, ask(simulation, leader, Kind.WRITE, opening))
    arrive(simulation, LEADER, Kind.WRITE, SET)
    second = ask(simulation, leader, Kind.WRITE, opening)
    wait(simulation, second)
    assert isinstance(second.replies[0], int)


# ---- keys that expire


def expiring(monkeypatch: pytest.MonkeyPatch) -> Simulation:
    """Return a cluster that has begun to remove expired keys, and needs seconds for it."""
    monkeypatch.setattr(database, "SWEEP_KEYS_MAX", 1)
    simulation = far_apart()
    commands = [*SET, *([b"SET", b"k%d" % number, b"x", b"PX", b"30"] for number in range(200))]
    wait(simulation, ask(simulation, simulation.members[LEADER], Kind.WRITE, commands))
    simulation.run_for(100)
    return simulation


@pytest.mark.parametrize("at", [LEADER, FOLLOWER])
def test_reads_do_not_wait_for_the_removal_of_other_keys(at: int, monkeypatch: pytest.MonkeyPatch) -> None:
    simulation = expiring(monkeypatch)
    for member in simulation.members.values():
        member.disk.slow_factor = 50
    operations = arrive(simulation, at, Kind.READ, [*GET, [b"GET", b"k199"]])
    assert p50_ms(simulation, operations) <= 1.2 * TRIP_MS
    assert all(operation.replies == [b"x", None] for operation in operations)


def test_without_reads_one_removal_follows_the_other(monkeypatch: pytest.MonkeyPatch) -> None:
    simulation = expiring(monkeypatch)
    before = len(simulation.observed.committed)
    simulation.run_for(10 * (TRIP_MS + 4))
    assert len(simulation.observed.committed) - before >= 10


@pytest.mark.parametrize("at", [LEADER, FOLLOWER])
@pytest.mark.parametrize("read", [[b"EXISTS", b"t1"], [b"KEYS", b"t*"]])
def test_no_read_shows_a_key_that_has_expired(at: int, read: list[bytes], monkeypatch: pytest.MonkeyPatch) -> None:
    """An entry with an earlier time is always in flight."""
    simulation = expiring(monkeypatch)
    for member in simulation.members.values():
        member.disk.slow_factor = 20
    for ttl_ms in (101, 117, 133):
        write = ask(simulation, simulation.members[LEADER], Kind.WRITE, [[b"SET", b"t1", b"x", b"PX", b"%d" % ttl_ms]])
        simulation.run_until(lambda: b"t1" in simulation.members[LEADER].log[-1].data, 1000, "the entry")
        simulation.run_for(ttl_ms + 1)
        operation = ask(simulation, simulation.members[at], Kind.READ, [read])
        wait(simulation, write, operation)
        assert operation.replies in ([0], [[]])


@pytest.mark.parametrize(
    ("mutant", "at", "read"),
    [
        (mutants.looks_at_no_deadlines, LEADER, [b"EXISTS", b"t1"]),
        (mutants.takes_every_read_for_one_with_keys, LEADER, [b"KEYS", b"t*"]),
        (mutants.is_content_with_any_entry_in_flight, LEADER, [b"EXISTS", b"t1"]),
        (mutants.tells_the_asker_no_time, FOLLOWER, [b"EXISTS", b"t1"]),
    ],
)
def test_expired_keys_are_found(
    mutant: Callable[[pytest.MonkeyPatch], None], at: int, read: list[bytes], monkeypatch: pytest.MonkeyPatch
) -> None:
    mutant(monkeypatch)
    with pytest.raises(AssertionError):
        test_no_read_shows_a_key_that_has_expired(at, read, monkeypatch)


def test_sessions_that_cannot_give_way_are_found(monkeypatch: pytest.MonkeyPatch) -> None:
    mutants.opens_sessions_beside_other_entries(monkeypatch)
    with pytest.raises(AssertionError):
        test_a_session_gives_way_while_entries_are_in_flight()
