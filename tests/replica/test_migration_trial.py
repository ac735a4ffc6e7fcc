"""The leader tries a migration first, so one that raises leaves the previous version serving."""

import sys
from contextlib import ExitStack, closing

import pytest

from raftkv.commands.replies import OK
from raftkv.errors import MigrationFailed
from tests.replica.test_change_digests import EditedCluster
from tests.support.code_as_text import COUNTER, edited, imported, migrating

pytestmark = [pytest.mark.slow, pytest.mark.internal_errors("the migration to version")]

CORRECTED = migrating("self.total += 1000")
BROKEN = migrating("self.total += 1000; int('1,000')")
FAILURE = "the migration Counter.convert fails: ValueError("


class Counters(EditedCluster):
    def __init__(self, directory, source, voters, **flags):
        self._directory = directory
        super().__init__(voters, machine=self._load(source), snapshot_idle_bytes_max="0", **flags)
        self.does_jobs = True

    def _load(self, source):
        return f"{imported(self._directory, source).__name__}:Counter"

    def deploy(self, source, *members):
        self._flags["machine"] = self._load(source)
        for member in members or list(self.replicas):
            self.restart(member)
            self.settle()

    def lead(self, member):
        self.replicas[member].trigger_election()
        self.settle()
        assert self.replicas[member].leads

    def totals(self):
        self.advance(100)
        assert len({each.machine.state_hash() for each in self.replicas.values()}) == 1
        return {each.machine.total for each in self.replicas.values()}


@pytest.fixture
def start(tmp_path):
    with ExitStack() as stack:

        def start(source=COUNTER, voters=3, **flags):
            cluster = stack.enter_context(closing(Counters(tmp_path, source, voters, **flags)))
            cluster.ask(1, "ADD")
            return cluster

        yield start


@pytest.fixture
def runs(monkeypatch):
    """A list that migrations can reach as `sys.runs`."""
    monkeypatch.setattr(sys, "runs", [], raising=False)
    return sys.runs


def test_the_previous_code_serves_after_a_failure_and_a_correction_runs_once(start):
    cluster = start()
    cluster.deploy(BROKEN)
    [problem] = cluster.problems()
    assert FAILURE in problem.text
    cluster.lead(1)
    cluster.cut_off_only({3})
    assert cluster.ask(1, "ADD") == 2
    cluster.snapshot(1)
    cluster.deploy(COUNTER)
    cluster.cut_off_only(set())
    cluster.settle()
    assert cluster.ask(3, "ADD") == 3
    assert cluster.problems() == []
    cluster.deploy(CORRECTED)
    cluster.deploy(CORRECTED, 2)
    assert cluster.totals() == {1003}


@pytest.mark.long
def test_a_failure_is_tried_again_only_when_all_members_have_restarted(start, runs):
    source = migrating("import sys; sys.runs.append(1); 1 / 0")
    cluster = start()
    cluster.deploy(source)
    for member in (1, 2, 3):
        assert len(runs) == 1
        assert cluster.problems()[0].members == list(range(member, 4))
        cluster.deploy(source, member)
        cluster.lead(member)
    assert len(runs) == 2


@pytest.mark.long
def test_a_leader_with_a_correction_waits_until_all_members_have_it(start):
    cluster = start()
    cluster.deploy(BROKEN, 2, 3)
    cluster.deploy(CORRECTED, 1, 2)  # alone, member 1 would hand over to the majority
    cluster.lead(1)
    assert "different source code" in cluster.ask(1, "RAFT.UPGRADE FINALIZE").text
    assert cluster.totals() == {1}
    cluster.deploy(CORRECTED, 3)
    assert cluster.totals() == {1001}


@pytest.mark.long
@pytest.mark.parametrize(
    ("statement", "text"),
    [
        ("int('1,000')", FAILURE),
        ("self.convert()", "RecursionError"),
        (r"raise raftkv.Refused('ERR odd\n\x1b' + 9999 * 'x')", r"ERR odd \x1bxx"),
    ],
)
def test_finalize_shows_the_failure_and_works_once_the_data_is_repaired(start, statement, text):
    cluster = start(voters=1, cluster_upgrade="manual")
    cluster.deploy(migrating(f"self.total += 1000\n        if self.total % 2: {statement}"))
    state = cluster.replicas[1].machine.state_hash()
    assert text in cluster.ask(1, "RAFT.UPGRADE FINALIZE").text
    assert text in cluster.problems()[0].text
    assert cluster.replicas[1].machine.state_hash() == state
    assert cluster.ask(1, "ADD") == 2
    assert cluster.ask(1, "RAFT.UPGRADE FINALIZE") == OK
    assert (cluster.totals(), cluster.problems()) == ({1002}, [])


def test_the_trial_sees_the_same_state_context_and_options_as_the_entry(start, runs):
    with_option = {"    total: int = 0\n": OPTION}
    seen = "self.total, self._rate, self.time_ms, c.index, c.term, c.date_ms, c.version, c.members, c.random.random()"
    cluster = start(edited(COUNTER, with_option))
    cluster._flags["machine-options"] = "rate=2"
    cluster.deploy(edited(migrating(f"import sys; c = self.context; sys.runs.append(({seen}))"), with_option))
    assert runs == 4 * runs[:1]
    assert runs[0][:2] == (1, 2)


OPTION = """\
    total: int = 0
    replicated_options = ("rate",)

    def __init__(self, rate: int = 1):
        self._rate = rate
"""


def test_a_failure_also_undoes_the_migrations_before_it(start):
    third = "\n    version = 3\n    @raftkv.migrate(version=3)\n    def check(self): raise KeyError(self.total)\n"
    cluster = start(voters=1)
    cluster.deploy(CORRECTED + third)
    assert "Counter.check fails: KeyError(1001)" in cluster.problems()[0].text
    assert cluster.totals() == {1}


def test_a_failure_in_a_committed_entry_stops_the_member_until_it_is_corrected(start, runs):
    cluster = start(voters=1)
    with pytest.raises(MigrationFailed, match=r"Counter\.convert .*KeyError\(2\) at .*\.py:\d+"):
        cluster.deploy(migrating("import sys; sys.runs.append(1); {1: 'the trial'}[len(sys.runs)]"))
    cluster.deploy(CORRECTED)
    assert cluster.totals() == {1001}
