"""What members do when clocks stay wrong."""

from collections.abc import Iterator

import pytest

from raftkv.replica.clocks import SAMPLES
from raftkv.replica.events import WrongClock
from raftkv.replica.health import HAND_OVER_AGAIN_MS, INTERVAL_MS, WRONG_LOOKS_MIN
from tests.support.cluster import Cluster

OFF_MS = 600_000
LONG_MS = (WRONG_LOOKS_MIN + 3) * INTERVAL_MS


class ReportingCluster:
    """A cluster that member 1 leads. Records what each member reports about clocks."""

    def __init__(self, voters: int) -> None:
        self.cluster = Cluster(voters=voters)
        self.reports = {member: self.cluster.events[member] for member in self.cluster.replicas}
        self.cluster.advance(2 * INTERVAL_MS)
        assert self.leader == 1

    @property
    def leader(self) -> int | None:
        return self.cluster.replicas[1].node.leader_id

    def set_date(self, member: int, ahead_ms: int) -> None:
        now_ms = self.cluster.now_ms
        self.cluster.wall_ahead_ms[member] = ahead_ms
        for _ in range(SAMPLES):
            self.cluster.replicas[member].health.on_date(now_ms, now_ms + ahead_ms)


@pytest.fixture
def three() -> Iterator[ReportingCluster]:
    made = ReportingCluster(3)
    yield made
    made.cluster.close()


@pytest.fixture
def two() -> Iterator[ReportingCluster]:
    made = ReportingCluster(2)
    yield made
    made.cluster.close()


@pytest.mark.long
def test_a_leader_with_a_wrong_clock_hands_over_and_reports_it_once(three: ReportingCluster) -> None:
    three.set_date(1, OFF_MS)
    three.set_date(2, -OFF_MS)
    three.cluster.advance(LONG_MS)
    assert three.leader == 3
    assert three.reports[1] == [WrongClock(OFF_MS, {1: OFF_MS, 2: -OFF_MS, 3: 0}, 3)]
    assert [report.successor for report in three.reports[2]] == [None]
    assert three.reports[3] == []
    three.cluster.advance(HAND_OVER_AGAIN_MS, step_ms=100)
    assert (three.leader, len(three.reports[1]), len(three.reports[2])) == (3, 1, 1)


@pytest.mark.slow
def test_a_clock_that_is_soon_corrected_changes_nothing(three: ReportingCluster) -> None:
    three.set_date(1, OFF_MS)
    three.cluster.advance((WRONG_LOOKS_MIN - 1) * INTERVAL_MS)
    three.set_date(1, 0)
    three.cluster.advance(LONG_MS)
    assert (three.leader, three.reports) == (1, {1: [], 2: [], 3: []})


def test_two_members_log_that_their_clocks_differ_and_go_on(two: ReportingCluster) -> None:
    two.set_date(1, OFF_MS)
    two.cluster.advance(LONG_MS)
    assert two.leader == 1
    assert two.reports == {member: [WrongClock(None, {1: OFF_MS, 2: 0}, None)] for member in (1, 2)}


@pytest.mark.slow
def test_info_and_status_show_the_offsets(three: ReportingCluster) -> None:
    three.set_date(1, OFF_MS)
    client = three.cluster.connect(resp3=True)
    info = client.ask("INFO raft")
    assert f"raft_clock_offset_ms:{OFF_MS}\r\n" in str(info).replace("\\r\\n", "\r\n")
    assert f"raft_clock_offsets_ms:1={OFF_MS},2=0,3=0" in str(info)


def test_late_messages_do_not_look_like_wrong_clocks(three: ReportingCluster) -> None:
    """Otherwise the leader would set the date of its entries back, and a restart would count that as downtime."""
    leader = three.cluster.replicas[1]
    late = {member: three.cluster.replicas[member].health._health() for member in (2, 3)}
    three.cluster.advance(5000)
    for member, health in [*late.items()] * SAMPLES:
        leader.on_message(member, health)
    assert leader.health.clocks.offsets_ms == {1: 0, 2: 0, 3: 0}
