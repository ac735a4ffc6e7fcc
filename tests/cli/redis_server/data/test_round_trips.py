"""Data goes from a real server to raftkv-server, and back."""

import contextlib
import itertools
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.import_export.content import DAY_MS, ask_all, assert_equal, commands_of, content, fill
from tests.integration.cluster import Client, ReplyError
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.processes, pytest.mark.long]


def data_of(run):
    """Without the encodings, which differ between versions."""
    with Client(run.port) as client:
        return {key: [kind, deadline, value] for key, (kind, deadline, _, value) in content(client).items()}


@pytest.mark.parametrize("appendonly", ["no", "yes"])
def test_all_types_go_there_and_back(volume, program, appendonly):
    flags = ("--appendonly", appendonly)
    redis = volume.redis(*flags, program=program).ready()
    with Client(redis.port) as client:
        fill(client, 140)
    has_field_ttls = redis("COMMAND", "INFO", "HEXPIRE") != [None]
    if has_field_ttls:
        redis("HEXPIRE", "key:1", 90_000, "FIELDS", 1, "field 0")
    has_member_ttls = redis("COMMAND", "INFO", "SEXPIRE") != [None]
    for size in (2, 50_000) if has_member_ttls else ():
        redis("SADD", f"dated:{size}", *range(size))
        redis("SEXPIRE", f"dated:{size}", 90_000, "MEMBERS", 1, 1)
    protected = [b"dated:50000", b"key:1", b"key:7"] if redis("COMMAND", "INFO", "BLESS") != [None] else []
    for key in protected:
        redis("BLESS", "SET", key, "NO-EVICT")
    expected = data_of(redis)
    redis.stop()
    theirs = volume.redis_files()

    server = volume.server(*flags).ready()
    assert_equal(expected, data_of(server))
    assert volume.redis_files("set-aside") == {f"set-aside/{name}": data for name, data in theirs.items()}
    server.kill()
    server = volume.server(*flags).ready()
    with Client(server.port) as client:
        ask_all(client, [("DEL", "key:0"), ("SELECT", 9), *(each for n in range(35) for each in commands_of(n))])
    expected = data_of(server)
    server.stop()
    assert list(volume.redis_files()) == ["appendonly.aof" if appendonly == "yes" else "dump.rdb"]

    redis = volume.redis(*flags, program=program).ready()
    assert_equal(expected, data_of(redis))
    assert redis("FCALL", "f", 0) == 1
    if protected:
        assert sorted(redis("BLESS", "SCAN", 0, "NO-EVICT")[1]) == protected
    for size in (2, 50_000) if has_member_ttls else ():
        lasting, dated = redis("STTL", f"dated:{size}", "MEMBERS", 2, 0, 1)
        assert (lasting, 89_000 < dated < 91_000) == (-1, True)
    if has_field_ttls:
        assert 89_000 < redis("HTTL", "key:1", "FIELDS", 1, "field 0")[0] < 91_000


@pytest.mark.parametrize("policy", ["allkeys-lru", "allkeys-lfu"])
@pytest.mark.parametrize("appendonly", ["no", "yes"])
def test_keys_with_idle_times_or_frequencies_go_there_and_back(volume, program, policy, appendonly):
    """With these policies, a server writes another record before each key."""
    flags = ("--maxmemory-policy", policy, "--appendonly", appendonly)
    redis = volume.redis(*flags, program=program).ready()
    with Client(redis.port) as client:
        fill(client, 700)
        use = ("IDLETIME", 100_000) if policy.endswith("lru") else ("FREQ", 255)
        client("RESTORE", "used", 0, client("DUMP", "key:1"), *use)
    if appendonly == "yes":
        redis("BGREWRITEAOF")
        wait_until("the base is written", lambda: redis.info("aof_rewrite_in_progress") == "0")
        redis("PEXPIRE", "key:2", DAY_MS)
    expected = data_of(redis)
    redis.stop()

    server = volume.server(*flags).ready()
    assert_equal(expected, data_of(server))
    server.stop()
    assert_equal(expected, data_of(volume.redis(*flags, program=program).ready()))


@pytest.mark.parametrize("flags", ["", "--appendonly yes", "--appendonly yes --aof-use-rdb-preamble no"])
def test_an_empty_redis(volume, program, flags):
    volume.redis(*flags.split(), program=program).ready().stop()
    server = volume.server(*flags.split()).ready()
    assert server("DBSIZE") == 0
    assert server.stop().events("redis_file_written")
    assert volume.redis(*flags.split(), program=program).ready()("DBSIZE") == 0


def test_a_stop_under_load_exports_every_acknowledged_write(volume):
    def write(writer):
        acknowledged = set()
        with contextlib.suppress(OSError, ReplyError), Client(server.port) as client:
            for batch in itertools.count():
                names = [b"%d:%d:%d" % (writer, batch, number) for number in range(1 + 10 * writer)]
                client.send_all(("SET", name, 1) for name in names)
                for name in names:
                    client.receive()
                    acknowledged.add(name)
        return acknowledged

    server = volume.server("--snapshot-log-entries-max", 100).ready()
    with ThreadPoolExecutor(4) as pool:
        writers = pool.map(write, range(4))
        try:
            wait_until("there are many keys", lambda: server("DBSIZE") > 10_000)
        finally:
            server.stop()
    acknowledged = set().union(*writers)
    assert len(acknowledged) > 9000
    assert acknowledged <= set(volume.redis().ready()("KEYS", "*"))


def test_a_stop_during_the_replay_exports_the_whole_log(volume):
    server = volume.server().ready()
    for _ in range(10):
        server("EVAL", "for i = 1, 10000 do redis.call('INCR', KEYS[1]) end", 1, "count")
    server.kill()
    server = volume.server()
    wait_until("the member has begun", lambda: '"serving"' in server.output)
    server.stop()
    assert volume.redis().ready()("GET", "count") == b"100000"
