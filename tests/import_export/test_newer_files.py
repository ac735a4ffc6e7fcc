"""The forms of Redis 8.12 and Valkey 9.2: templates, Roaring bitmaps, compressed files, and Valkey's own numbers."""

from array import array
from compression import zstd
from functools import partial
from random import Random

import pytest
from pyroaring import BitMap64

from raftkv.errors import InvalidRequest
from raftkv.import_export import compressed_file, values
from raftkv.import_export.loading import COMMANDS
from raftkv.import_export.rdb_file import RdbFile
from raftkv.redis.rdb import Malformed
from raftkv.redis.rdb.fields import FieldReader
from raftkv.redis.rdb.roaring import RoaringBitmap, joined
from tests.import_export.files import key, rdb, store
from tests.import_export.newer_files import DATA, LATE_MS, bitmap_payload, content, described
from tests.import_export.test_append_only import Imported, commands, write_set
from tests.import_export.test_following import Followed
from tests.redis_machine.rdb.made import length, payload, string
from tests.support.carrier import MachineCarrier, load
from tests.support.redis_server import encode_command

COMPRESSED = ["valkey-9.2-lz4.rdb", "valkey-9.2-zstd.rdb"]
WORD = key(b"word", payload(0, string(b"hello")))
ZSTD_HEADER = b"VCS\1\2\0\1"


@pytest.fixture(scope="module")
def expected():
    carrier = MachineCarrier()
    for argv in content():
        carrier.call(0, *argv)
    return described(partial(carrier.call, 0))


@pytest.mark.parametrize("part_bytes", [2, values.PART_BYTES, 1 << 20])
@pytest.mark.parametrize("name", ["redis-8.12.rdb", *COMPRESSED])
def test_a_file_gives_the_values_and_deadlines_of_its_commands(name, part_bytes, expected, monkeypatch):
    monkeypatch.setattr(values, "PART_BYTES", part_bytes)
    carrier = MachineCarrier()
    report = load(carrier, str(DATA / name))
    assert described(partial(carrier.call, 0)) == expected
    assert report.samples == ({"value of the type path hash": [b"paths"]} if name in COMPRESSED else {})


def test_an_append_only_file_has_the_forms_as_payloads(expected):
    imported = Imported(DATA / "redis-8.12.aof")
    assert described(partial(imported.carrier.call, 0)) == expected
    assert imported.applier.report.is_complete


@pytest.mark.parametrize("name", COMPRESSED)
def test_commands_follow_a_compressed_file(name, tmp_path):
    base, newer = (DATA / name).read_bytes(), commands("APPEND word !")
    (tmp_path / "joined.aof").write_bytes(base + newer)
    for path in (write_set(tmp_path / "set", base=base, newer=newer), tmp_path / "joined.aof"):
        assert Imported(path).get("word") == [b"hello!"]


@pytest.mark.slow
@pytest.mark.parametrize("name", COMPRESSED)
def test_a_damaged_compressed_file_is_refused(name, tmp_path):
    sound = (DATA / name).read_bytes()
    with RdbFile(str(DATA / name)) as file:
        unpacked = file.data[:]
    for at in range(1, len(sound), 5):
        with pytest.raises(InvalidRequest):
            RdbFile(store(tmp_path, sound[:at]))
        try:
            with RdbFile(store(tmp_path, sound[:at] + bytes([sound[at] ^ 1]) + sound[at + 1 :])) as file:
                assert file.data[:] == unpacked, "another offset may point to equal bytes"
        except InvalidRequest:
            pass


@pytest.mark.parametrize(("inside", "problem"), [(b"", "nothing"), (rdb(81, WORD)[:-10], "end is missing")])
def test_a_sound_frame_must_have_a_whole_file(inside, problem, tmp_path):
    with pytest.raises(InvalidRequest, match=problem):
        load(MachineCarrier(), store(tmp_path, ZSTD_HEADER + zstd.compress(inside)))


