"""An envelope encodes to the bytes that released versions write."""

import zipfile
from pathlib import Path

import pytest

from raftkv.machine.envelope import Envelope, SessionStamp, client_commands, decode_envelope, unwrap
from raftkv.machine.internal_commands import WRAPPERS, exec_command
from raftkv.redis import used_keys
from raftkv.redis.registry import BUILT_IN
from raftkv.replica.state import commands_of
from raftkv.storage.files import Files
from raftkv.storage.log_format import ENTRY
from raftkv.storage.log_scan import LogScan

DATA = Path(__file__).parents[1] / "data"
ARGV = [b"EVAL", b"return", b"1", b"key"]

PREFIXES = {
    b"raft.Once 7 1 LIMITED +eval": {"session": SessionStamp(b"raft.Once", b"7", b"1"), "permissions": b"+eval"},
    b"ONBEHALF 9 WITHMESSAGES  ONSHARD 2": {"origin": 9, "returns_messages": True, "shard": 2},
    b"WITHMESSAGES  WITHREADS  ONSHARD 2": {"returns_messages": True, "returns_reads": True, "shard": 2},
    b"ONSHARD 1 ASREPLICA  LIMITED ": {"shard": 1, "is_at_replica": True, "permissions": b""},
    b"ONCOPIES packed WITHMESSAGES ": {"needs": b"packed", "returns_messages": True},
    b"REWATCH 0": {"held_stamp": 0},
    b"PROVISIONAL ": {"is_provisional": True},
    b"AWAIT ": {"is_probe": True},
    b"PUTBACK 5": {"put_back_ticket": 5},
}


@pytest.mark.parametrize("prefix", PREFIXES)
def test_wrappers_keep_their_bytes_and_their_order(prefix):
    command = prefix.split(b" ") + ARGV
    envelope = Envelope(ARGV, **PREFIXES[prefix])
    assert envelope.encode() == command
    assert decode_envelope(command) == envelope
    assert unwrap(command) == ARGV


def test_every_wrapper_has_an_example():
    assert {word for prefix in PREFIXES for word in prefix.split()}.issuperset(WRAPPERS)


@pytest.mark.parametrize("line", [b"", b"GET LIMITED", b"LIMITED +eval", b"RAFT.ONCE 7 1", b"EXEC"])
def test_plain_and_incomplete_commands_stay_the_same_list(line):
    command = line.split()
    assert decode_envelope(command).encode() is unwrap(command) is command


def test_the_commands_of_a_transaction_have_their_own_envelopes_and_databases():
    queued = [Envelope(ARGV, permissions=b"+eval"), Envelope([b"GET", b"a"])]
    transaction = exec_command([each.encode() for each in queued], {1: 5}, [])
    assert [*client_commands(Envelope(transaction, origin=3).encode(), 9)] == [(queued[0], 0), (queued[1], 5)]


def logged_commands(directory):
    for batch in LogScan(Files(), str(directory)).batches():
        entries = [batch.content_of(frame) for frame in batch.frames if frame[0] == ENTRY]
        for logged in filter(None, map(commands_of, entries)):
            yield from logged.commands


def test_every_command_in_the_logs_of_released_versions_survives_a_round_trip(tmp_path):
    for packed in DATA.glob("*/groups-log.zip"):
        with zipfile.ZipFile(packed) as archive:
            archive.extractall(tmp_path / packed.parent.name)
    directories = {*DATA.glob("*/log"), *(segment.parent for segment in tmp_path.rglob("*.wal"))}
    commands = [command for directory in directories for command in logged_commands(directory)]
    transactions = [*filter(None, (decode_envelope(command).transaction() for command in commands))]
    commands += [queued for transaction in transactions for queued in transaction.commands]
    assert transactions
    assert any(unwrap(command) != command for command in commands)
    assert [decode_envelope(command).encode() for command in commands] == commands


def test_a_resolved_command_is_cached_within_a_limit(monkeypatch):
    monkeypatch.setattr(used_keys, "_RESOLVED_BYTES_MAX", 2000)
    lookups = used_keys.CommandKeys(BUILT_IN.commands)
    first = lookups.resolve(ARGV)
    assert lookups.resolve(ARGV) is first
    for key in (b"%d" % number for number in range(100)):  # these lists reuse each other's addresses
        assert lookups.resolve([b"DEL", key]).keys == [key]
    assert lookups.resolve(ARGV) is not first
