"""Write the snapshot of a machine as an RDB file, and load this file into another machine."""

import io
import itertools
from pathlib import Path

import pytest

from raftkv.cli.import_export import export_file
from raftkv.errors import InvalidRequest, StorageCorrupt
from raftkv.import_export import exporting
from raftkv.import_export.exporting import export
from raftkv.import_export.rdb_file import RdbFile
from raftkv.redis.engine import database
from raftkv.redis.rdb.exporting import TargetServer
from raftkv.redis.rdb.type_numbers import STREAM_2
from raftkv.storage.interface import SnapshotMeta
from tests.import_export.files import rdb, store
from tests.redis_machine.casework import START_MS, MachineClient
from tests.support.carrier import MachineCarrier, load
from tests.support.machine_backups import DATE_AHEAD_MS, backup_of


def exported(backup: str) -> bytes:
    output = io.BytesIO()
    export(backup, output, lambda _: None)
    return output.getvalue()


@pytest.mark.long
def test_values_of_all_sizes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Large values are spread over several slices, and others come in between."""
    monkeypatch.setattr(exporting, "IN_MEMORY_BYTES_MAX", 1000)
    source = MachineClient()
    source.date_ahead_ms = DATE_AHEAD_MS
    for name, count in itertools.product((b"a", b"b"), (1, 700, 1500)):
        words = [b"%d %b" % (number, b"x" * 30) for number in range(count)]
        own = b"%b%d " % (name, count)
        source.call(b"RPUSH", own + b"list", *words)
        source.call(b"SADD", own + b"set", *words)
        source.call(b"SADD", own + b"integers", *(b"%d" % number for number in range(count)))
        source.call(b"HSET", own + b"hash", *words, *words)
        scored = [word for number, text in enumerate(words) for word in (b"%d.5" % number, text)]
        source.call(b"ZADD", own + b"zset", *scored)
        for number in range(count):
            source.call(b"XADD", own + b"stream", b"%d-1" % (number + 1), b"field", b"x" * 400)
        source.call(b"XGROUP", b"CREATE", own + b"stream", b"group", b"5")
        source.call(b"PEXPIREAT", own + b"hash", b"%d" % (START_MS + DATE_AHEAD_MS + 99_000_000))
    source.call(b"SETRANGE", b"sparse", b"6000000", b"end")
    source.call(b"SET", b"number", b"-77")
    source.database = 9
    source.call(b"SET", b"elsewhere", b"1")
    source.database = 0

    carrier = MachineCarrier()
    carrier.client.date_ahead_ms = DATE_AHEAD_MS
    report = load(carrier, store(tmp_path, exported(backup_of(source, tmp_path / "backup"))))
    assert report.is_complete
    names = source.call(b"KEYS", b"*")
    names = sorted(names if isinstance(names, list) else names.take())
    assert sorted(report.loaded) == ["hash", "list", "set", "stream", "string", "zset"]
    assert report.loaded.total() == len(names) + 1
    for name in names:
        assert carrier.call(0, "PEXPIRETIME", name) == source.call(b"PEXPIRETIME", name), name
        command = b"GET" if name == b"sparse" else b"DUMP"
        assert carrier.call(0, command, name)[:] == source.call(command, name)[:], name
    assert carrier.call(9, "GET", "elsewhere") == b"1"


def test_only_the_first_streams_that_can_crash_redis_are_named(tmp_path: Path) -> None:
    source, warnings = MachineClient(), []
    for number in range(exporting.WARNED_KEYS_MAX + 2):
        source.call(b"XADD", b"events\n%d" % number, b"1-1", b"field", b"x" * 16_378)
    export(backup_of(source, tmp_path / "backup"), io.BytesIO(), lambda _: None, warn=warnings.append)
    assert warnings[0].startswith(r"the stream 'events\n0' in database 0 can crash")
    assert warnings[exporting.WARNED_KEYS_MAX :] == ["the same holds for 2 more keys"]


def test_streams_get_the_form_of_redis_7(tmp_path: Path) -> None:
    source, carrier = MachineClient(), MachineCarrier()
    source.date_ahead_ms = carrier.client.date_ahead_ms = DATE_AHEAD_MS
    entry_id = source.call(*b"XADD s IDMP p a * f v".split())
    source.call(*b"XGROUP CREATE s g $".split())
    source.call(*b"XNACK s g FAIL FORCE IDS 1".split(), entry_id)
    assert load(carrier, store(tmp_path, exported(backup_of(source, tmp_path / "backup")))).is_complete
    assert carrier.call(0, "DUMP", "s")[0] == STREAM_2
    assert carrier.call(0, "XAUTOCLAIM", "s", "g", "ann", "9999999999", "0", "JUSTID")[1] == [entry_id]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("server", "header", "warning"),
    [
        ("redis", b"REDIS0012", "needs Redis 7.4"),
        ("valkey", b"VALKEY080", "needs Valkey 9"),
        ("older", b"REDIS0010", "702 fields of hashes will never expire"),
    ],
)
def test_fields_with_deadlines(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, server: TargetServer, header: bytes, warning: str
) -> None:
    monkeypatch.setattr(database, "SWEEP_FIELDS_MAX", 0)
    source, carrier = MachineClient(), MachineCarrier()
    source.date_ahead_ms = carrier.client.date_ahead_ms = DATE_AHEAD_MS
    fields = [b"%d" % number for number in range(700)]
    for name, some in ((b"small", fields[:2]), (b"large", fields)):
        source.call(b"HSET", name, b"lasts", b"1")
        for field in some:
            source.call(b"HSETEX", name, b"PX", b"5" + field, b"FIELDS", b"1", field, b"x")
    for name in (b"small", b"gone"):
        source.call(b"HSETEX", name, b"PX", b"1", b"FIELDS", b"1", b"ended", b"x")
    source.advance(1)
    meta = SnapshotMeta(7, 1, source.time_ms, b"", "redis", 11, "cluster", source.time_ms + DATE_AHEAD_MS)
    output, warnings = io.BytesIO(), list[str]()
    backup = backup_of(source, tmp_path / "backup", meta)
    assert export(backup, output, lambda _: None, server=server, warn=warnings.append).keys == 2
    assert output.getvalue().startswith(header)
    assert [warning in each for each in warnings] == [True]
    assert load(carrier, store(tmp_path, output.getvalue())).is_complete
    for name in (b"small", b"large"):
        assert carrier.call(0, "HGETALL", name) == source.call(b"HGETALL", name)
        question = (b"HPEXPIRETIME", name, b"FIELDS", b"701", b"lasts", *fields)
        dates = source.call(*question)
        assert carrier.call(0, *question) == ([min(each, -1) for each in dates] if server == "older" else dates)


@pytest.mark.slow
@pytest.mark.parametrize("server", ["redis", "valkey", "older"])
def test_members_with_deadlines_and_protected_keys(tmp_path: Path, server: TargetServer) -> None:
    source, carrier = MachineClient(), MachineCarrier()
    source.date_ahead_ms = carrier.client.date_ahead_ms = DATE_AHEAD_MS
    members = [b"%d" % number for number in range(1500)]
    for name, some in ((b"small", members[:2]), (b"large", members)):
        source.call(b"SADD", name, *some)
        source.call(b"SEXPIRE", name, b"500", b"MEMBERS", b"1", some[-1])
    source.call(b"MSET", b"lock", b"1", b"cached", b"1")
    source.call(b"EXPIRE", b"lock", b"500")
    for name in (b"lock", b"large"):
        source.call(b"BLESS", b"SET", name, b"NO-EVICT")
    output, warnings, is_kept = io.BytesIO(), list[str](), server == "redis"
    export(backup_of(source, tmp_path / "backup"), output, lambda _: None, server=server, warn=warnings.append)
    assert output.getvalue().startswith(b"REDIS0017" if is_kept else b"REDIS0010")
    expected = ["needs Redis 8.12"] if is_kept else ["2 members of sets will never expire", "2 keys will lose"]
    assert all(part in warning for part, warning in zip(expected, warnings, strict=True))
    assert load(carrier, store(tmp_path, output.getvalue())).is_complete
    assert sorted(carrier.call(0, "BLESS", "SCAN", "0", "NO-EVICT")[1]) == ([b"large", b"lock"] if is_kept else [])
    for name in (b"small", b"large"):
        question = (b"SPEXPIRETIME", name, b"MEMBERS", b"1500", *members)
        dates = source.call(*question)
        assert carrier.call(0, *question) == (dates if is_kept else [min(each, -1) for each in dates])


def test_without_deadlines_of_fields_each_server_can_load_the_file(tmp_path: Path) -> None:
    source = MachineClient()
    source.call(b"HSETEX", b"h", b"EX", b"5", b"FIELDS", b"1", b"listpackex", b"x")
    source.call(b"HPERSIST", b"h", b"FIELDS", b"1", b"listpackex")
    source.call(b"SADDEX", b"protected", b"EX", b"5", b"MEMBERS", b"1", b"x")
    source.call(b"SPERSIST", b"protected", b"MEMBERS", b"1", b"x")
    assert exported(backup_of(source, tmp_path / "backup")).startswith(b"REDIS0010")


def test_a_backup_that_cannot_be_exported(tmp_path: Path) -> None:
    client = MachineClient()
    client.call(b"SET", b"a", b"1")
    with pytest.raises(StorageCorrupt, match="incomplete"):
        exported(backup_of(client, tmp_path / "backup", leave_out=1))
    other = SnapshotMeta(7, 1, START_MS, b"", "register", 1, "cluster")
    with pytest.raises(InvalidRequest, match="machine 'register'"):
        exported(backup_of(client, tmp_path / "backup", other))


def test_other_users_cannot_read_an_export(tmp_path: Path) -> None:
    file, left_over = tmp_path / "dump.rdb", tmp_path / "dump.rdb.part"
    left_over.touch()
    left_over.chmod(0o666)
    export_file(file, "", Path(backup_of(MachineClient(), tmp_path / "backup")), "", False)
    assert file.stat().st_mode & 0o027 == 0


def test_a_file_names_the_server_that_has_written_it(tmp_path: Path) -> None:
    for content, server in (
        (exported(backup_of(MachineClient(), tmp_path / "backup")), "raftkv"),
        (rdb(10, b"\xfa\x09redis-ver\x057.0.0", b"\x00\x0draftkv-export\x011"), "redis"),
        (rdb(11, b"\xfa\x0avalkey-ver\x058.1.0"), "valkey"),
        (b"VALKEY080\xff", "valkey"),
        (b"REDIS0010\xfa\x0draft", "redis"),
    ):
        with RdbFile(store(tmp_path, content)) as file:
            assert file.written_by == server
