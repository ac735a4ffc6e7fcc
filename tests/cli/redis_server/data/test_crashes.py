"""A kill, or a full disk, at each file operation of the import, the start, a save and the stop."""

import itertools
import os
import shutil
from contextlib import closing, suppress

import pytest

from raftkv.import_export.rdb_file import RdbFile
from tests.cli.redis_server.data.faulty import HAS_STRUCK
from tests.cli.redis_server.data.volume import NAMES, Volume, dump_of
from tests.integration.cluster import ReplyError
from tests.support.redis_server import encode_command
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.processes, pytest.mark.long]

FLAGS = ("--appendonly", "yes")
THEIRS = {
    "dump.rdb": dump_of(count=b"-100"),
    "appendonly.aof": dump_of(count=b"10") + encode_command([b"INCR", b"count"]),
}
STEPS = r"^(rename|unlink) .*/(member|REDIS_FILES|dump\.rdb|appendonly\.aof(\.manifest)?)$"
"""The operations between which the rules must hold."""


@pytest.mark.parametrize("start", ["first", "later"])
@pytest.mark.parametrize(
    ("kind", "only"),
    [
        pytest.param("kill", STEPS, id="steps"),
        *(pytest.param(kind, "", marks=pytest.mark.deep) for kind in ("kill", "full")),
    ],
)
def test_the_next_start_succeeds_by_itself(volume, tmp_path, start, kind, only):
    for name, content in THEIRS.items():
        (volume / name).write_bytes(content)
    if start == "later":
        volume.server(*FLAGS).ready().stop()
    for at in itertools.count(1):
        with closing(Volume(tmp_path / str(at))) as copy:
            shutil.copytree(volume.path, copy.path, dirs_exist_ok=True)
            if not survives_fault(copy, kind=kind, at=at, only=only):
                break
        shutil.rmtree(copy.path)
    print(f"{at - 1} operations")
    assert at > 4


def survives_fault(volume, **fault):
    """Return False if the run has ended before the fault."""
    faulty, counts = volume.server(*FLAGS, **fault), {11}
    wait_until("the member begins or ends", lambda: '"serving"' in faulty.output or faulty.process.poll() is not None)
    if faulty.process.poll() is None:  # on a full disk, it waits for space
        counts = {11, 12}
        with suppress(OSError, ReplyError):
            counts = {faulty("INCR", "count")}
        faulty.terminate()
    assert "\nTraceback" not in faulty.output
    exported = volume.redis_files().get("appendonly.aof")
    if exported not in (None, THEIRS["appendonly.aof"]):
        with RdbFile(str(volume / "appendonly.aof")) as file:
            assert file.verify(lambda _: None) == len(exported)
    was_imported = (volume / "member").exists()

    server = volume.server(*FLAGS).ready()
    assert int(server("GET", "count")) in counts & {11, 12}, faulty.output
    assert len(server.events("import_started")) == (not was_imported)
    assert volume.has_guard
    assert volume.names() == ["member", "set-aside"]
    assert volume.redis_files("set-aside") == {f"set-aside/{name}": content for name, content in THEIRS.items()}
    return HAS_STRUCK in faulty.output


@pytest.mark.deep
@pytest.mark.parametrize("kind", ["kill", "full"])
def test_a_fault_in_a_save_or_in_the_next_stop_loses_nothing(volume, tmp_path, kind):
    armed, written = tmp_path / "armed", set()
    for at in itertools.count(1):
        faulty = volume.server(kind=kind, at=at, after=str(armed)).ready()
        assert set(faulty("KEYS", "*")) == written
        faulty.fetch(volume / "dump.rdb")  # the save has to set it aside
        faulty("SET", at, 1)
        fetched, written = written, written | {b"%d" % at}
        armed.touch()
        with suppress(OSError, ReplyError):
            faulty("SAVE")
            assert volume.keys_of_redis() == written
        faulty.terminate()
        armed.unlink()
        assert "\nTraceback" not in faulty.output
        assert not (volume / "dump.rdb").exists() or volume.keys_of_redis() in (fetched, written)
        assert volume.keys_of_redis(names=NAMES) in (None, written)
        if HAS_STRUCK not in faulty.output:
            break
    print(f"{at - 1} operations")
    assert at > 10


def test_a_dump_that_cannot_be_set_aside_does_not_prevent_a_restart(volume):
    server = volume.server().ready()
    server("SAVE")
    server("SET", "later", 1)
    server.kill()
    server = volume.server(kind="full", at=1, only="set-aside").ready()
    assert server("KEYS", "*") == [b"later"]
    assert "No space left" in server.events("redis_file_ignored")[0]["reason"]


def test_an_import_does_not_wait_for_a_full_disk(volume):
    (volume / "dump.rdb").write_bytes(THEIRS["dump.rdb"])
    assert "No space left" in volume.server(free_bytes=50 << 20).refusal(code=3)
    assert volume.names() == ["dump.rdb"]


@pytest.mark.parametrize("only", [r"\.snap", "REDIS_FILES", r"rename .*dump\.rdb"])
def test_a_failed_export_is_logged(volume, only):
    server = volume.server(kind="full", at=1, only=only).ready()
    server("SET", "owner", "the member")
    assert "No space left" in server.stop(code=3).events("redis_file_failed")[0]["reason"]
    assert volume.names() == ["member"]
    volume.server().ready().stop()
    assert b"the member" in (volume / "dump.rdb").read_bytes()


def test_a_killed_first_start_does_not_prevent_an_import(volume):
    assert not volume.server(kind="kill", at=1, only="rename .*IDENTITY").serves()
    assert os.listdir(volume / "member")
    (volume / "dump.rdb").write_bytes(THEIRS["dump.rdb"])
    assert volume.server().ready()("GET", "count") == b"-100"
