"""The image target `redis` starts in the ways in which deployments start the images of Redis and Valkey."""

import os

import pytest
from redis import AuthenticationError, ResponseError

from tests.cli.redis_server.data.volume import dump_of
from tests.containers.engine import PASSWORD, REAL_REDIS, REDIS_IMAGE, docker
from tests.containers.servers import FLAG, ask, count_visit, start
from tests.support.waiting import wait_until

CONF = "/usr/local/etc/redis/redis.conf"

COMMANDS = {
    "redis-server": ("", f"redis-server {FLAG}", 999),
    "valkey-server": ("", f"valkey-server {FLAG}", 999),
    "a path": ("", f"/usr/local/bin/redis-server {FLAG}", 999),
    "flags": ("", FLAG, 999),
    "a flag with its value": ("", f"'{FLAG}'", 999),
    "a file": ("", CONF, 999),
    "redis-server with a file": ("", f"redis-server {CONF}", 999),
    "extra flags": (f"-e 'VALKEY_EXTRA_FLAGS={FLAG} --bind *'", "", 999),
    "a shell": (f"-e SECRET={PASSWORD}", """sh -c 'redis-server --requirepass "$SECRET"'""", 0),
    "a shell with the entrypoint": ("", f"/bin/sh -c 'true && docker-entrypoint.sh {FLAG}'", 999),
    "an entrypoint": ("--entrypoint redis-server", FLAG, 0),
    "no capabilities": ("--cap-drop ALL", FLAG, 0),
    "few capabilities": ("--cap-drop ALL --cap-add SETUID --cap-add SETGID --cap-add DAC_OVERRIDE", FLAG, 999),
    "a read-only root": ("--read-only --security-opt no-new-privileges", FLAG, 999),
    "another user": ("--user 1000:1000", FLAG, 1000),
    "the user redis": ("--user redis:redis", FLAG, 999),
    "all restrictions": ("--user valkey --read-only --cap-drop ALL", FLAG, 999),
}
"""Options of `docker run`, a command that sets the password, and the user that then runs the server."""


@pytest.fixture
def conf(tmp_path):
    path = tmp_path / "redis.conf"
    path.write_text(f"requirepass {PASSWORD}\n")
    path.chmod(0o644)
    return path


@pytest.fixture(params=["volume", "bind mount"])
def data(request, engine, tmp_path):
    if request.param == "volume":
        return engine.volume()
    engine.cleanup.callback(engine.as_root, tmp_path, f"chown -R {os.getuid()} .")
    engine.as_root(tmp_path, "chown 999 .")
    return tmp_path


@pytest.mark.parametrize("program", ["redis-cli", "valkey-cli"])
def test_it_is_healthy_and_serves_the_host_without_a_command(engine, program):
    server = start(engine, f"--health-cmd '{program} ping | grep PONG' --health-interval 2s --health-start-period 60s")
    assert ask(server, "INCR visits", password=None) == 1
    wait_until("the health check passes", server.is_healthy)


@pytest.mark.parametrize("form", COMMANDS)
def test_a_command_starts_the_server_and_a_stop_reaches_it(engine, conf, form):
    options, command, user = COMMANDS[form]
    volume = engine.volume()
    server = start(engine, f"-v {volume}:/data -v {conf}:{CONF}:ro {options}", command)
    assert ask(server, "INCR visits") == 1
    with pytest.raises(AuthenticationError):
        ask(server, "INCR visits", password=None)
    assert server.user() == user
    server.stop()
    assert "1 keys read" in engine.as_root(volume, "redis-check-rdb dump.rdb")


def test_the_common_flags_hold(engine):
    server = start(engine, command="--maxmemory 128mb --maxmemory-policy allkeys-lru --appendonly yes --save 60 1")
    expected = {
        "maxmemory": str(128 << 20),
        "maxmemory-policy": "allkeys-lru",
        "appendonly": "yes",
        "save": "60 1",
    }
    assert {name: server.exec(f"redis-cli config get {name}").splitlines()[1] for name in expected} == expected


