"""Backups and the archive in a real S3 server, encrypted. `tests/faults/` also kills the server."""

import gc
import os
import signal
import subprocess

import pytest

from raftkv.storage.fetcher import Fetcher
from raftkv.storage.files import PIECE_BYTES
from tests.integration.cluster import Cluster, wait_until
from tests.support.archives import flags, persistence, raftkv, restored, wait_archived
from tests.support.keys import new_key
from tests.support.s3 import S3Server

pytestmark = [pytest.mark.processes, pytest.mark.long]


@pytest.fixture(scope="module")
def s3(tmp_path_factory):
    with S3Server(tmp_path_factory.mktemp("s3")) as server:
        yield server


@pytest.mark.parametrize("is_bucket", [False, True])
def test_a_bucket_does_what_a_directory_does(s3, tmp_path, is_bucket):
    top = "s3://backups/a b/ä+%20#?" if is_bucket else str(tmp_path)
    store, large = Fetcher().store(top), os.urandom(2 * PIECE_BYTES + 1)
    store.prepare(f"{top}/in")
    for name, data in (("in/large", large), ("in/small", b"x"), ("in/empty", b""), ("inner", b"y")):
        with store.put(f"{top}/{name}") as append:
            append(data)
        assert (store.size(f"{top}/{name}"), b"".join(store.get(f"{top}/{name}"))) == (len(data), data)

    def fail(data):
        with store.put(f"{top}/in/unfinished") as append:
            append(data)
            raise KeyError

    for data in (b"x", large):
        with pytest.raises(KeyError):
            fail(data)
    gc.collect()
    store.delete(f"{top}/in/small")
    assert (store.list(top), store.list(f"{top}/none")) == (["in", "inner"], [])
    assert store.list(f"{top}/in") == store.list(f"{top}/in", is_flat=True) == ["empty", "large"]
    for read in (store.size, lambda path: list(store.get(path))):
        with pytest.raises(FileNotFoundError):
            read(f"{top}/in/small")


def test_keys_come_back_from_an_encrypted_archive(s3, tmp_path):
    archive, key = "s3://backups/shop/", ("--key-file", tmp_path / "key")
    with Cluster(tmp_path, 1, *flags(archive, "--backup-encrypt-to", new_key(tmp_path / "key"))) as cluster:
        member = cluster.wait_leader()
        wait_archived(member)
        with member.client() as client:
            client("SET", "orders:1", "lamp")
            client("FLUSHALL")
            raftkv("restore", archive, "--before", "FLUSHALL", "--keys", "*", "--into", f":{member.port}", *key)
            assert client("GET", "orders:1") == b"lamp"
    assert "SET orders:1 lamp" in raftkv("history", archive, "--keys", "orders:*", *key)
    assert "--key-file FILE" in raftkv("history", archive, code=2)
    assert "does not exist" in raftkv("history", "s3://backups/sho", code=2)


def test_a_backup_goes_into_a_bucket_and_the_program_age_reads_it(s3, tmp_path):
    subprocess.run(["age-keygen", "-o", tmp_path / "key"], check=True, capture_output=True)
    public = subprocess.run(["age-keygen", "-y", tmp_path / "key"], check=True, capture_output=True, text=True).stdout
    backup, key, value = "s3://backups/by-hand/monday", ("--key-file", tmp_path / "key"), os.urandom(PIECE_BYTES)
    with Cluster(tmp_path, 1) as cluster:
        member = cluster.wait_leader()
        with member.client() as client:
            client("SET", "large", value)
        raftkv("backup", f":{member.port}", backup, "--encrypt-to", public)
        assert "exists already" in raftkv("backup", f":{member.port}", backup, code=2)
        assert "is a directory" in raftkv("backup", f":{member.port}", "s3://backups/by-hand", code=2)
    assert "backup is sound" in raftkv("backup", "--verify", backup, *key)
    with restored(tmp_path / "new", backup, *key) as new:
        assert new("GET", "large") == value
    stored = b"".join(Fetcher().store(backup).get(backup))
    subprocess.run(["age", "-d", "-i", tmp_path / "key", "-o", tmp_path / "plain"], input=stored, check=True)
    assert "backup is sound" in raftkv("backup", "--verify", tmp_path / "plain")


@pytest.mark.parametrize(
    ("bucket", "variables", "said"),
    [("backups", {"AWS_SECRET_ACCESS_KEY": "wrong"}, "SignatureDoesNotMatch"), ("missing", {}, "NoSuchBucket")],
)
def test_a_store_that_refuses_is_not_called_safe(s3, tmp_path, monkeypatch, bucket, variables, said):
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    with Cluster(tmp_path, 1, *flags(f"s3://{bucket}/refused")) as cluster:
        member = cluster.wait_leader()
        wait_until("INFO tells", lambda: said in persistence(member)["backup_problem"])
        assert persistence(member)["backup_safe_time"] == "0"
        assert said in raftkv("status", f":{member.port}")
    assert said in raftkv("history", f"s3://{bucket}/refused", code=2)


def test_a_member_stops_while_the_store_hangs(tmp_path):
    with S3Server(tmp_path / "s3") as server, Cluster(tmp_path, 1, *flags("s3://backups")) as cluster:
        member = cluster.wait_leader()
        wait_archived(member)
        server.process.send_signal(signal.SIGSTOP)
        with member.client() as client:
            client("SET", "a", 1)
            wait_until("INFO tells", lambda: "is slow, or hangs" in persistence(member)["backup_problem"])
            assert int(persistence(member)["backup_safe_index"]) < member.status()["commit"]
        assert member.terminate() == 0
