"""The archive of real members on a disk that is not mounted, beside another cluster's, or of an older version."""

import errno
import os
import shutil

import pytest

from raftkv.storage.archive import ArchiveOwner, archive_of
from raftkv.storage.archive_place import ArchivePlace
from raftkv.storage.files import Files
from raftkv.storage.stores import Directory
from tests.integration.cluster import Cluster, wait_until
from tests.support.archives import flags, persistence, raftkv, values_at, wait_archived
from tests.support.keys import new_key


def live(cluster, *commands):
    with cluster:
        leader = cluster.wait_leader()
        with leader.client() as client:
            for command in commands:
                client(*command.split())
        wait_archived(leader)
        cluster.wait_equal()
        for member in cluster:
            with member.client() as client:
                client("SAVE")  # so the log cannot be compared with the archive
        assert {member.terminate() for member in cluster} == {0}


@pytest.mark.long
@pytest.mark.processes
def test_a_member_that_starts_before_the_disk_is_mounted_waits_for_it(tmp_path):
    disk = tmp_path / "mnt"
    [member] = cluster = Cluster(tmp_path, 1, *flags(disk / "backups" / "raftkv"))
    live(cluster, "SET a 1")
    disk.rename(tmp_path / "unmounted")
    disk.mkdir()
    with cluster:
        wait_until("INFO tells", lambda: "Mount its disk" in persistence(member).get("backup_problem", ""))
        disk.rmdir()  # so it is still empty
        (tmp_path / "unmounted").rename(disk)
        wait_archived(member)


@pytest.mark.long
@pytest.mark.processes
def test_an_archive_that_was_deleted_begins_anew_with_a_warning(tmp_path):
    [member] = cluster = Cluster(tmp_path, 1, *flags(tmp_path / "archive"))
    live(cluster, "SET a 1")
    shutil.rmtree(*(tmp_path / "archive").iterdir())
    live(cluster)
    assert member.log_text().count("archive_gone") == 1
    assert values_at(tmp_path / "archive") == {b"a": b"1"}


def test_an_empty_mount_point_is_not_taken_for_its_disk(tmp_path):
    class Mounted(Files):
        def mount_point(self, path):
            return str(tmp_path)

    ArchivePlace(Mounted(), str(tmp_path), str(tmp_path)).check()
    with pytest.raises(OSError, match=f"{tmp_path} is not mounted"):
        ArchivePlace(Files(), str(tmp_path), str(tmp_path)).check()
    (tmp_path / "ARCHIVE").unlink()
    ArchivePlace(Files(), str(tmp_path), str(tmp_path)).check()


@pytest.mark.long
@pytest.mark.processes
@pytest.mark.parametrize("is_of_0_3_0", [False, True])
def test_two_clusters_with_the_same_id_keep_their_own_archives(tmp_path, is_of_0_3_0):
    archive = tmp_path / "archive"
    cluster = Cluster(tmp_path / "running", 2, *flags(archive))  # a single member would get a random id
    for name, key in (("one", "a"), ("other", "b"), ("one", "c"), ("other", "d")):
        (tmp_path / name).mkdir(exist_ok=True)
        (tmp_path / name).rename(tmp_path / "running")
        live(cluster, f"SET {key} 1")
        (tmp_path / "running").rename(tmp_path / name)
        for mark in archive.glob("*/*.history") if is_of_0_3_0 else ():
            mark.unlink()
    assert len({folder.name[:-1] for folder in archive.iterdir()}) == 1
    assert [sorted(values_at(folder)) for folder in sorted(archive.iterdir())] == [[b"a", b"c"], [b"b", b"d"]]


def test_two_clusters_that_begin_at_the_same_moment_do_not_share_a_folder(tmp_path):
    class Racing(Directory):
        def put(self, path, size_bytes=0):
            (tmp_path / "shop-1" / "bb.history").touch()
            return super().put(path, size_bytes)

    owner = ArchiveOwner("shop", "aa", str)
    with pytest.raises(OSError, match="another cluster"):
        archive_of(Racing(Files()), str(tmp_path), owner)
    assert archive_of(Racing(Files()), str(tmp_path), owner).directory.endswith("shop-2")
    assert os.listdir(tmp_path / "shop-1") == ["bb.history"]


