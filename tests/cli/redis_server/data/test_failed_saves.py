"""A backup job never gets an old dump, and the last good one is kept."""

import shutil
import subprocess

import pytest

from tests.cli.redis_server.data.volume import LAST_GOOD, dump_of
from tests.faults.topology import check_out
from tests.support.forked import run_raftkv
from tests.support.releases import LAST_RELEASE
from tests.support.tiers import deep
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.processes, pytest.mark.long]


def run_job(volume):
    job = f"redis-cli -p {volume.port} save && cp dump.rdb ../backup.rdb"
    return subprocess.run(job, shell=True, cwd=volume.path, capture_output=True, text=True, check=False)


def status(volume):
    return " ".join(run_raftkv("status", "--check", f":{volume.port}")[1].split())


def check_job_fails(volume, cause, kept=LAST_GOOD):
    good = (volume / "../backup.rdb").read_bytes()
    job = run_job(volume)
    assert job.returncode
    assert cause in job.stdout
    assert str(volume / kept) in job.stdout
    assert (volume / kept).read_bytes() == good


@pytest.mark.parametrize(("shortage", "cause"), [("memory", "free memory"), ("disk", "no room")])
def test_the_job_fails_and_the_status_warns_until_a_save_succeeds(volume, lacks, shortage, cause):
    server = volume.server(lacks=str(lacks)).ready()
    assert run_job(volume).returncode == 0
    lacks.write_text(shortage)
    for night in range(2):
        server("SET", night, 1)
        check_job_fails(volume, cause)
    assert cause in status(volume)
    lacks.unlink()
    assert run_job(volume).returncode == 0
    assert cause not in status(volume)
    assert volume.keys_of_redis() == {b"0", b"1"}
    assert volume.names() == ["dump.rdb", "member"]


def test_the_job_fails_without_a_quorum(make_members):
    (volume, flags), (other, other_flags) = make_members(2).items()
    server, peer = volume.server(*flags, "--save", ""), other.server(*other_flags)
    server.ready()
    assert run_job(volume).returncode == 0
    peer.kill()
    check_job_fails(volume, "no quorum has confirmed")
    other.server(*other_flags).ready()
    assert "no quorum has confirmed" in status(volume)
    assert run_job(volume).returncode == 0
    assert "no quorum has confirmed" not in status(volume)


@pytest.mark.parametrize("crashes", [False, True])
def test_the_job_fails_if_the_disk_has_no_room_for_a_directory(volume, lacks, crashes):
    fault = {"kind": "full", "at": 1, "only": "mkdir .*set-aside", "lacks": str(lacks)}
    server = volume.server(**fault).ready()
    assert run_job(volume).returncode == 0
    lacks.write_text("disk")
    if crashes:
        server.kill()
        volume.server(**fault).ready()
    check_job_fails(volume, "no room", kept="dump.rdb.raftkv-last")


def test_the_error_names_a_dump_that_cannot_be_moved(volume, lacks):
    server = volume.server(kind="full", at=1, only="rename .*rdb", after=str(lacks)).ready()
    server("SAVE")
    lacks.touch()
    assert "Do not copy" in server.failed_save()


def test_a_failed_bgsave_sets_the_dump_aside_but_an_automatic_save_does_not(volume, lacks):
    server = volume.server(lacks=str(lacks)).ready()
    server("SAVE")
    saved = server("LASTSAVE")
    lacks.write_text("memory")
    server("CONFIG", "SET", "save", "1 0")
    wait_until("the automatic save has failed", lambda: server.events("dump_not_saved"))
    assert "free memory" in status(volume)
    assert list(volume.redis_files("set-aside")) == ["dump.rdb"]
    server("BGSAVE")
    wait_until("it has ended", lambda: server.info("rdb_bgsave_in_progress") == "0")
    assert list(volume.redis_files("set-aside")) == [LAST_GOOD]
    assert server("LASTSAVE") == saved


def test_no_run_prunes_the_last_good_dump_until_a_save_succeeds(volume, lacks):
    server = volume.server(lacks=str(lacks)).ready()
    assert run_job(volume).returncode == 0
    good = (volume / "dump.rdb").read_bytes()
    lacks.write_text("disk")
    for end in ("kill", "stop"):
        check_job_fails(volume, "no room")
        server("SET", end, 1)
        server.fetch(volume / "dump.rdb")
        getattr(server, end)()
        server = volume.server(lacks=str(lacks)).ready()
    (volume / "dump.rdb").write_bytes(theirs := dump_of(owner=b"redis"))
    check_job_fails(volume, "no room")
    assert (volume / "set-aside/dump.rdb").read_bytes() == theirs
    lacks.unlink()
    server("SAVE")
    assert (volume / "set-aside/dump.rdb.raftkv-3").read_bytes() == good


@pytest.mark.deep
def test_a_new_dump_follows_without_changes(volume, lacks):
    server = volume.server(lacks=str(lacks)).ready()
    server("SAVE")
    lacks.write_text("memory")
    server.failed_save()
    lacks.unlink()
    wait_until("it has saved", lambda: server.info("rdb_saves") == "2", 180)
    assert volume.names() == ["dump.rdb", "member"]


@pytest.mark.parametrize("end", [deep("stop"), "kill"])
def test_a_held_upgrade_can_be_rolled_back_after_a_failed_save(volume, lacks, end):
    old = check_out(LAST_RELEASE)
    volume.released_server(old).ready().stop()
    server = volume.server("--cluster-upgrade", "manual", lacks=str(lacks)).ready()
    assert run_job(volume).returncode == 0
    server("SET", "later", 1)
    lacks.write_text("memory")
    check_job_fails(volume, "free memory")
    getattr(server, end)()
    assert volume.released_server(old).ready()("SAVE") == b"OK"
    assert volume.keys_of_redis() == {b"later"}
    assert not (volume / LAST_GOOD).exists()


@pytest.mark.parametrize("rescue", ["save", "fetch", "stop"])
@pytest.mark.parametrize("has_snapshot", [False, True])
def test_a_member_whose_directory_was_emptied_saves_its_data(volume, rescue, has_snapshot):
    server = volume.server().ready()
    server("SET", "key", 1)
    if has_snapshot:
        server("RAFT.SNAPSHOT", "NOW")

    def is_emptied():  # a member that has just started still creates files
        for path in volume.path.iterdir():
            shutil.rmtree(path, ignore_errors=True)
        return not any(volume.path.iterdir())

    wait_until("the directory is empty", is_emptied)
    {"save": lambda: server("SAVE"), "fetch": lambda: server.fetch(volume / "dump.rdb"), "stop": server.stop}[rescue]()
    server.kill()
    refused = volume.server()
    assert "the others were deleted" in refused.refusal()
    refused.follow_remedy()
    assert volume.server().ready()("KEYS", "*") == [b"key"]
