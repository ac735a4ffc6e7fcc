"""The first import has everything that its files have, and everything that their server has written."""

import pytest

from tests.support.archives import raftkv
from tests.support.ports import free_ports
from tests.support.waiting import TIMEOUT_S, wait_until

pytestmark = [pytest.mark.long, pytest.mark.processes, pytest.mark.redis]


def test_the_files_of_a_redis_that_still_appends_are_refused(volume):
    redis = volume.redis("--appendonly", "yes").ready()
    redis("SET", "early", 1)
    refused = volume.server("--appendonly", "yes", "--port", *free_ports(1))
    assert refused.process.wait(TIMEOUT_S) == 2
    assert "Stop Redis first" in refused.output
    redis("SET", "late", 1)
    redis.stop()
    assert volume.server("--appendonly", "yes").ready()("DBSIZE") == 2


@pytest.mark.parametrize("flags", [(), ("--notify-stream", "changes *")])
def test_a_dump_of_raftkv_keeps_its_search_indexes(volume, tmp_path, flags):
    server = volume.server().ready()
    server("FT.CREATE", "books", "SCHEMA", "title", "TEXT")
    server("FT.ALIASADD", "shelf", "books")
    server("HSET", "book", "title", "Moby Dick")
    server("SAVE")
    server.kill()
    assert volume.keys_of_redis() == {b"book"}
    (volume / "member").rename(tmp_path / "lost")

    restored = volume.server(*flags).ready()
    wait_until("the index is built", lambda: restored("FT.SEARCH", "shelf", "moby", "NOCONTENT") == [1, b"book"])
    restored("HSET", "other", "title", "Moby")
    assert restored("FT.SEARCH", "books", "moby", "NOCONTENT")[0] == 2

    restored("SAVE")
    output = raftkv("import", volume / "dump.rdb", "--at", f":{restored.port}", "--replace", code=1)
    assert "definitions of search indexes" in " ".join(output.split())
