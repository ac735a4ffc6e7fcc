"""What Redis's provisioning tools and monitors see of ``raftkv-server``."""

import os
import signal
from contextlib import closing

import pytest

from raftkv.cli.redis_server.configuration import translate
from raftkv.cli.redis_server.directives import DirectiveReader
from raftkv.commands.replies import OK
from raftkv.health.report import read_info
from raftkv.runtime import memory_limit
from raftkv.settings import DEFAULTS, MIB
from tests.cli.redis_server.data.volume import Volume, dump_of
from tests.integration.cluster import Client, ReplyError
from tests.support.containers import peak_bytes
from tests.support.forked import run_raftkv
from tests.support.raftkv_server import ServerProcess
from tests.support.tiers import deep
from tests.support.waiting import TIMEOUT_S, wait_until


@pytest.fixture
def volume(tmp_path):
    with closing(Volume(tmp_path)) as made:
        yield made


def info_of(server):
    return read_info(server("INFO").decode())


def with_limit(limit_bytes):
    return translate(DirectiveReader(["--redis-memory-bytes-max", str(limit_bytes)]).read(), {}).settings


@pytest.mark.parametrize(("given_mib", "limit_mib"), [(0, 0), (1, 97), (64, 160), (128, 192), (200, 200), (999, 999)])
def test_the_addition_stops_below_the_members_memory(given_mib, limit_mib, monkeypatch):
    monkeypatch.setattr(memory_limit, "available_bytes", lambda: 256 * MIB)
    assert memory_limit.limit_for(given_mib * MIB, with_limit(100 * MIB)) == limit_mib * MIB
    assert memory_limit.limit_for(given_mib * MIB, DEFAULTS) == given_mib * MIB


@pytest.mark.parametrize(
    ("given_bytes", "limit_bytes"),
    [
        (0, 0),
        (1, 96 * MIB + 1),
        (96 * MIB, 192 * MIB),
        (128 * MIB, 192 * MIB),
        (200 * MIB, 200 * MIB),
        (2**63 - 1, 2**63 - 1),
    ],
)
def test_the_addition_to_a_directive_has_the_same_bound(given_bytes, limit_bytes, monkeypatch, tmp_path):
    monkeypatch.setattr(memory_limit, "available_bytes", lambda: 256 * MIB)
    file = tmp_path / "redis.conf"
    file.write_text(f"maxmemory {given_bytes}")
    for arguments in (["--maxmemory", str(given_bytes)], [str(file)]):
        assert translate(DirectiveReader(arguments).read(), {}).settings.redis.memory_bytes_max == limit_bytes


@pytest.mark.parametrize(
    ("memory_mib", "given_mib", "limit_mib"),
    [(96, 50, 78), (128, 1, 97), (128, 64, 104), (128, 110, 110), (150, 64, 104), (168, 64, 104), (169, 64, 105)],
)
def test_the_addition_leaves_room_for_data_in_little_memory(memory_mib, given_mib, limit_mib, monkeypatch):
    monkeypatch.setattr(memory_limit, "available_bytes", lambda: memory_mib * MIB)
    settings = translate(DirectiveReader(["--maxmemory", f"{given_mib}mb"]).read(), {}).settings
    assert settings.redis.memory_bytes_max == limit_mib * MIB
    assert memory_limit.shown_maxmemory(settings) == given_mib * MIB
    assert memory_limit.limit_for(given_mib * MIB, with_limit(0)) == limit_mib * MIB
    assert memory_limit.limit_for(MIB - 1, with_limit(0)) == MIB - 1
    assert memory_limit.limit_for(given_mib * MIB, DEFAULTS) == given_mib * MIB


@pytest.mark.long
@pytest.mark.processes
@pytest.mark.parametrize("source", ["flag", "file", "reload", "CONFIG SET"])
def test_a_member_in_128_mib_takes_writes(volume, source):
    file = volume / "redis.conf"
    file.write_text("maxmemory 64mb" if source == "file" else "")
    flags = ("--maxmemory", "64mb") if source == "flag" else ()
    server = volume.server("--include", file, *flags, memory_bytes=128 * MIB).ready()
    if source == "reload":
        file.write_text("maxmemory 64mb")
        server.process.send_signal(signal.SIGHUP)
        wait_until("it has reloaded", lambda: server.events("settings_reloaded"))
    elif source == "CONFIG SET":
        server("CONFIG", "SET", "maxmemory", "64mb")
    for _ in range(150):
        assert server("SET", "key", os.urandom(100_000)) == b"OK"
    assert int(info_of(server)["maxmemory_configured"]) == 104 * MIB
    assert int(server("CONFIG", "GET", "maxmemory")[1]) == 64 * MIB
    assert int(info_of(server)["mem_not_counted_for_evict"]) < 3 * MIB


@pytest.mark.long
@pytest.mark.processes
@pytest.mark.parametrize(("keys", "value_bytes"), [(5000, 1000), (60_000, 34)])
def test_a_small_dump_starts_in_128_mib(volume, keys, value_bytes):
    (volume / "dump.rdb").write_bytes(dump_of(**{str(number): os.urandom(value_bytes) for number in range(keys)}))
    server = volume.server("--maxmemory", "64mb", memory_bytes=128 * MIB).ready()
    assert server("SET", "key", 1) == b"OK"
    assert server("DBSIZE") == keys + 1


