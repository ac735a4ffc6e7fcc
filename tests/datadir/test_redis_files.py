"""The rules for Redis's files, and their record. tests/cli/redis_server/data/ tests them with real servers."""

import os

import pytest

from raftkv.datadir.redis_files.cleanup import clear_recorded_files, set_aside
from raftkv.datadir.redis_files.record import RECORD, checksum_of, load_record, store_record
from raftkv.datadir.redis_files.rules import FileRecord, FoundFile, decide
from raftkv.runtime.reporting.logs import library_log
from raftkv.storage.files import Files

DIRECTORY, AOF = FoundFile("appendonlydir", "d", True), FoundFile("appendonly.aof", "a", True)
DUMP, EXPORT = FoundFile("dump.rdb", "r"), FoundFile("dump.rdb", "e", is_export=True)
STOP = AOF._replace(is_export=True)


@pytest.mark.parametrize(
    ("found", "record", "options", "expected"),
    [
        ([], None, {}, ""),
        ([DUMP], None, {}, "IMPORT"),
        ([EXPORT], None, {"appendonly": True}, "IMPORT"),
        ([DIRECTORY, AOF, DUMP], None, {}, "SET_ASIDE SET_ASIDE IMPORT"),
        ([DIRECTORY, AOF, DUMP], None, {"appendonly": True}, "IMPORT SET_ASIDE SET_ASIDE"),
        ([STOP, DUMP], None, {"appendonly": True}, "REFUSE_TWO_SOURCES REFUSE_TWO_SOURCES"),
        ([STOP, DUMP], None, {}, "SET_ASIDE IMPORT"),
        ([STOP._replace(is_empty=True), DUMP], None, {"appendonly": True}, "IMPORT SET_ASIDE"),
        ([STOP, EXPORT._replace(is_empty=True)], None, {"appendonly": True}, "IMPORT SET_ASIDE"),
        ([STOP, EXPORT._replace(checksum="a")], None, {"appendonly": True}, "IMPORT SET_ASIDE"),
        ([AOF], None, {}, "REFUSE_APPEND_ONLY"),
        ([DUMP], None, {"founds_alone": False}, "REFUSE_NOT_ALONE"),
        ([EXPORT], None, {"founds_alone": False}, "REFUSE_NOT_ALONE"),
        ([DUMP], None, {"founds_alone": False, "has_guard": True}, "REFUSE_NOT_ALONE"),
        ([EXPORT], None, {"founds_alone": False, "has_guard": True}, "SET_ASIDE"),
        ([EXPORT], None, {"has_guard": True}, "IMPORT"),
        ([DUMP], FileRecord(), {}, "REFUSE_CONFLICT"),
        ([DUMP], FileRecord({"dump.rdb": "r"}), {}, "SET_ASIDE"),
        ([DUMP], FileRecord({"dump.rdb": "older"}), {}, "REFUSE_CONFLICT"),
        ([EXPORT], FileRecord(), {}, "SET_ASIDE"),
        ([EXPORT], FileRecord(written={}), {}, "REFUSE_CONFLICT"),
        ([EXPORT], FileRecord(written={"dump.rdb": "newer"}), {}, "REFUSE_CONFLICT"),
        ([EXPORT], FileRecord(written={"other.rdb": "e"}), {}, "REFUSE_CONFLICT"),
        ([DIRECTORY, EXPORT], FileRecord(written={"dump.rdb": "e"}), {}, "REFUSE_CONFLICT DELETE"),
    ],
)
def test_the_decision(found, record, options, expected):
    actions = decide(found, record, **{"founds_alone": True} | options)
    assert [actions[file].name for file in found] == expected.split()


def test_a_path_need_not_be_utf_8(tmp_path):
    record = FileRecord(written={str(tmp_path.resolve() / os.fsdecode(b"\xff.rdb")): "checksum"})
    store_record(Files(), str(tmp_path), record)
    assert load_record(Files(), str(tmp_path)) == record


@pytest.mark.parametrize("changed", [RECORD, "dump.rdb", "unrelated"])
def test_only_a_sound_record_deletes_only_an_unchanged_file(tmp_path, changed):
    dump = tmp_path.resolve() / "dump.rdb"
    dump.write_bytes(b"data")
    store_record(Files(), str(tmp_path), FileRecord(written={str(dump): checksum_of(Files(), str(dump))}))
    (tmp_path / changed).write_bytes(b"dat\xff")
    clear_recorded_files(Files(), str(tmp_path), library_log(1))
    assert os.listdir(tmp_path) == ["unrelated" if changed == "unrelated" else "dump.rdb"]


def test_setting_aside_overwrites_nothing(tmp_path):
    for content in (b"1", b"2", b"3"):
        (tmp_path / "dump.rdb").write_bytes(content)
        set_aside(Files(), str(tmp_path / "dump.rdb"))
    kept = {path.name: path.read_bytes() for path in (tmp_path / "set-aside").iterdir()}
    assert kept == {"dump.rdb": b"1", "dump.rdb.2": b"2", "dump.rdb.3": b"3"}
