"""Long strings that are edited: one member may store bytes and another one a rope, but all replies and hashes are
equal.

Most tests use chunks of a few bytes, so that short strings reach all limits.
"""

from collections.abc import Iterator
from random import Random
from typing import Any

import pytest

from raftkv.commands.replies import Excerpt
from raftkv.machine.digests import HASH_MODULUS
from raftkv.redis import snapshot
from raftkv.redis.machine import RedisMachine
from raftkv.redis.types.string import bitmaps, codec, rope
from raftkv.redis.types.string import commands as strings
from raftkv.redis.types.string.rope import Rope, String, overwritten
from raftkv.wire.resp_encode import WEIGHT_MAX, encode, encode_in_pieces
from tests.redis_machine.casework import MachineClient

MANY_BYTES = 512 * 1024 * 1024


@pytest.fixture
def tiny(monkeypatch: pytest.MonkeyPatch) -> None:
    """Use chunks of 4 bytes, groups of 3 chunks, and pieces of 24 bytes in snapshots."""
    monkeypatch.setattr(rope, "CHUNK_BYTES", 4)
    monkeypatch.setattr(rope, "GROUP_CHUNKS", 3)
    monkeypatch.setattr(rope, "ROPE_BYTES_MIN", 6)
    monkeypatch.setattr(rope, "_ZERO_CHUNK", bytes(4))
    monkeypatch.setattr(rope, "_ZERO_GROUP", [bytes(4)] * 3)
    monkeypatch.setattr(snapshot, "ROPE_BYTES_MIN", 6)
    monkeypatch.setattr(codec, "PIECE_BYTES", 24)
    monkeypatch.setattr(codec, "ZERO_PIECE", bytes(24))
    monkeypatch.setattr(snapshot, "SLICE_BYTES_MAX", 30)
    monkeypatch.setattr(bitmaps, "BLOCK_BYTES", 8)
    monkeypatch.setattr(bitmaps, "_COUNTED_BYTES", 24)
    monkeypatch.setattr(bitmaps, "_SEARCHED_BYTES", 16)
    monkeypatch.setattr(bitmaps, "_COMBINED_BYTES", 16)
    monkeypatch.setattr(strings, "COPIED_BYTES_MAX", 5)


def plain(reply: Any) -> Any:
    """Convert excerpts to bytes."""
    if isinstance(reply, Excerpt):
        return reply[:]
    return [plain(item) for item in reply] if isinstance(reply, list) else reply


@pytest.mark.usefixtures("tiny")
@pytest.mark.parametrize("seed", range(30))
def test_edits_of_a_rope_equal_edits_of_bytes(seed: int) -> None:
    chance = Random(seed)
    edited: String = b""
    expected = bytearray()
    older: list[tuple[String, bytes]] = []
    for _ in range(60):
        at, piece = chance.randrange(70), chance.randbytes(chance.choice([1, 1, 2, 5, 13, 30]))
        edited = overwritten(edited, at, piece)
        expected.extend(bytes(max(0, at + len(piece) - len(expected))))
        expected[at : at + len(piece)] = piece
        assert len(edited) == len(expected)
        assert edited[:] == expected
        first, stop = chance.randrange(110), chance.randrange(110)
        assert edited[first:stop] == expected[first:stop]
        if chance.random() < 0.3:
            older.append((edited.copy() if isinstance(edited, Rope) else edited, bytes(expected)))
    assert isinstance(edited, Rope)
    assert all(each[:] == content for each, content in older)  # no edit has changed a copy
    assert Rope.from_pieces(edited[at : at + 8] for at in range(0, len(edited), 8))[:] == expected


WORDS = [b"a", b"b", b"c"]


