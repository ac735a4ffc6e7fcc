"""Members and the conformance check agree about each form of a `StateMachine`."""

import re
import shutil

import pytest

from raftkv.testing.conformance import ConformanceFailed, check
from tests.integration.cluster import Cluster, ReplyError, wait_until
from tests.support.forked import run_raftkv
from tests.support.machine_forms import VALID, WRONG, NoSlices, RestoreAdds, RestoreReturnsState, WriteGenerator
from tests.support.tiers import deep

each_wrong_form = pytest.mark.parametrize("form", WRONG, ids=lambda form: form.machine.__name__)


def flags_of(machine):
    return "--machine", f"{machine.__module__}:{machine.__name__}"


def ask(member, *command):
    with member.client() as client:
        return client(*command)


def restart(cluster, stop):
    for member in cluster:
        stop(member)
    for member in cluster:
        member.start()
    cluster.wait_leader()
    cluster.wait_linked()


def stop_cleanly(member):
    assert member.terminate() == 0


def kill(member):
    member.kill()


def jobs_at(cluster):
    return [ask(member, "JOBS") for member in cluster]


@pytest.mark.slow
@pytest.mark.parametrize("machine", VALID)
def test_a_valid_form_passes_the_check(machine):
    check(machine, processes=0)


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
@each_wrong_form
def test_a_wrong_form_fails_the_check(form):
    with pytest.raises(ConformanceFailed, match=re.escape(form.says)):
        check(form.machine, processes=0)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(1, 9))
def test_a_restore_that_adds_to_the_old_state_fails_the_check(seed):
    with pytest.raises(ConformanceFailed, match="a restored machine is the same"):
        check(RestoreAdds, seed=seed, processes=0)


@pytest.mark.long
@pytest.mark.processes
@pytest.mark.parametrize("jobs", [deep([]), [b"%d" % number for number in range(100, 140)]], ids=["empty", "with jobs"])
@pytest.mark.parametrize("machine", VALID)
def test_a_valid_form_survives_its_whole_life(machine, jobs, tmp_path):
    flags, backup = (*flags_of(machine), "--storage-log-cache-bytes-max", "0"), tmp_path / "backup"
    with Cluster(tmp_path / "first", 3, *flags) as cluster:
        leader = cluster.wait_leader()
        for job in (b"gone", *jobs):
            assert ask(leader, "ADD", job) == b"OK"
        assert ask(leader, "DONE", "gone") == b"OK"
        cluster.wait_equal()
        assert [ask(member, "SAVE") for member in cluster] == [b"OK"] * 3
        for stop in (kill, stop_cleanly):
            restart(cluster, stop)
            assert jobs_at(cluster) == [jobs] * 3

        leader = cluster.wait_leader()
        follower = next(member for member in cluster if member is not leader)
        follower.kill()
        shutil.rmtree(follower.data)
        follower.start("--rebuild", "yes", "--join", f"127.0.0.1:{leader.port}")
        wait_until("it votes again", lambda: (follower.status() or {}).get("voters") == [1, 2, 3])
        assert ask(follower, "JOBS") == jobs
        assert "snapshot_install" in follower.log_text()

        code, output = run_raftkv("backup", backup, "--at", f":{leader.port}")
        assert code == 0, output

    restored = Cluster(tmp_path / "restored", 1, *flags)
    [member] = restored
    code, output = run_raftkv("restore", backup, "--data", member.data, "--peer-port", member.peer_port)
    assert code == 0, output
    with restored:
        assert ask(restored.wait_leader(), "JOBS") == jobs


@pytest.mark.processes
def test_a_new_member_restarts_before_its_first_write(tmp_path):
    with Cluster(tmp_path, 1, *flags_of(NoSlices)) as cluster:
        cluster.wait_leader()
        restart(cluster, stop_cleanly)
        assert jobs_at(cluster) == [[]]


@pytest.mark.long
@pytest.mark.processes
@pytest.mark.internal_errors("WrongReturnValue", "has no restore")
@pytest.mark.parametrize(
    "form", [each for each in WRONG if each.machine is not RestoreReturnsState], ids=lambda form: form.machine.__name__
)
def test_a_member_names_a_wrong_form_and_keeps_serving(form, tmp_path):
    with Cluster(tmp_path, 1, *flags_of(form.machine)) as cluster:
        member = cluster.wait_leader()
        for command in (["ADD", "job"], ["JOBS"], ["SAVE"]):
            if command[0] == form.fails:
                with pytest.raises(ReplyError, match=r"WrongReturnValue|snapshot\(\) returned|no restore"):
                    ask(member, *command)
            else:
                ask(member, *command)
        restart(cluster, kill)
        wait_until("the log names the callback", lambda: form.says in member.log_text())
        assert "member_failed" not in member.log_text()


@pytest.mark.long
@pytest.mark.processes
def test_a_restore_that_returns_the_state_stops_the_start(tmp_path):
    with Cluster(tmp_path, 1, *flags_of(RestoreReturnsState)) as cluster:
        member = cluster.wait_leader()
        assert [ask(member, "ADD", "job"), ask(member, "SAVE")] == [b"OK"] * 2
        member.kill()
        member.start()
        assert member.wait_exit(60) != 0
        assert "restore() returned an object of type set" in member.log_text()
        assert "let restore() replace the whole state" in member.log_text()


@pytest.mark.processes
@pytest.mark.internal_errors("WrongReturnValue")
def test_a_generator_changes_the_state_as_in_released_versions(tmp_path):
    with Cluster(tmp_path, 1, *flags_of(WriteGenerator)) as cluster, cluster.wait_leader().client() as client:
        with pytest.raises(ReplyError, match="WrongReturnValue"):
            client("ADD", "alone")
        client("MULTI")
        client("ADD", "in a transaction")
        assert client("EXEC") == [b"OK"]
        assert client("JOBS") == [b"in a transaction"]