@pytest.mark.long
@pytest.mark.processes
def test_a_reload_and_config_set_give_the_same_limit(volume):
    file = volume / "redis.conf"
    file.write_text("maxmemory 64mb")
    server = volume.server("--include", file, memory_bytes=256 * MIB).ready()
    assert int(info_of(server)["maxmemory"]) == 160 * MIB
    file.write_text("maxmemory 200mb")
    server.process.send_signal(signal.SIGHUP)
    wait_until("it has reloaded", lambda: server.events("settings_reloaded"))
    assert int(server("CONFIG", "GET", "maxmemory")[1]) == 200 * MIB
    assert int(info_of(server)["maxmemory"]) == 200 * MIB
    server("CONFIG", "SET", "maxmemory", "200mb")
    assert int(info_of(server)["maxmemory"]) == 200 * MIB
    assert not server.events("setting_overridden")


@pytest.mark.long
@pytest.mark.processes
@pytest.mark.parametrize(
    ("memory_mib", "maxmemory", "writes", "peak_mib_max", "keys_min"),
    [deep(256, "200mb", 4000, 250, 1000), (128, "64mb", 1500, 125, 100)],
)
def test_a_cache_with_the_usual_flags_stays_within_its_container(
    volume, memory_mib, maxmemory, writes, peak_mib_max, keys_min
):
    flags = ("--maxmemory", maxmemory, "--maxmemory-policy", "allkeys-lru")
    server = volume.server(*flags, memory_bytes=memory_mib * MIB).ready()
    with Client(server.port, TIMEOUT_S) as client:
        for number in range(writes):
            client("SET", number, os.urandom(100_000))
    peak_mib, keys = peak_bytes(server.process) // MIB, server("DBSIZE")
    print(f"peak RSS: {peak_mib} MiB, with {keys // 10} MB of values")
    assert peak_mib < peak_mib_max
    assert keys >= keys_min


@pytest.mark.parametrize("limit_bytes", [0, 1, 64 * MIB, 96 * MIB, 96 * MIB + 1, 200 * MIB, 2**63 - 1])
def test_setting_the_shown_value_keeps_the_limit(limit_bytes, monkeypatch):
    monkeypatch.setattr(memory_limit, "available_bytes", lambda: 256 * MIB)
    settings = with_limit(limit_bytes)
    assert memory_limit.limit_for(memory_limit.shown_maxmemory(settings), settings) == limit_bytes


@pytest.mark.long
@pytest.mark.processes
def test_repeating_maxmemory_evicts_no_key(tmp_path):
    for new_keys in (400, 0):
        with ServerProcess(tmp_path, "--maxmemory", "64mb", "--maxmemory-policy", "allkeys-lru") as server:
            server.wait_until_ready()
            with server.connect() as connection:
                for number in range(new_keys):
                    connection.call(b"SET", b"%d" % number, os.urandom(100_000))
            assert int(server.ask("config get maxmemory")[1]) == 64 * MIB
            assert server.ask("config set maxmemory 64mb") == OK
            assert int(read_info(server.ask("info memory").decode())["maxmemory"]) == 160 * MIB
            assert server.ask("set one more", "dbsize") == 401
            assert not server.events("setting_overridden")


@pytest.mark.long
@pytest.mark.processes
def test_only_a_tiny_maxmemory_refuses_the_first_write(volume):
    server = volume.server().ready()
    server("CONFIG", "SET", "maxmemory", "32mb")
    assert server("SET", "key", 1) == b"OK"
    server("CONFIG", "SET", "maxmemory", "1")
    with pytest.raises(ReplyError, match="OOM"):
        server("SET", "key", 2)


@pytest.mark.long
@pytest.mark.processes
def test_the_usual_memory_alert_fires_before_the_automatic_limit_refuses_writes(volume):
    server = volume.server("--save", "", memory_bytes=400 * MIB).ready()
    while int((info := info_of(server))["used_memory"]) <= 0.92 * int(info["maxmemory_effective"]):
        server("SET", os.urandom(8), os.urandom(200_000))
    assert info["maxmemory"] == info["maxmemory_effective"]
    assert server("CONFIG", "GET", "maxmemory")[1] == b"0"
    assert b"of the automatic limit" in server("MEMORY", "DOCTOR")
    assert "add memory" in run_raftkv("status", f"127.0.0.1:{server.port}")[1]
    server("CONFIG", "SET", "maxmemory-policy", "allkeys-lru")
    assert info_of(server)["maxmemory"] == "0"


@pytest.mark.long
@pytest.mark.processes
def test_raftkv_serve_reports_the_automatic_limit_as_0(volume):
    info = info_of(volume.serve().ready())
    assert info["maxmemory"] == "0" != info["maxmemory_effective"]


@pytest.mark.long
@pytest.mark.processes
def test_a_full_disk_is_a_failed_write_of_the_append_only_file(volume):
    server = volume.server("--storage-quota-bytes", 100 * MIB).ready()
    (volume / "member/filler").write_bytes(os.urandom(MIB) * 110)
    wait_until("the disk is full", lambda: server.info("aof_last_write_status") == "err")
    assert server("PING") == b"PONG"
    (volume / "member/filler").unlink()
    wait_until("the disk has room", lambda: server.info("aof_last_write_status") == "ok")