def test_two_members_that_begin_at_the_same_moment_share_a_folder(tmp_path):
    owner = ArchiveOwner("shop", "aa", str)

    class Overtaken(Files):
        def rename(self, source, target):
            archive_of(Directory(Files()), str(tmp_path), owner)
            super().rename(source, target)

    assert archive_of(Directory(Overtaken()), str(tmp_path), owner).directory.endswith("shop-1")
    assert os.listdir(tmp_path / "shop-1") == ["aa.history"]


def test_the_group_of_the_directory_may_write_the_archive(tmp_path):
    tmp_path.chmod(0o2775)
    (tmp_path / "old-1").mkdir(0o750)
    for name in ("old", "new"):
        archive = archive_of(Directory(Files()), str(tmp_path), ArchiveOwner(name, "aa", str))
        assert os.stat(archive.directory).st_mode & 0o7777 == 0o2770


def test_a_folder_that_only_another_user_may_write_does_not_stop_the_archive(tmp_path):
    class OtherUser(Files):
        def share_with_group(self, directory):
            return not directory.endswith("-1")

    (tmp_path / "shop-1").mkdir()
    assert archive_of(Directory(OtherUser()), str(tmp_path), ArchiveOwner("shop", "aa", str)).directory.endswith(
        "shop-2"
    )


def test_a_directory_without_renaming_fails_before_it_gets_a_backup(tmp_path):
    class Bucket(Files):
        def rename(self, *_):
            raise OSError(errno.ENOSYS, "Function not implemented")

        unlink = rename

    for _ in range(3):
        with pytest.raises(OSError, match="not implemented"):
            archive_of(Directory(Bucket()), str(tmp_path), ArchiveOwner("shop", "aa", str))
    assert [path.stat().st_size for path in tmp_path.glob("*/*")] == [0]


@pytest.mark.long
@pytest.mark.processes
def test_encryption_begins_in_the_middle_of_an_archive(tmp_path):
    archive, public = tmp_path / "archive", new_key(tmp_path / "key")
    [member] = cluster = Cluster(tmp_path, 1, *flags(archive))
    live(cluster, "SET a 1")
    member.env["RAFTKV_BACKUP_ENCRYPT_TO"] = public
    live(cluster, "SET b 1")
    assert "log.age is encrypted" in raftkv("history", archive, "--keys", "*", code=2)
    assert "SET b 1" in raftkv("history", archive, "--keys", "*", "--key-file", tmp_path / "key")


@pytest.mark.long
@pytest.mark.processes
@pytest.mark.parametrize(
    ("more", "said"),
    [
        (["gs://bucket/x"], "s3://BUCKET/PREFIX"),
        (["s3:/bucket/x"], "s3://BUCKET/PREFIX"),
        (["s3://key:SECRET@bucket/x"], "AWS_ACCESS_KEY_ID"),
        (["s3://bucket/../x"], "s3://BUCKET/PREFIX"),
        (["archive", "--backup-encrypt-to", "AGE-SECRET-KEY-1"], "is no public key"),
    ],
)
def test_a_wrong_address_or_key_stops_the_start(tmp_path, monkeypatch, more, said):
    monkeypatch.chdir(tmp_path)
    [member] = Cluster(tmp_path, 1, "--backup-directory", *more)
    endpoint = f"http://127.0.0.1:{member.port}"
    member.env = {"AWS_ACCESS_KEY_ID": "a", "AWS_SECRET_ACCESS_KEY": "b", "AWS_ENDPOINT_URL": endpoint}
    member.start()
    assert member.wait_exit() == 2
    assert said in member.log_text()
    assert "SECRET@" not in member.log_text()
    assert "SECRET-KEY" not in member.log_text()
    assert os.listdir(tmp_path) == ["member1"]
