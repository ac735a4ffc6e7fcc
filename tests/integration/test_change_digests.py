"""Change digests in the files of real members: the archive, skipped entries, and the repair of a divergence.

The upgrade from 0.17.0 is held, so each member executes the writes of the `Machine`."""

from contextlib import contextmanager

import pytest

from tests.faults.topology import check_out
from tests.integration.cluster import Cluster, wait_until
from tests.support.archives import archives, restored, wait_archived
from tests.support.forked import run_raftkv
from tests.support.releases import use_release

pytestmark = [pytest.mark.slow, pytest.mark.long]


def code(name):
    return "--machine", f"tests.support.edited_code:{name}"


@contextmanager
def held(cluster, *flags):
    for member in cluster:
        use_release(member, check_out("0.17.0"))
    with cluster:
        ask(cluster.wait_leader(), "OPEN cy")
        for member in cluster:
            assert member.terminate() == 0
        for member in cluster:
            use_release(member, None)
            member.start(*flags)
        yield cluster


def start_with(member, name, *flags):
    member._argv[member._argv.index("--machine") + 1] = code(name)[1]
    member.start(*flags)


def ask(member, line):
    with member.client() as client:
        return client(*line.split())


def test_an_archive_is_restored_on_both_sides_of_an_edit(tmp_path):
    archive, new = tmp_path / "archive", tmp_path / "new"
    archive.mkdir()
    flags = "--backup-directory", str(archive), "--backup-log-every", "1s"
    with held(Cluster(tmp_path / "cluster", 1, *code("Shop")), *flags) as cluster:
        member = cluster.wait_leader()
        wait_archived(member)
        ask(member, "PAY ann bob 10")
        wait_archived(member)
        status, output = run_raftkv("restore", archive, *code("HigherFee"), "--data", new)
        assert status != 0
        assert "the result of pay" in " ".join(output.split())
        assert not new.exists()
        with restored(new, archive, *code("Shop"), serve=code("HigherFee")) as client:
            assert client("BALANCE", "ann") == 90
        with restored(new, archive, *code("HigherFee"), "--accept-replay", serve=code("HigherFee")) as client:
            assert client("BALANCE", "ann") == 89

        assert member.terminate() == 0
        start_with(member, "HigherFee", *flags)
        wait_until("a backup follows the edit", lambda: len(archives(archive)[1].backups) == 2)
        ask(member, "PAY ann bob 10")
        wait_archived(member)
        with restored(new, archive, *code("HigherFee"), serve=code("HigherFee")) as client:
            assert client("BALANCE", "ann") == 78


def test_entries_after_a_skipped_one_may_have_other_results(tmp_path):
    with held(Cluster(tmp_path, 1, *code("Shop"), "--snapshot-idle-bytes-max", "0")) as cluster:
        member = cluster.wait_leader()
        ask(member, "PAY ann bob 10")
        index = member.status()["applied"]
        ask(member, "PAY ann bob 20")
        member.kill()
        start_with(member, "HigherFee")
        assert member.wait_exit() == 3
        assert f"entry {index} changes the result of pay" in member.log_text()
        status, output = run_raftkv("recover", member.data, "--without-entry", index, "--yes")
        assert status == 0, output
        start_with(member, "Shop")
        assert ask(cluster.wait_leader(), "BALANCE bob") == 20


def test_the_steps_of_status_repair_a_divergence_without_a_majority(tmp_path):
    with held(Cluster(tmp_path, 3, *code("Nondeterministic"))) as cluster:
        cluster.wait_linked()
        kept = cluster.wait_leader()
        address = f"127.0.0.1:{kept.port}"

        def status_says(text):
            return text in " ".join(run_raftkv("status", address)[1].split())

        ask(kept, "PAY ann bob 1")
        balance = ask(kept, "BALANCE bob")
        wait_until("it is reported", lambda: status_says("no majority agrees: the result of pay differs"))
        for member in cluster:
            assert member.terminate() == 0
            start_with(member, "Shop")
            cluster.wait_linked()
        if (leader := cluster.wait_leader()) is not kept:
            ask(leader, f"RAFT.TRANSFER_LEADER {kept.id}")
        for member in cluster:
            if member is not kept:
                member.terminate()
                member.start("--rebuild", "yes", "--join", address)
                wait_until("it runs", member.status)
                wait_until("it has joined", lambda member=member: not (member.data / "JOINING").exists())
                cluster.wait_equal()
        assert [ask(member, "PEEK bob") for member in cluster] == [balance] * 3
        wait_until("it is repaired", lambda: status_says("no problems"))
