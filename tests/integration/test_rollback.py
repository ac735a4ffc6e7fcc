"""Each kind of machine returns to the last release while the upgrade is held. `tests/faults/rollback.py` adds load."""

from contextlib import suppress

import pytest

from tests.faults.topology import check_out
from tests.integration.cluster import Cluster, ReplyError
from tests.support.forked import run_raftkv
from tests.support.releases import LAST_RELEASE, use_release

pytestmark = [pytest.mark.processes, pytest.mark.long]

MACHINES = "tests.support.configured_machines"
WORKLOADS = {
    "redis": ("INCR k", "GET k", b"4"),
    "tests.support.tallies:Tallies": ("COUNT k", "TALLY k", 4),
    "register": ("SET x", "GET", b"x"),
    f"{MACHINES}:Seats": ("BUY", "SEATS", [4, 5, 5]),
    f"{MACHINES}:RelativeHits": ("HIT k", "GET k", b"4"),
}
"""Machine -> a write, a read, and its reply after four writes."""


def call(cluster, *lines):
    with cluster.wait_leader().client() as client:
        return [client(*line.split()) for line in lines][-1]


def restart(member, checkout):
    member.kill()
    use_release(member, checkout)
    member.start()


def finalize(member, *flags):
    return run_raftkv("upgrade", "finalize", "--at", f":{member.port}", *flags)


@pytest.mark.parametrize("machine", WORKLOADS)
def test_the_last_release_opens_the_data_until_the_upgrade_is_finalized(tmp_path, machine):
    write, read, expected = WORKLOADS[machine]
    checkout = check_out(LAST_RELEASE)
    cluster = Cluster(tmp_path, 1, "--machine", machine)
    [member] = cluster
    use_release(member, checkout)
    with cluster:
        call(cluster, write)
        assert "nothing is pending" in finalize(member, "--yes")[1]

        restart(member, None)
        call(cluster, write, "RAFT.SNAPSHOT NOW", write)
        assert "With --yes" in finalize(member)[1]

        restart(member, checkout)
        assert call(cluster, write, read) == expected

        restart(member, None)
        call(cluster, read)
        for answer in ("the upgrade is finalized", "nothing is pending"):
            code, output = finalize(member, "--yes")
            assert (code, answer in output) == (0, True), output

        for source in ("log", "snapshot"):
            member.log.write_text("")
            restart(member, checkout)
            assert member.wait_exit(60) == 3, source
            assert "use that release" in member.log_text()
            restart(member, None)
            assert call(cluster, "RAFT.SNAPSHOT NOW", read) == expected


@pytest.mark.internal_errors("Receipt|takes no model")
@pytest.mark.parametrize(
    "release", ["0.8.0", *(pytest.param(each, marks=pytest.mark.deep) for each in ("0.6.0", "0.7.0"))]
)
def test_writes_with_models_that_failed_in_a_release_fail_in_the_replay(tmp_path, release):
    """Each start replays the whole log, and compares the checksums of its entries."""
    checkout = check_out(release)
    cluster = Cluster(tmp_path, 1, "--machine", "tests.support.failing_models:Receipts", "--snapshot-idle-bytes-max=0")
    [member] = cluster
    use_release(member, checkout)

    def total_after_writes():
        for line in ("REPLY", "MAIL 1", "MAIL 0"):
            with suppress(ReplyError):
                call(cluster, line)
        return call(cluster, "TOTAL")

    with cluster:
        assert total_after_writes() == 1
        restart(member, None)
        assert call(cluster, "TOTAL") == 1
        assert total_after_writes() == 112
        restart(member, None)
        assert call(cluster, "TOTAL") == 112