def test_other_commands_run_unchanged():
    script = 'echo "$(id -u)" "$@"'
    assert (
        docker("run", "--rm", "-e", "VALKEY_EXTRA_FLAGS=-x", REDIS_IMAGE, "sh", "-c", script, "sh", "a  b") == "0 a  b"
    )


@pytest.mark.parametrize("appendonly", ["no", "yes"])
def test_roots_private_files_are_taken_over_and_given_back(engine, data, appendonly):
    command = f"redis-server {FLAG} --appendonly {appendonly}"
    assert count_visit(engine, data, command, REAL_REDIS) == 1
    engine.as_root(data, "chown -R 0:0 .; chmod -R u=rwX,go= .")
    assert count_visit(engine, data, command, REDIS_IMAGE) == 2
    assert engine.as_root(data, "find . ! -user 999") == ""
    assert count_visit(engine, data, command, REAL_REDIS) == 3


def test_the_targets_of_links_and_read_only_files_keep_their_owner(engine, conf):
    volume = engine.volume()
    engine.as_root(volume, "ln -s /etc/passwd file; ln -s /etc folder")
    server = start(engine, f"-v {volume}:/data -v {conf}:/data/redis.conf:ro", "redis.conf")
    assert server.user() == 999
    assert server.exec("stat -c %u /etc /etc/passwd").split() == ["0", "0"]


def test_it_stays_root_if_it_cannot_give_roots_directory_away(engine):
    volume = engine.volume()
    engine.as_root(volume, "touch not-empty; chown 0:0 .; chmod 755 .")
    server = start(engine, f"-v {volume}:/data --cap-drop CHOWN", FLAG)
    assert (server.user(), ask(server, "INCR visits")) == (0, 1)


@pytest.mark.parametrize("user", ["0", "999"])
def test_it_restarts_after_its_files_were_opened_to_the_group(engine, user):
    """Kubernetes does this at each mount for a pod with fsGroup."""
    volume = engine.volume()
    assert count_visit(engine, volume, f"redis-server {FLAG}", REAL_REDIS) == 1
    for visits in (2, 3):
        engine.as_root(volume, "chmod -R g+rwX .")
        server = start(engine, f"-v {volume}:/data --user {user}", FLAG)
        assert ask(server, "INCR visits") == visits
        server.stop()
    assert "no_secret_for_others" in server.log()


def test_a_read_only_peer_secret_works_with_the_modes_of_fs_group(engine):
    volume = engine.volume()
    engine.as_root(volume, "raftkv secret peer; chown 0:999 peer; chmod 440 peer")
    flags = f"{FLAG} --peer-host 0.0.0.0 --peer-port 8001 --peer-advertise 127.0.0.1:8001"
    server = start(engine, f"-v {volume}:/secret:ro --user 999", f"{flags} --peer-secret-file /secret/peer")
    assert ask(server, "INCR visits") == 1


def test_protected_mode_holds_for_a_wildcard_beside_loopback(engine):
    server = start(engine, command="--bind 0.0.0.0 -::1 --protected-mode yes")
    address = server.exec("hostname -I").split()[0]
    assert "DENIED" in server.exec(f"redis-cli -h {address} ping", check=False)
    assert server.exec("redis-cli config set protected-mode no") == "OK"
    assert ask(server, "INCR visits", password=None) == 1


@pytest.mark.parametrize("mode", ["ro", "rw"])
def test_a_dump_that_is_mounted_as_one_file_is_imported_once(engine, tmp_path, mode):
    dump, content = tmp_path / "dump.rdb", dump_of(visits=b"1")
    dump.write_bytes(content)
    dump.chmod(0o644)
    options = f"-v {engine.volume()}:/data -v {dump}:/data/dump.rdb:{mode}"
    for visits, signal in ((2, "TERM"), (3, "KILL"), (4, "TERM")):
        server = start(engine, options, FLAG)
        assert ask(server, "INCR visits") == visits
        with pytest.raises(ResponseError, match="mount"):
            ask(server, "SAVE")
        docker("kill", "--signal", signal, server.name)
        assert (docker("wait", server.name) == "0") == (signal == "TERM")
    assert dump.read_bytes() == content