def test_a_small_file_that_unpacks_to_too_much_is_refused(tmp_path, monkeypatch):
    monkeypatch.setattr(compressed_file, "UNPACKED_BYTES_FREE", 1 << 20)
    zeros = b"\x28\xb5\x2f\xfd\0\x58" + b"\x02\0\x10\0" * 1000  # a frame with blocks of 128 KiB, and no end
    with pytest.raises(InvalidRequest, match="more than 1000 times its size"):
        RdbFile(store(tmp_path, ZSTD_HEADER + zeros))


def test_a_command_inside_a_file_of_valkey_is_a_loss(tmp_path):
    report = load(MachineCarrier(), store(tmp_path, rdb(81, b"\xf2" + commands("DEL a"), WORD)))
    assert (report.loaded, report.losses) == ({"string": 1}, {COMMANDS: 1})


@pytest.mark.parametrize(
    ("record", "problem"),
    [
        (key(b"bad", bitmap_payload(2**40, [2**42])), "exceeds the limit of a string"),
        (key(b"bad", bitmap_payload(1, [8])), "beyond its length"),
        (key(b"bad", payload(33, length(9), string(BitMap64([1, 2]).serialize()[:-1]))), "damaged"),
        (b"\xf2\0\2" + string(b"a") * 2 + b"\x20" + string(b"bad") + b"\0" + string(b"v") * 2, "Bad data format"),
        (b"\x1e" + string(b"bad") + string(b"\x09\0\0\0\1\0\7\1\xff"), "template of a hash is missing"),
    ],
)
def test_a_wrong_value_is_left_out(record, problem, tmp_path):
    carrier = MachineCarrier()
    [(reason, names)] = load(carrier, store(tmp_path, rdb(17, record, WORD))).samples.items()
    assert (problem in reason, names) == (True, [b"bad"]), reason
    assert carrier.call(0, "KEYS", "*") == [b"word"]


def test_the_longest_sparse_bitmap_stays_small(tmp_path):
    carrier = MachineCarrier()
    load(carrier, store(tmp_path, rdb(17, key(b"b", bitmap_payload(2**29, [5, 2**32 - 1])))))
    assert [carrier.call(0, "GETBIT", "b", offset) for offset in ("5", "6", str(2**32 - 1))] == [1, 0, 1]
    assert carrier.call(0, "MEMORY", "USAGE", "b") < 100_000


def test_the_commands_for_bitmaps_in_a_stream():
    followed = Followed()
    followed.send("SET a U", "BITCONVERT a", "BITCONVERT new", "BITROAROP NOT b a", "RPUSH huge x")
    restore = [b"RESTORE", b"huge", b"%d" % LATE_MS, bitmap_payload(2**29, [9]), b"REPLACE", b"ABSTTL"]
    followed.receive(encode_command(restore))
    assert followed("MGET", "a", "new", "b") == [b"U", b"", b"\xaa"]
    assert (followed("STRLEN", "huge"), followed("GETRANGE", "huge", "0", "2")) == (2**29, b"\0\x40\0")
    assert followed("PEXPIRETIME", "huge") > LATE_MS, "it sleeps"


@pytest.mark.slow
@pytest.mark.parametrize("count", [1, 4096, 4097, 32768, 32769, 61440, 65536])
def test_each_form_of_a_container_gives_its_bits(count):
    for offsets in (range(count), Random(count).sample(range(65536), count)):
        expected = bytearray(20_000)
        for offset in offsets:
            expected[8192 + offset // 8] |= 0x80 >> offset % 8
        bitmap = RoaringBitmap(FieldReader(bitmap_payload(20_000, array("Q", (65536 + n for n in offsets))), at=1))
        assert joined(bitmap.pieces(), bitmap.length) == expected


@pytest.mark.slow
def test_a_changed_bitmap_is_read_or_malformed():
    sound, chance, outcomes = bitmap_payload(30_000, [1, 5, *range(70_000, 80_000), 200_000]), Random(1), set()
    for _ in range(1000):
        changed = bytearray(sound)
        changed[chance.randrange(1, len(sound) - 10)] = chance.choice([0, 1, 255, chance.randrange(256)])
        try:
            bitmap = RoaringBitmap(FieldReader(bytes(changed), at=1))
            assert all(at + len(piece) <= bitmap.length for at, piece in bitmap.pieces())
            outcomes.add("read")
        except Malformed:
            outcomes.add("malformed")
    assert len(outcomes) == 2
