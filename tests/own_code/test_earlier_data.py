"""Data that earlier releases have written with the mistakes of `storing.py` and `tests/support/visits.py`."""

import pytest

from tests.faults.topology import check_out
from tests.integration.cluster import Cluster, ReplyError, wait_until
from tests.integration.test_old_releases import is_active
from tests.support.forked import run_raftkv
from tests.support.releases import LAST_RELEASE, RELEASES, restart_all_with, use_release

pytestmark = [pytest.mark.processes, pytest.mark.long]

PAYMENTS = ["STORE_SUBCLASS a", "STORE_ATTRIBUTE a", "CHARGE_UNTYPED b", "STORE_CARD a"]
VISITS = ["VISIT a", "COUNT a", "VISIT b"]
FORMAT = f"data format {RELEASES[LAST_RELEASE].data_format}"


def pipeline(member, lines):
    with member.client() as client:
        client.send_all(line.split() for line in lines)
        return [client.receive() for _ in lines]


def restart(cluster, member, checkout):
    member.kill()
    use_release(member, checkout)
    member.start()
    cluster.wait_linked()


def assert_verified(cluster):
    cluster.wait_equal()
    leader = cluster.wait_leader()

    def all_have_answered():
        status, output = run_raftkv("member", "verify", "--at", f":{leader.port}")
        assert "do not have the same data" not in output
        return status == 0 and "busy" not in output

    wait_until("all members are compared", all_have_answered)


@pytest.mark.internal_errors("storing would")
@pytest.mark.parametrize(
    ("machine", "writes", "reads"),
    [
        ("tests.own_code.storing:Payments", PAYMENTS, ["PAID a", "PAID b"]),
        ("tests.support.visits:YieldsLiveState", VISITS, ["COUNT a", "COUNT b"]),
    ],
    ids=["Machine", "StateMachine"],
)
def test_a_held_upgrade_with_sessions_is_verified_and_rolled_back(tmp_path, machine, writes, reads):
    checkout, cluster = check_out(LAST_RELEASE), Cluster(tmp_path, 3, "--machine", machine)
    first, *others = cluster
    for member in cluster:
        use_release(member, check_out("0.16.0") if writes is PAYMENTS else checkout)

    def write(member, writes):
        cluster.wait_leader()
        [session] = pipeline(member, ["RAFT.SESSION OPEN"])
        pipeline(member, [*writes, f"RAFT.ONCE {session} 1 {writes[-1]}"])
        return pipeline(member, reads)

    with cluster:
        acknowledged = write(first, writes)
        if writes is PAYMENTS:  # 0.17.0 refuses all but the last, once its format is in force
            restart_all_with(cluster, checkout)
            wait_until("0.17.0 is active", lambda: all(each.status() and is_active(each, FORMAT) for each in cluster))
        restart(cluster, first, None)
        assert_verified(cluster)
        assert pipeline(first, reads) == acknowledged
        acknowledged = write(first, writes[-1:] if writes is PAYMENTS else writes)
        assert_verified(cluster)
        first.terminate()
        use_release(first, checkout)
        first.start()
        cluster.wait_linked()
        assert_verified(cluster)

        for member in (first, *others):
            restart(cluster, member, None)
        leader = cluster.wait_leader()
        wait_until("it is final", lambda: run_raftkv("upgrade", "finalize", "--yes", "--at", f":{leader.port}")[0] == 0)
        restart(cluster, first, None)
        assert_verified(cluster)
        assert pipeline(first, reads) == acknowledged
        if writes is PAYMENTS:
            with pytest.raises(ReplyError, match="TypeError"):
                pipeline(first, writes)
