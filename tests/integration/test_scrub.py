"""A byte changes in a file of a running member. The member finds, reports and repairs it, and continues to serve."""

from pathlib import Path

import pytest

from tests.integration.cluster import Cluster, Member, wait_until
from tests.integration.test_old_copies import fork, problems_of
from tests.support.archives import wait_archived

pytestmark = pytest.mark.processes


SCRUBBING = ("--storage-scrub-interval-s", "1", "--storage-segment-bytes", "65536")


def damage(member: Member, text: bytes) -> Path:
    """Change the first byte of `text` in the log, and return the segment."""
    segment = next(each for each in sorted(member.data.glob("*.wal")) if text in each.read_bytes())
    with segment.open("r+b") as file:
        file.seek(file.read().index(text))
        file.write(b"\xff")
    return segment


def wait_logged(member: Member, event: str, times: int = 1) -> None:
    wait_until(event, lambda: member.log_text().count(f" {event} ") >= times, 60)


@pytest.mark.long
def test_all_members_repair_their_logs_under_load_and_start_again(tmp_path: Path) -> None:
    archive = ("--backup-directory", str(tmp_path / "archive"), "--backup-log-every", "1s")
    with Cluster(tmp_path, 3, *SCRUBBING, *archive) as cluster:
        with cluster.wait_leader().client() as client:
            for number in range(30):
                client("SET", f"key:{number}", "x" * 10_000)
            wait_archived(cluster.wait_leader())
            damaged = [damage(member, b"key:%d" % (9 * member.id)) for member in cluster]
            wait_until("they are gone", lambda: client("INCR", "n") and not any(map(Path.exists, damaged)), 60)
            count = client("GET", "n")
        wait_until("only the disks are reported", lambda: problems_of(*cluster) == ["disk_damaged"])
        for member in cluster:
            member.kill()
        for member in cluster:
            member.start()
        cluster.wait_linked()
        with cluster.wait_leader().client() as client:
            assert (client("DBSIZE"), client("GET", "n")) == (31, count)


@pytest.mark.long
def test_the_newest_segment_of_an_idle_member_is_repaired_even_without_entries(tmp_path: Path) -> None:
    with Cluster(tmp_path, 1, *SCRUBBING) as cluster:
        member = cluster.wait_leader()
        with member.client() as client:
            client("SET", "key", "value")
        for times, text in enumerate((b"value", b""), 1):
            segment = damage(member, text)
            wait_logged(member, "log_repaired", times)
            wait_until("it is gone", lambda segment=segment: not segment.exists())
        member.kill()
        member.start()
        with cluster.wait_leader().client() as client:
            assert client("GET", "key") == b"value"


@pytest.mark.long
def test_no_segment_is_dropped_for_a_snapshot_that_cannot_be_read_back(tmp_path: Path) -> None:
    with Cluster(tmp_path, 1, *SCRUBBING) as cluster:
        member = cluster.wait_leader()
        with member.client() as client:
            client("SAVE")
            older = max(member.data.glob("snapshots/*.snap")).read_bytes()
            client("SET", "key", "value")
            client("SAVE")
        snapshot = max(member.data.glob("snapshots/*.snap"))
        (tmp_path / "older").write_bytes(older)  # its checksums are right, so the scrub does not replace it first
        (tmp_path / "older").replace(snapshot)
        segment = damage(member, b"value")
        wait_logged(member, "log_not_repaired")
        assert segment.exists()
        wait_logged(member, "log_repaired")
        assert snapshot.read_bytes() != older


@pytest.mark.long
def test_a_gap_in_the_archive_is_reported(tmp_path: Path) -> None:
    archive = tmp_path / "archive"
    with Cluster(tmp_path, 1, *SCRUBBING, "--backup-directory", str(archive), "--backup-log-every", "1s") as cluster:
        member = cluster.wait_leader()
        wait_archived(member)
        away = archive.rename(tmp_path / "away")
        archive.touch()
        wait_logged(member, "archive_failed")
        with member.client() as client:
            client("SET", "key", "value")
        damage(member, b"value")
        wait_logged(member, "log_repaired")
        archive.unlink()
        away.rename(archive)
        wait_until("it is reported", lambda: problems_of(member) == ["archive_gap", "disk_damaged"])


@pytest.mark.long
@pytest.mark.internal_errors("data_differs")
def test_a_member_that_differs_only_reports_its_damage(tmp_path: Path) -> None:
    with Cluster(tmp_path, 3, *SCRUBBING) as cluster:
        fork(cluster, 1)
        third = cluster.members[3]
        segment = damage(third, b"lost")
        wait_logged(third, "log_not_repaired")
        assert "log_damaged" in problems_of(third)
        assert segment.exists()
        assert not list(third.data.glob("snapshots/*"))


def test_a_damaged_snapshot_is_replaced_by_a_new_one(tmp_path: Path) -> None:
    with Cluster(tmp_path, 1, "--storage-scrub-interval-s", "1") as cluster:
        member = cluster.wait_leader()
        with member.client() as client:
            client("SET", "key", "x" * 100_000)
            client("SAVE")
            [damaged] = member.data.glob("snapshots/*.snap")
            with damaged.open("r+b") as file:
                file.seek(50_000)
                file.write(b"\xff")
            client("SET", "other", "1")
            wait_until("it is told", lambda: "scrub_found_damage" in member.log_text())
            wait_until("it is gone", lambda: not damaged.exists())
            told = member.log_text().index("scrub_found_damage")
            wait_until("a pass finds all sound", lambda: "damaged=0" in member.log_text()[told:])
        member.kill()
        member.start()
        cluster.wait_leader()
        with member.client() as client:
            assert client("GET", "key") == b"x" * 100_000
