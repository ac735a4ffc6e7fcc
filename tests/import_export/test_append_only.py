"""Append-only files: of a real redis-server, and handmade ones as other versions write them."""

import re
from pathlib import Path
from typing import cast

import pytest
import trio

from raftkv.errors import InvalidRequest
from raftkv.import_export import append_only
from raftkv.import_export.append_only import check, files_at
from raftkv.import_export.applying import ImportWriter
from raftkv.import_export.carrier import Carrier, Position
from raftkv.import_export.rdb_file import BESIDE, Key
from tests.import_export.files import key, rdb
from tests.redis_machine.rdb.made import payload, string
from tests.support.carrier import MachineCarrier
from tests.support.redis_server import RespConnection, encode_command, start_redis_server
from tests.support.waiting import wait_until


def commands(*lines: str) -> bytes:
    return b"".join(encode_command(line.encode().split()) for line in lines)


def copy(field: bytes) -> bytes:
    """Return an RDB file with the key "a". `field`: by which a server marks the beginning of an append-only file."""
    return rdb(10, b"\xfa" + string(field) + b"\xc0\x01", key(b"a", payload(0, string(b"old"))))


class Imported:
    """The keys of a cluster that gets everything from `path`."""

    def __init__(self, path: Path) -> None:
        self.files, self.carrier = check(files_at(path), lambda _: None), MachineCarrier()
        self.applier = ImportWriter(cast(Carrier, self.carrier), Position(source="x"))
        trio.run(self._run)

    async def _run(self) -> None:
        await self.files.execute(self.applier, "x", lambda _: None)
        await self.applier.finish()

    def get(self, *names: str, database: int = 0) -> object:
        return self.carrier.call(database, "MGET", *names)


def write_set(directory: Path, *, base: bytes, newer: bytes = b"") -> Path:
    """Write a folder as Redis 7 does, with two files of commands, an empty one, and an old one."""
    directory.mkdir()
    files = {"x.2.base.rdb": base, "x.10.incr.aof": newer, "x.9.incr.aof": commands("SET a 1"), "x.11.incr.aof": b""}
    types = {"x.1.base.rdb seq 1 type h": b"", "x.2.base.rdb seq 2 type b": base}
    lines = [*types, "x.10.incr.aof seq 10 type i", "x.9.incr.aof seq 9 type i", "x.11.incr.aof seq 11 type i"]
    for name, content in files.items():
        (directory / name).write_bytes(content)
    (directory / "x.manifest").write_text("".join(f"file {line}\n" for line in lines))
    return directory


@pytest.mark.parametrize("name", ["", "x.manifest", "x.2.base.rdb", "x.9.incr.aof"])
def test_all_files_of_a_folder_are_read(tmp_path: Path, name: str) -> None:
    """Whichever of them somebody names."""
    folder = write_set(tmp_path / "appendonlydir", base=copy(b"aof-base"), newer=commands("INCR a", "SET b 1"))
    assert Imported(folder / name).get("a", "b") == [b"2", b"1"]


def test_manifests_as_people_save_them(tmp_path: Path) -> None:
    folder = write_set(tmp_path / "appendonlydir", base=copy(b"aof-base"))
    manifest = folder / "x.manifest"
    text = '# comment\nfile "x.9.incr.aof" seq 9 type i startoffset 5\n' + manifest.read_text().replace("\n", "\r\n", 1)
    manifest.write_text(text, "utf-8-sig")
    assert Imported(folder).get("a") == [b"1"]


@pytest.mark.redis
@pytest.mark.parametrize("has_copy", ["yes", "no"])
def test_the_folder_of_a_real_server(tmp_path: Path, has_copy: str) -> None:
    options = ("--appendonly", "yes", "--aof-use-rdb-preamble", has_copy, "--aof-timestamp-enabled", "yes")
    options += ("--appendfsync", "always")  # otherwise Redis may defer the last write for two seconds
    with start_redis_server("--dir", str(tmp_path), *options) as port, RespConnection(port) as redis:
        for line in ("SET a 1", "SELECT 3", "RPUSH l 1 2", "PEXPIRE l 100000", "BGREWRITEAOF"):
            redis.call(*line.encode().split())
        wait_until("the files are new", lambda: b"rewrite_in_progress:0" in redis.call(b"INFO", b"persistence"))
        for line in ("MULTI", "INCR a", "LPOP l", "EXEC", "SELECT 0", "INCR a"):
            redis.call(*line.encode().split())
        deadline = redis.pipeline([[b"SELECT", b"3"], [b"PEXPIRETIME", b"l"]])[1]
    imported = Imported(tmp_path / "appendonlydir")
    assert imported.get("a") == [b"2"]
    assert imported.get("a", database=3) == [b"1"]
    assert imported.carrier.call(3, "LRANGE", "l", "0", "-1") == [b"2"]
    assert imported.carrier.call(3, "PEXPIRETIME", "l") == deadline


