"""Small keys reach the private member without its log (`raftkv/import_export/direct.py`)."""

import re

import pytest

from raftkv.import_export.direct import BATCH_KEYS_MAX
from tests.cli.redis_server.data.faulty import HAS_STRUCK
from tests.import_export.files import key, rdb
from tests.redis_machine.rdb.made import length, payload, string, strings
from tests.support.tiers import deep

pytestmark = [pytest.mark.processes, pytest.mark.long]

KEYS = 10 * BATCH_KEYS_MAX
HASH = payload(4, length(2), *map(string, (b"a", b"1", b"b", b"2")))
EXPIRED = b"\xfc" + (1).to_bytes(8, "little") + key(b"expired", HASH)


@pytest.fixture
def dump(volume):
    """None of its keys needs a log entry."""
    content = rdb(10, EXPIRED, *(key(b"%d" % number, HASH) for number in range(KEYS)))
    (volume / "dump.rdb").write_bytes(content)
    return content


@pytest.mark.usefixtures("dump")
def test_a_snapshot_that_began_during_the_import_is_not_the_last_one(volume):
    server = volume.server(at_second_batch="snapshot").ready()
    assert HAS_STRUCK in server.output
    assert server("DBSIZE") == KEYS
    assert server("HGETALL", KEYS - 1) == [b"a", b"1", b"b", b"2"]


@pytest.mark.parametrize(("fault", "problem"), [("kill", "needs more memory"), ("error", "MemoryError")])
def test_a_member_that_ends_during_a_batch_changes_nothing(volume, dump, fault, problem):
    server = volume.server(at_second_batch=fault)
    assert not server.serves()
    assert server.process.poll() == 3
    assert problem in server.output
    assert "was not imported, and nothing was changed" in server.output
    assert (volume.names(), volume.redis_files()) == (["dump.rdb"], {"dump.rdb": dump})


def test_a_quota_that_stops_the_last_entry_is_named_as_the_cause(volume, dump):
    assert "No space left" in volume.server(at_second_batch="quota").refusal(code=3)
    assert (volume.names(), volume.redis_files()) == (["dump.rdb"], {"dump.rdb": dump})


@pytest.mark.parametrize("is_pure", [False, deep(True)])
def test_the_keys_count_for_maxmemory(volume, is_pure):
    content = rdb(10, *(key(b"%d" % number, payload(1, strings(b"x" * 20_000))) for number in range(6000)))
    (volume / "dump.rdb").write_bytes(content)
    env = {"RAFTKV_PURE": "1"} if is_pure else {}
    [enough] = re.findall(r"start with --maxmemory (\d+mb)", volume.server("--maxmemory", "2mb", env=env).refusal())
    assert volume.redis_files() == {"dump.rdb": content}
    assert volume.server("--maxmemory", enough, env=env).ready()("SET", "a", "b") == b"OK"


@pytest.mark.usefixtures("dump")
@pytest.mark.parametrize("upgrade", ["auto", "manual"])
def test_the_thresholds_of_the_flags_decide_the_encodings(volume, upgrade):
    server = volume.server("--hash-max-listpack-entries", 1, "--cluster-upgrade", upgrade).ready()
    assert server("OBJECT", "ENCODING", 0) == b"hashtable"


def test_a_file_with_search_indexes_is_refused(volume):
    letters = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_"
    module_id = sum(letters.index(letter) << 58 - 6 * at for at, letter in enumerate("ft_index0"))
    indexes = b"\xf7\x81" + module_id.to_bytes(8) + b"\2\1" + b"\2\1" + b"\0"
    word = payload(0, string(b"word"))
    (volume / "dump.rdb").write_bytes(rdb(12, indexes, key(b"hash", HASH), key(b"a", word), key(b"b", word), indexes))
    assert "definitions of search indexes" in volume.server().refusal()
    assert volume.names() == ["dump.rdb"]
