"""What happens when members start with emptied data directories. docs/operations/troubleshooting.md has the summary.

In each case, three members have a key. Some are killed, emptied and started with their usual flags. The others run, or
are down or paused for a while. No member may exit. If the cluster does not heal by itself, the case does what the docs
tell an operator to do. In the end, every member must have the key, unless all disks were emptied.
"""

import enum
import shutil
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.integration.cluster import Cluster, Member, ReplyError, wait_until
from tests.support.forked import run_raftkv

pytestmark = [pytest.mark.processes, pytest.mark.internal_errors("data_differs")]


class Outcome(enum.Enum):
    HEALS = "all members serve the data"
    WAITS = "no leader until an operator recovers the member with the data"
    SPLITS = "an empty cluster serves; the member with the data runs, and serves nothing"
    EMPTY = "an empty cluster serves"


class Case(NamedTuple):
    """others: "running", "down" or "paused". keeps_leader: whether the leader is among the others.
    timeout_ms: `cluster.bootstrap_timeout_ms`. 0: the default."""

    emptied: int
    others: str = "running"
    away_s: int = 0
    timeout_ms: int = 0
    keeps_leader: bool = False

    @property
    def expected(self) -> set[Outcome]:
        if self.emptied != 2:
            return {Outcome.HEALS if self.emptied == 1 else Outcome.EMPTY}
        if 0 < self.timeout_ms < 1000 * self.away_s:
            return {Outcome.SPLITS}
        # A leader that reaches the emptied members before it steps down sends them its data.
        return {Outcome.WAITS, Outcome.HEALS} if self.keeps_leader and self.others != "down" else {Outcome.WAITS}


ABSENCES = (("running", 0), ("down", 10), ("down", 60), ("paused", 10), ("paused", 60))
CASES = [
    Case(emptied, others, away_s, timeout_ms, keeps_leader)
    for emptied in (1, 2, 3)
    for others, away_s in (ABSENCES if emptied < 3 else ABSENCES[:1])
    for keeps_leader in ((False, True) if emptied == 2 and others != "down" else (False,))
    for timeout_ms in (30_000, 0)
]


def run(case: Case, directory: Path) -> Outcome:
    """Raises AssertionError if something else happens than the docs say."""
    with Cluster(directory, 3) as cluster:
        leader = cluster.wait_leader()
        with leader.client() as client:
            assert client("SET", "key", "old") == b"OK"
        cluster.wait_equal()
        members = sorted(cluster, key=lambda member: (member is leader) == case.keeps_leader)
        emptied, others = members[: case.emptied], members[case.emptied :]
        _empty(case, cluster, emptied, others)
        outcome = wait_until("the members have met", lambda: _outcome(cluster, emptied, others))
        assert outcome in case.expected, outcome
        assert all(member.status() for member in cluster), "no member exits"
        if outcome is Outcome.SPLITS:
            _, said = run_raftkv("status", f"127.0.0.1:{emptied[0].port}")
            assert "critical: 1 problem" in said
            assert "different histories" in said
        if outcome in (Outcome.WAITS, Outcome.SPLITS):
            _recover(cluster, others[0], rebuilt=emptied if outcome is Outcome.SPLITS else [])
        assert outcome is Outcome.SPLITS or not any(_lines(member, "data_differs") for member in cluster)
        if outcome is not Outcome.EMPTY:
            wait_until("all have the key", lambda: _values(cluster) == {b"old"})
            wait_until("all vote", lambda: all((each.status() or {}).get("voters") == [1, 2, 3] for each in cluster))
        return outcome


def _empty(case: Case, cluster: Cluster, emptied: list[Member], others: list[Member]) -> None:
    """Start `emptied` without data. Returns when the others are back."""
    for member in others:
        if case.others != "running":
            (member.pause if case.others == "paused" else member.kill)()
    for member in emptied:
        member.kill()
        shutil.rmtree(member.data)
        member.log.unlink()
    for member in emptied:
        member.start(*(("--cluster-bootstrap-timeout-ms", str(case.timeout_ms)) if case.timeout_ms else ()))
    if case.others == "running":
        return
    time.sleep(case.away_s)  # the absence is the fault under test
    if case.expected == {Outcome.SPLITS}:
        with cluster.wait_leader(emptied).client() as client:
            assert client("SET", "key", "new") == b"OK"
        assert any(f"missing=[{others[0].id}]" in _lines(member, "bootstrap_incomplete") for member in emptied)
    else:
        missing = f"missing={sorted(member.id for member in others)}"
        wait_until(
            "they say for whom they wait", lambda: all(missing in _lines(m, "bootstrap_waiting") for m in emptied)
        )
        assert case.timeout_ms or all("timeout_ms=never" in _lines(m, "bootstrap_waiting") for m in emptied)
        assert not any("role=leader" in member.log_text() for member in emptied)
    for member in others:
        (member.resume if case.others == "paused" else member.start)()


def _outcome(cluster: Cluster, emptied: list[Member], others: list[Member]) -> Outcome | None:
    """None: it is not decided yet."""
    views = [member.status() for member in cluster]
    leaders = {view["leader"] if view else 0 for view in views}
    if others and all(_lines(member, "data_differs") for member in cluster):
        return Outcome.SPLITS if _values(emptied) == {b"new"} and _values(others) == {"no answer"} else None
    if leaders == {None}:
        return Outcome.WAITS if len(emptied) == 2 and all(_lines(member, "data_lost") for member in emptied) else None
    values = _values(cluster) if len(leaders) == 1 else set()
    if values == {None} and any(_lines(member, "bootstrapped") for member in emptied):
        return Outcome.EMPTY
    return Outcome.HEALS if values == {b"old"} else None


def _recover(cluster: Cluster, survivor: Member, rebuilt: list[Member]) -> None:
    for member in (survivor, *rebuilt):
        assert member.terminate() == 0
    members = ",".join(f"{member.id}=127.0.0.1:{member.peer_port}" for member in cluster)
    code, output = run_raftkv("recover", survivor.data, "--members", members, "--yes")
    assert code == 0, output
    survivor.start()
    for member in rebuilt:
        member.start("--rebuild", "yes", "--join", f"127.0.0.1:{survivor.port}")


def _values(members: Cluster | list[Member]) -> set[bytes | str | None]:
    values = set()
    for member in members:
        try:
            with member.client() as client:
                values.add(client("GET", "key"))
        except OSError, ReplyError:
            values.add("no answer")
    return values


def _lines(member: Member, event: str) -> str:
    return "\n".join(line for line in member.log_text().splitlines() if f" {event} " in line)


@pytest.mark.long
@pytest.mark.parametrize(
    ("case", "outcome"),
    [
        (Case(1), Outcome.HEALS),
        (Case(2, "paused", away_s=1), Outcome.WAITS),
        (Case(2, "down", away_s=1, timeout_ms=100), Outcome.SPLITS),
        (Case(3), Outcome.EMPTY),
    ],
    ids=lambda value: value.name if isinstance(value, Outcome) else "",
)
def test_no_empty_cluster_takes_the_place_of_data(tmp_path: Path, case: Case, outcome: Outcome) -> None:
    assert run(case, tmp_path) is outcome


@pytest.mark.long
@pytest.mark.deep
def test_all_cases_end_as_documented(tmp_path: Path) -> None:
    """They mostly wait, so they run side by side."""
    with ThreadPoolExecutor(10) as pool:
        runs = {case: pool.submit(run, case, tmp_path / str(number)) for number, case in enumerate(CASES)}
    assert {case: done.exception() for case, done in runs.items() if done.exception()} == {}