def line(chance: Random) -> list[bytes]:
    """Return a random command on strings, mostly one that edits."""
    key, other = chance.choice(WORDS), chance.choice(WORDS)
    offset, number = b"%d" % chance.randrange(60), b"%d" % chance.randrange(-50, 50)
    bit = b"%d" % chance.randrange(480)
    lines = [
        (b"SETRANGE", key, offset, chance.randbytes(chance.randrange(12))),
        (b"SETRANGE", key, offset, bytes(20)),
        (b"APPEND", key, chance.randbytes(chance.randrange(9))),
        (b"SETBIT", key, bit, b"%d" % chance.randrange(2)),
        (b"BITFIELD", key, b"SET", b"u13", bit, number, b"INCRBY", b"i7", bit, number, b"GET", b"u40", bit),
        (b"BITFIELD", key, b"OVERFLOW", b"FAIL", b"INCRBY", b"u2", bit, b"9"),
        (b"BITOP", chance.choice([b"AND", b"OR", b"XOR"]), key, other, chance.choice(WORDS)),
        (b"BITOP", b"NOT", key, other),
        (b"GET", key),
        (b"MGET", key, other),
        (b"GETRANGE", key, number, b"%d" % chance.randrange(-50, 50)),
        (b"STRLEN", key),
        (b"GETBIT", key, bit),
        (b"BITCOUNT", key),
        (b"BITCOUNT", key, number, offset, chance.choice([b"BIT", b"BYTE"])),
        (b"BITPOS", key, b"%d" % chance.randrange(2)),
        (b"BITPOS", key, b"%d" % chance.randrange(2), number, b"-1", chance.choice([b"BIT", b"BYTE"])),
        (b"COPY", key, other, b"REPLACE"),
        (b"RENAME", key, other),
        (b"SET", key, chance.randbytes(chance.randrange(20)), b"GET"),
        (b"GETSET", key, chance.randbytes(chance.randrange(20))),
        (b"GETEX", key, b"PERSIST"),
        (b"GETDEL", key),
        (b"INCR", key),
        (b"INCRBYFLOAT", key, b"1"),
        (b"PFADD", key, b"x"),
        (b"PFCOUNT", key, other),
        (b"PFMERGE", key, other),
        (b"LCS", key, other),
        (b"DUMP", key),
        (b"OBJECT", b"ENCODING", key),
        (b"TYPE", key),
        (b"SORT", b"list", b"BY", b"*", b"GET", b"*", b"ALPHA"),
        (b"SORT", b"list", b"BY", b"nothing", b"GET", b"*", b"STORE", b"sorted"),
    ]
    return list(chance.choice(lines[:8] * 3 + lines))


def digest(machine: RedisMachine) -> int:
    return sum(machine.digests()) % HASH_MODULUS


