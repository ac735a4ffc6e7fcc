"""A stream that fills much of the member's memory can be saved and exported."""

import os

import pytest

from raftkv.settings import MIB
from tests.support.redis_server import RespConnection

pytestmark = [pytest.mark.processes, pytest.mark.long, pytest.mark.deep]

BATCHES, BATCH_ENTRIES = 100, 500


def content_of(server):
    """Return the hashes of the entries, the group's numbers, and the pending entries without their idle times."""
    entries = [hash(repr(server("XRANGE", "s", batch, batch))) for batch in range(1, BATCHES + 1)]
    pending = server("XPENDING", "s", "g", "-", "+", BATCHES * BATCH_ENTRIES)
    return entries, server("XINFO", "GROUPS", "s"), [(at, consumer, count) for at, consumer, _, count in pending]


def test_a_stream_of_100_mb_is_saved_in_512_mib(volume, program):
    server = volume.server(memory_bytes=512 * MIB).ready()
    server("XGROUP", "CREATE", "s", "g", 0, "MKSTREAM")
    with RespConnection(server.port) as connection:
        for batch in range(1, BATCHES + 1):
            connection.pipeline([[b"XADD", b"s", b"%d-*" % batch, b"f", os.urandom(2000)]] * BATCH_ENTRIES)
            server("XREADGROUP", "GROUP", "g", batch % 3, "COUNT", 100, "STREAMS", "s", ">")
    assert server("XLEN", "s") == BATCHES * BATCH_ENTRIES
    content = content_of(server)
    assert server("SAVE") == b"OK"
    (volume / "saved.rdb").hardlink_to(volume / "dump.rdb")
    assert server.stop().events("redis_file_written")
    for name in ("saved.rdb", "dump.rdb"):
        redis = volume.redis("--dbfilename", name, program=program).ready()
        assert content_of(redis) == content
        redis.kill()
