"""An export writes large values without building them in memory."""

import errno
import io
import os
import tempfile
from random import Random

import pytest

from raftkv.commands.replies import Error
from raftkv.import_export import exporting
from raftkv.redis import snapshot
from raftkv.redis.types.stream import groups
from raftkv.redis.types.stream.rdb import StreamRdb
from raftkv.settings import MIB
from tests.redis_machine.casework import MachineClient
from tests.support.allocations import traced_memory
from tests.support.machine_backups import DATE_AHEAD_MS, backup_of


def call(client, line):
    reply = client.call(*line.encode().split(b" "))
    assert not isinstance(reply, Error), line
    return reply


def random_stream(random):
    client = MachineClient()
    client.date_ahead_ms = DATE_AHEAD_MS
    for group in "gh":
        call(client, f"XGROUP CREATE s {group} 0 MKSTREAM")
    ids = ["1-1"]
    for number in range(random.randrange(200)):
        group, consumer, entry_id = random.choice("gh"), random.choice(["", "ann", "bob"]), random.choice(ids)
        [size] = random.choices([1, 900, 16_378], [50, 50, 1])
        weights = {
            f"XADD s * {random.choice('ffg')} {'x' * size}": 30,
            f"XADD s IDMP p{number % 3} {number} * f v": 1,
            f"XREADGROUP GROUP {group} {consumer} COUNT {random.randint(1, 9)} STREAMS s >": 10,
            f"XCLAIM s {group} {consumer} 0 {entry_id} IDLE {number}": 5,
            f"XNACK s {group} {random.choice(['FAIL', 'FATAL'])} IDS 1 {entry_id}": 10,
            f"XACK s {group} {entry_id}": 3,
            f"XDEL s {entry_id}": 3,
            f"XTRIM s MINID {entry_id}": 1,
        }
        [line] = random.choices(list(weights), weights.values())
        reply = call(client, line)
        if line.startswith("XADD"):
            ids.append(reply.decode())
    if random.random() < 0.2:
        call(client, "XTRIM s MAXLEN 0")
    return client


def file_and_warnings(backup):
    output, warnings = io.BytesIO(), []
    assert exporting.export(backup, output, lambda _: None, warn=warnings.append).keys == 1
    return output.getvalue(), warnings


@pytest.mark.parametrize("seeds", [range(10), pytest.param(range(10, 300), marks=pytest.mark.long)])
def test_both_ways_of_writing_a_stream_give_the_same_file(seeds, tmp_path, monkeypatch):
    for seed in seeds:
        random = Random(seed)
        monkeypatch.setattr(snapshot, "SLICE_KEYS_MAX", random.randint(1, 3))
        monkeypatch.setattr(groups, "_PENDING_IN_PIECE", random.choice([1, 3, 100]))
        backup = backup_of(random_stream(random), tmp_path / "backup")
        with monkeypatch.context() as patch:
            patch.setattr(StreamRdb, "export", None)
            in_chunks = file_and_warnings(backup)
        with monkeypatch.context() as patch:
            patch.setattr(StreamRdb, "encoder", lambda *_, **__: None)
            assert in_chunks == file_and_warnings(backup), seed


class SmallDisk(io.BytesIO):
    """A file on a disk whose free bytes are in `free[0]`."""

    def __init__(self, free):
        super().__init__()
        self.free = free

    def write(self, data):
        if len(data) > self.free[0]:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        self.free[0] -= len(data)
        return super().write(data)


@pytest.mark.parametrize("buffer_bytes", [16, 8192])
def test_the_error_of_a_temporary_file_names_its_directory(buffer_bytes, tmp_path, monkeypatch):
    client, free = MachineClient(), [0]
    for line in ["XGROUP CREATE s g 0 MKSTREAM", *["XADD s * f v", "RPUSH l element"] * 9]:
        call(client, line)
    call(client, "XREADGROUP GROUP g ann STREAMS s >")
    monkeypatch.setattr(snapshot, "SLICE_KEYS_MAX", 2)
    backup = backup_of(client, tmp_path / "backup")
    monkeypatch.setattr(exporting, "IN_MEMORY_BYTES_MAX", 1)
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    monkeypatch.setattr(tempfile, "TemporaryFile", lambda **_: io.BufferedRandom(SmallDisk(free), buffer_bytes))
    for free_bytes in range(0, 10_000, 16):
        free[0] = free_bytes
        try:
            exporting.export(backup, io.BytesIO(), lambda _: None)
            break
        except OSError as error:
            assert (error.errno, error.filename) == (errno.ENOSPC, str(tmp_path))  # noqa: PT017
    assert 0 < free_bytes < 9000


def entries():
    return [f"XADD s * f {'x' * 10_000}"] * 2000


def pending_entries():
    yield from ["XADD s * f v"] * 10_000
    for group in range(8):
        yield f"XGROUP CREATE s {group} 0"
        yield from (f"XREADGROUP GROUP {group} {number % 7} COUNT 100 STREAMS s >" for number in range(100))


def members():
    for command in ("RPUSH list {}", "SADD set {}", "HSET hash {} v", "ZADD zset 1 {}", "APPEND string {}"):
        yield from (command.format(f"{number:010000}") for number in range(1000))


def values_that_end_with_a_slice():
    return (
        f"RPUSH {number} {'x' * snapshot.SLICE_BYTES_MAX}" for number in range(20 * MIB // snapshot.SLICE_BYTES_MAX)
    )


@pytest.mark.long
@pytest.mark.parametrize("lines", [entries, pending_entries, members, values_that_end_with_a_slice])
def test_the_memory_of_an_export_is_bounded(lines, tmp_path, monkeypatch):
    monkeypatch.setattr(exporting, "IN_MEMORY_BYTES_MAX", MIB)
    monkeypatch.setattr(exporting, "WRITTEN_BYTES", 1 << 16)
    client = MachineClient()
    for line in lines():
        call(client, line)
    backup = backup_of(client, tmp_path / "backup")
    with open(os.devnull, "wb") as output, traced_memory() as traced:
        exporting.export(backup, output, lambda _: None)
        _, peak_bytes = traced()
    assert peak_bytes < 8 * MIB