@pytest.mark.parametrize(
    "beginning",
    [b"", copy(b"aof-preamble"), copy(b"aof-base"), copy(b"other")],
    ids=["Redis 3", "4 to 6", "joined with its base", "joined with a dump"],
)
def test_a_single_file(tmp_path: Path, beginning: bytes) -> None:
    path = tmp_path / "appendonly.aof"
    path.write_bytes(beginning + commands("SELECT 0", "SET a new", "SELECT 2", "SET b 1"))
    imported = Imported(path)
    assert imported.get("a") == [b"new"]
    assert imported.get("b", database=2) == [b"1"]


NEWER = commands("SET a 1", "MULTI", "INCR a", "EXEC") + b"#TS:1700000000\r\n" + commands("INCR a")


@pytest.mark.slow
@pytest.mark.parametrize("piece_bytes", [1, 10, 1000])
def test_an_incomplete_end(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, piece_bytes: int) -> None:
    """A server was killed while it wrote. Redis leaves out the last command, or the last transaction."""
    monkeypatch.setattr(append_only, "PIECE_BYTES", piece_bytes)
    path, last = tmp_path / "appendonly.aof", commands("INCR a")
    for size in range(len(last)):
        path.write_bytes(NEWER + last[:size])
        imported = Imported(path)
        assert imported.get("a") == [b"3"]
        assert imported.files.left_bytes == size
        assert not imported.applier.is_in_transaction
    path.write_bytes(NEWER + commands("MULTI", "INCR a"))
    imported = Imported(path)
    assert imported.get("a") == [b"3"]
    assert imported.applier.is_in_transaction


WRONG = {
    "near byte 27: there is no command": commands("SET a 1") + b"garbage" * 10,
    "near byte 27: there": commands("SET a 1") + b"*1\r\n$-9\r\n" + commands("SET a 1"),
    "near byte 0: there is no command": b"*" + b"9" * 100,
}


@pytest.mark.parametrize("problem", WRONG)
def test_damaged_files(tmp_path: Path, problem: str) -> None:
    path = tmp_path / "appendonly.aof"
    path.write_bytes(WRONG[problem])
    with pytest.raises(InvalidRequest, match=problem):
        check(files_at(path), lambda _: None)


def test_incomplete_folders(tmp_path: Path) -> None:
    folder = write_set(tmp_path / "appendonlydir", base=copy(b"aof-base"), newer=commands("SET a 1"))
    with pytest.raises(InvalidRequest, match=rf"such as {folder}$"):
        files_at(tmp_path)
    (folder / "x.9.incr.aof").write_bytes(commands("SET a 1")[:-1])
    with pytest.raises(InvalidRequest, match=r"x\.9\.incr\.aof is damaged or incomplete"):
        check(files_at(folder), lambda _: None)
    (folder / "x.9.incr.aof").unlink()
    with pytest.raises(InvalidRequest, match=r"x\.manifest names .*/x\.9\.incr\.aof\. Copy the whole folder"):
        files_at(folder)
    (folder / "x.manifest").unlink()
    with pytest.raises(InvalidRequest, match="has only the newest changes"):
        files_at(folder / "x.10.incr.aof")
    alone = check(files_at(folder / "x.2.base.rdb"), lambda _: None)
    assert alone.commands == []
    assert alone.copy is not None
    assert [record.name for record in alone.copy.records() if isinstance(record, Key)] == [b"a"]
    assert alone.copy.newer == BESIDE


def test_other_manifests_do_not_matter(tmp_path: Path) -> None:
    file = tmp_path / "dump.rdb"
    file.touch()
    (tmp_path / "app.manifest").write_text("<xml/>")
    assert files_at(file) == [file]


@pytest.mark.parametrize("name", ["127.0.0.1:6379", "10.0.0.1", "localhost", "old-redis:6379", "[::1]:6379"])
def test_an_address_where_a_file_should_be(name: str) -> None:
    with pytest.raises(InvalidRequest, match=rf"^there is no file .* write redis://{re.escape(name)}$"):
        files_at(Path(name))
    with pytest.raises(InvalidRequest, match=r"^there is no file dump\.rdb$"):
        files_at(Path("dump.rdb"))