@pytest.mark.long
@pytest.mark.usefixtures("tiny")
@pytest.mark.parametrize("seed", range(25))
def test_members_with_bytes_ropes_or_a_snapshot_agree(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """One member stores long strings as ropes, the other one never does. From time to time, the first one is replaced
    by a member that was restored from its snapshot and has applied the later writes."""
    chance = Random(seed)
    roped, flat = MachineClient(), MachineClient()
    roped.call(b"RPUSH", b"list", *WORDS)
    flat.call(b"RPUSH", b"list", *WORDS)
    in_flight: Iterator[bytes] | None = None
    slices: list[bytes] = []
    since: list[list[bytes]] = []
    for step in range(250):
        argv = line(chance)
        replies = [plain(roped.call(*argv))]
        with monkeypatch.context() as never:
            never.setattr(rope, "ROPE_BYTES_MIN", 1 << 30)
            replies.append(plain(flat.call(*argv)))
        if argv[0] != b"OBJECT":  # Redis says "raw" for more than 44 bytes, but the ropes of this test are shorter
            assert replies[0] == replies[1], (step, argv)
        since.append(argv)
        if in_flight is None:
            expected, slices, since = flat.machine.state_hash(), [], []
            in_flight = roped.machine.snapshot()
        piece = next(in_flight, None)
        if piece is not None:
            slices.append(piece)
            continue
        in_flight = None
        restored = MachineClient()
        restored.machine.restore(iter(slices))
        assert restored.machine.state_hash() == expected
        assert digest(roped.machine) == digest(flat.machine)
        for each in since:
            restored.call(*each)
        roped.machine = restored.machine
        assert digest(roped.machine) == digest(flat.machine)
    assert roped.machine.state_hash() == flat.machine.state_hash()


def test_an_edit_of_a_long_string_copies_one_chunk() -> None:
    """Such an edit once copied the whole string, which took two thirds of a second for 256 MB."""
    client = MachineClient()
    client.call(b"SET", b"k", b"x" * 3_000_000)
    client.call(b"SETBIT", b"k", b"0", b"1")
    values = client.machine.keyspace.databases[0].values
    string = values[b"k"]
    assert isinstance(string, Rope)
    for argv in (
        [b"SETBIT", b"k", b"17000000", b"1"],
        [b"SETRANGE", b"k", b"2000000", b"hello"],
        [b"BITFIELD", b"k", b"SET", b"u8", b"17000000", b"1"],
        [b"APPEND", b"k", b"hello"],
    ):
        string.copy()  # so that the next edit has to copy a chunk
        before = chunks(string)
        client.call(*argv)
        assert values[b"k"] is string
        assert sum(one is not other for one, other in zip(before, chunks(string), strict=True)) == 1, argv


def chunks(string: Rope) -> list[bytes | bytearray]:
    return [chunk for group in string._groups for chunk in group]


@pytest.mark.long
def test_a_long_string_of_zeros_takes_little_memory() -> None:
    """Five such strings, written by a pipeline of 240 bytes, once took all memory. Every member stopped, and stopped
    again when it replayed the log."""
    client = MachineClient()
    for number in range(5):
        assert client.call(b"SETRANGE", b"k%d" % number, b"%d" % (MANY_BYTES - 1), b"x") == MANY_BYTES
    assert client.call(b"MEMORY", b"USAGE", b"k0") < 40_000
    assert client.call(b"BITCOUNT", b"k0") == 4
    assert client.call(b"BITPOS", b"k0", b"1") == MANY_BYTES * 8 - 7
    assert client.call(b"GETRANGE", b"k0", b"-3", b"-1") == b"\0\0x"
    assert client.call(b"BITOP", b"OR", b"all", b"k0", b"k1") == MANY_BYTES
    assert client.call(b"BITOP", b"NOT", b"ones", b"k0") == MANY_BYTES
    assert client.call(b"MEMORY", b"USAGE", b"ones") < 2_000_000
    assert len(client.call(b"GET", b"k0")) == MANY_BYTES
    assert "at most 64 MB" in client.call(b"DUMP", b"k0").text
    client.call(b"DEL", b"ones")
    slices = list(client.machine.snapshot())
    assert sum(map(len, slices)) < 2_000_000  # each string has one piece that is not all zeros
    restored = RedisMachine()
    restored.restore(iter(slices))
    client.machine = restored
    assert client.call(b"MEMORY", b"USAGE", b"k0") < 500_000  # this piece does not share its zeros with others
    assert client.call(b"GETRANGE", b"k0", b"-3", b"-1") == b"\0\0x"


def test_a_long_reply_is_copied_piece_by_piece_while_it_is_sent() -> None:
    client = MachineClient()
    client.call(b"SETRANGE", b"k", b"4999999", b"x")
    client.call(b"SET", b"flat", client.call(b"GET", b"k")[:])
    replies = [
        client.call(b"GET", b"k"),
        client.call(b"GETRANGE", b"k", b"1", b"-1"),
        client.call(b"GETRANGE", b"flat", b"1", b"-1"),
    ]
    for reply, length in zip(replies, (5_000_000, 4_999_999, 4_999_999), strict=True):
        assert isinstance(reply, Excerpt)
        expected = b"$%d\r\n%b\r\n" % (length, b"x".rjust(length, b"\0"))
        assert encode(reply, resp3=True) == expected
        pieces = list(encode_in_pieces([reply], resp3=True))
        assert b"".join(pieces) == expected
        assert max(map(len, pieces)) <= WEIGHT_MAX * 128
    client.call(b"SETBIT", b"k", b"0", b"1")
    assert replies[0][:1] == b"\0"


def test_a_snapshot_without_empty_pieces_still_opens() -> None:
    """Members wrote such snapshots before there were ropes."""
    client = MachineClient()
    client.call(b"SETRANGE", b"k", b"999999", b"x")
    client.call(b"SET", b"short", b"x")
    older: list[bytes] = []
    for slice_ in client.machine.snapshot():
        records = snapshot._decode(slice_)
        for record in records:
            if isinstance(record, snapshot.SnapshotHead):
                record.format = 1
            if isinstance(record, snapshot.ValuePieces):
                record.content = [piece or bytes(codec.PIECE_BYTES) for piece in record.content]
        older.append(snapshot._encode(records))
    restored = RedisMachine()
    restored.restore(iter(older))
    assert restored.state_hash() == client.machine.state_hash()
    assert digest(restored) == digest(client.machine)
