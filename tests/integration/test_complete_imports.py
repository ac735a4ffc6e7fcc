"""An import or a restore is complete, or fails. With real members, in one shard and in two."""

import contextlib
import signal
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.import_export.files import key, rdb
from tests.integration.cluster import Client, ReplyError, wait_until
from tests.integration.groups import GroupedCluster
from tests.redis_machine.rdb.made import payload, string
from tests.support import archives
from tests.support.effects import call
from tests.support.migrating import begin, finish
from tests.support.redis_server import start_redis_server

pytestmark = [pytest.mark.processes, pytest.mark.long]


def raftkv(*words, code=0):
    return " ".join(archives.raftkv(*words, code=code).split())


@pytest.fixture(scope="module", params=[1, 2], ids=["one shard", "two shards"])
def cluster(tmp_path_factory, request):
    with GroupedCluster(tmp_path_factory.mktemp("members"), (1,) * request.param) as cluster:
        if request.param == 2:
            raftkv("spread", "--db", 0, "--yes", "--at", f":{cluster.members[1].port}")
        yield cluster


@pytest.fixture
def member(cluster):
    call(cluster.members[1], "FLUSHALL")
    call(cluster.members[1], "FUNCTION", "FLUSH")
    return cluster.members[1]


def dump(path, *records, **strings):
    keys = (key(name.encode(), payload(0, string(text))) for name, text in strings.items())
    path.write_bytes(rdb(10, *records, *keys))
    return path


def test_a_final_dump_does_not_silently_keep_the_values_of_a_trial(tmp_path, member):
    at = "--at", f":{member.port}"
    raftkv("import", dump(tmp_path / "trial.rdb", a=b"trial", b=b"trial"), *at)
    final = dump(tmp_path / "final.rdb", a=b"final", b=b"final", c=b"final")
    assert "add --replace" in raftkv("import", final, *at, code=1)
    raftkv("import", final, *at, "--replace")
    assert call(member, "MGET", "a", "b", "c") == [b"final"] * 3


def test_a_library_of_a_trial_counts_too(tmp_path, member):
    code = b"#!lua name=lib\nredis.register_function('f', function() return %d end)"
    raftkv("import", dump(tmp_path / "trial.rdb", b"\xf5" + string(code % 1)), "--at", f":{member.port}")
    raftkv("import", dump(tmp_path / "final.rdb", b"\xf5" + string(code % 2)), "--at", f":{member.port}", code=1)


def test_only_the_same_files_resume_an_interrupted_import(tmp_path, member):
    """The trial stops at a database that the cluster lacks."""
    trial = tmp_path / "trial.rdb"
    trial.write_bytes(rdb(10, key(b"a", payload(0, string(b"trial"))), b"\xfe\x14", key(b"b", payload(0, string(b"")))))
    raftkv("import", trial, "--at", f":{member.port}", code=2)
    assert call(member, "EXISTS", "a", "raftkv:import") == 2
    raftkv("import", dump(tmp_path / "final.rdb", a=b"final"), "--at", f":{member.port}", code=1)


@pytest.mark.redis
def test_an_import_whose_source_does_not_answer_stays_open(member):
    with start_redis_server("--repl-diskless-sync-delay", "0") as port, Client(port) as redis:
        words = "import", f"redis://127.0.0.1:{port}", "--at", f":{member.port}"
        redis("SET", "early", 1)
        importer = begin(*words)
        try:
            assert any("following" in line for line in importer.stdout)
            redis("CONFIG", "SET", "maxclients", 1)
            redis("CLIENT", "KILL", "TYPE", "replica")
            redis("SET", "late", 1)
            importer.send_signal(signal.SIGINT)
            assert "the import is incomplete" in " ".join(finish(importer, 2).split())
        finally:
            importer.kill()
        redis("CONFIG", "SET", "maxclients", 100)
        raftkv(*words, "--until-synced")
    assert call(member, "EXISTS", "early", "late") == 2


def test_a_running_worker_gets_only_the_open_jobs_of_a_restored_stream(tmp_path, member):
    jobs, done = 20_000, 19_990
    with member.client() as client:
        client.send_all(("XADD", "jobs", f"{n}-1", "job", f"pay order {n}") for n in range(1, jobs + 1))
        for _ in range(jobs):
            client.receive()
        client("XGROUP", "CREATE", "jobs", "g", f"{done}-1")
        client("FT.CREATE", "index", "SCHEMA", "a", "TEXT")
        client("SET", "kept", "old")
        client("SET", "text", b"x" * 3_000_000)
        raftkv("backup", f":{member.port}", tmp_path / "backup")
        client("FLUSHALL")
        client("FT.CREATE", "index", "SCHEMA", "a", "TEXT")
        client("SET", "kept", "new")
        got, lengths = [], set()

        def has_all():
            has_ended = restore.done()
            lengths.add(client("STRLEN", "text"))
            with contextlib.suppress(ReplyError):
                for _, messages in client("XREADGROUP", "GROUP", "g", "w", "COUNT", 100, "STREAMS", "jobs", ">") or ():
                    got.extend(message_id for message_id, _ in messages)
            return has_ended

        with ThreadPoolExecutor() as threads:
            restore = threads.submit(raftkv, "restore", tmp_path / "backup", "--keys", "*", "--into", f":{member.port}")
            wait_until("the restore ends", has_all, 120)
        restore.result()
        assert got == [b"%d-1" % n for n in range(done + 1, jobs + 1)]
        assert lengths == {0, 3_000_000}
        assert client("GET", "kept") == b"new"


def test_a_string_may_exceed_the_limit_of_a_transaction(tmp_path):
    text = bytes(range(256)) * 40_000
    with GroupedCluster(tmp_path, (1,), "--peer-frame-bytes-max", str(5 << 20)) as cluster:
        raftkv("import", dump(tmp_path / "large.rdb", a=text), "--at", f":{cluster.members[1].port}")
        assert call(cluster.members[1], "STRLEN", "a") == len(text)
