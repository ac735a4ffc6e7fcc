"""What raftkv does for a user's `StateMachine`, which has no recorded fields."""

import pytest

from raftkv.commands.replies import OK
from raftkv.machine.interface import Context
from raftkv.machine.meter import Meter
from raftkv.machine.pipelined_reads import execute_by_kind
from raftkv.testing.conformance_log import make_log
from tests.support.previous_format import previous_format
from tests.support.visits import Visits


@pytest.fixture
def start(make_cluster):
    def start(name, voters=3):
        cluster = make_cluster(voters=voters, machine=f"tests.support.visits:{name}")
        cluster.does_jobs = True
        return cluster

    return start


def counts_of(cluster):
    cluster.advance(200)
    return [replica.machine.counts for replica in cluster.replicas.values()]


# ---- reads in a pipeline


@pytest.mark.parametrize("at", [1, 2])
@pytest.mark.parametrize("name", ["Visits", "OneForEachEntry"])
def test_a_read_behind_a_write_goes_to_handle_read(start, name, at):
    cluster = start(name)
    assert cluster.connect(at=at).pipeline("VISIT a", "COUNT a", "VISIT a", "COUNT a", "COUNT b") == [OK, 1, OK, 2, 0]
    assert counts_of(cluster) == [{b"a": 2}] * 3


def test_a_read_in_a_transaction_goes_to_handle_read(start):
    cluster = start("Visits")
    assert cluster.connect().pipeline("MULTI", "COUNT a", "VISIT a", "COUNT a", "EXEC")[-1] == [0, OK, 1]
    assert counts_of(cluster) == [{b"a": 1}] * 3


@pytest.mark.internal_errors("bug")
def test_an_exception_in_such_a_read_fails_only_that_read(start):
    written, failed, count = start("Visits").connect().pipeline("VISIT a", "COUNT bug", "COUNT a")
    assert (written, "KeyError" in failed.text, count) == (OK, True, 1)


def test_the_machine_learns_the_time_of_the_entry_before_its_first_read():
    class Expiring(Visits):
        def handle_write(self, context, commands):
            self.counts.clear()
            return []

    machine = Expiring()
    machine.counts = {b"a": 1}
    assert execute_by_kind(machine, Meter(), Context(index=1, term=1, time_ms=1, seed=1), [[b"COUNT", b"a"]]) == [0]


def test_an_entry_of_the_previous_format_replays_as_it_did(start):
    with previous_format():
        cluster = start("Visits", voters=1)
    assert cluster.connect().pipeline("VISIT a", "COUNT a") == [OK, OK]
    cluster.restart(1)
    cluster.advance(2000)
    assert cluster.connect(at=1).pipeline("VISIT a", "COUNT a") == [OK, 3]


def test_the_conformance_check_passes_no_read_to_handle_write():
    names = {argv[0].lower() for entry in make_log(Visits(), 1, 50) for argv in entry.commands if argv}
    assert names & {b"visit", b"count"} == {b"visit"}
