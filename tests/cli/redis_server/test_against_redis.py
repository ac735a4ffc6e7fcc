"""``raftkv-server`` reads arguments and files as real servers do."""

import os
import subprocess
from contextlib import contextmanager
from pathlib import Path
from random import Random

import pytest

from raftkv.cli.redis_server.configuration import translate
from raftkv.cli.redis_server.directives import BadDirective, DirectiveReader
from raftkv.commands.replies import OK, Error
from raftkv.frontend.handlers.config_names import NAMES
from raftkv.frontend.handlers.unused_names import WITH_EFFECT
from tests.support import programs
from tests.support.ports import free_ports
from tests.support.raftkv_server import READY, ServerProcess
from tests.support.redis_server import RespConnection
from tests.support.server_programs import server_program

pytestmark = pytest.mark.long

NEWER_SERVERS = [pytest.param(name, marks=pytest.mark.deep) for name in ("redis8", "valkey")]

VALUES = {
    "masterauth": ["plain", "two words", "", "it's", 'a"b', "#1", "back\\slash", "tab\there", "größe", "--hz"],
    "maxmemory-policy": ["allkeys-lru", "Volatile-TTL", "noeviction", "lru"],
    "client-query-buffer-limit": ["2mb", "2M", "1Gb", "3000k", "2048KB", "2000000b", "2000000", "1.5gb", "1k"],
    "timeout": ["0", "30", "300", "3000", "-1", "1k"],
    "appendonly": ["no", "NO", "No", "off"],
    "save": ["", "60 1", "900 1 300 10", "5 0", "60"],
    "dbfilename": ["a.rdb", "my dump"],
    "list-max-ziplist-size": ["-1", "100"],
    "list-max-listpack-size": ["-3", "5"],
    "latency-tracking-info-percentiles": ["50", "1 99.5", ""],
}
"""Some are invalid, and others become invalid without quotes."""

HONORED = {
    "acl-pubsub-default": "allchannels",
    "appenddirname": "logs",
    "appendfilename": "log.aof",
    "appendfsync": "everysec",
    "appendonly": "YES",
    "client-output-buffer-limit": "replica 2mb 1mb 5 pubsub 1mb 512kb 10",
    "client-query-buffer-limit": "2mb",
    "cluster-slot-stats-enabled": "yes",
    "dbfilename": "my.rdb",
    "dir": ".",
    "enable-debug-command": "yes",
    "latency-tracking-info-percentiles": "50.0 99.50",
    "loglevel": "verbose",
    "maxmemory": "64mb",
    "maxmemory-clients": "10mb",
    "maxmemory-policy": "Allkeys-LFU",
    "notify-keyspace-events": "Exg",
    "protected-mode": "no",
    "save": "900 1 300 10",
    "slowlog-max-len": "1000000",
    "tls-auth-clients": "optional",
    "tls-cert-file": "member.pem",
    "tls-protocols": "TLSv1.3",
}
"""Values for the directives with an effect. The others get a number, or keep their default."""


@contextmanager
def real_server(kind, arguments):
    """Yield a connection, or None if the server refuses the arguments."""
    [port] = free_ports(1)
    file_count = bool(arguments) and not arguments[0].startswith("-")
    program = server_program(kind, programs.directory().parent)
    command = [program, *arguments[:file_count], "--bind", "127.0.0.1", "--port", str(port), *arguments[file_count:]]
    env = os.environ | {"LC_ALL": "C"}
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, env=env) as process:
        try:
            if any(READY.encode() in line for line in process.stdout):
                with RespConnection(port) as connection:
                    yield connection
            else:
                yield None
        finally:
            process.kill()


def values_in_real_server(kind, arguments):
    """Return the values of CONFIG GET *, or None if the server refuses the arguments."""
    with real_server(kind, arguments) as connection:
        if connection is None:
            return None
        words = [word.decode() for word in connection.call(b"config", b"get", b"*")]
    return dict(zip(words[::2], words[1::2], strict=True))


def random_line(random, names):
    name = random.choice(names)
    value = random.choice(VALUES[name])
    escaped = value.replace("\\", "\\\\").replace('"', '\\"').replace("\t", "\\t")
    in_hex = "".join(f"\\x{byte:02x}" for byte in value.encode())
    spelled = random.choice([value or '""', f'"{escaped}"', f'"{in_hex}"', "'" + value.replace("'", "\\'") + "'"])
    [end] = random.choices(["", " ", " # comment", "'"], [30, 8, 1, 1])
    return random.choice([name, name.upper()]) + random.choice([" ", "\t", "   "]) + spelled + end


def write_random_file(random, path, names, last_lines=()):
    lines = [random.choice(["", " \t"]) + random_line(random, names) for _ in range(random.randrange(3))]
    lines += ["", "  # it's a comment"]
    random.shuffle(lines)
    Path(path).write_text(random.choice(["\n", "\r\n"]).join([*lines, *last_lines]), "utf-8")


def random_arguments(random):
    names = random.sample(list(VALUES), 2)
    includes = []
    if "save" not in names:  # after an include, Redis forgets that the lines of `save` add up
        write_random_file(random, "more.conf", names)
        includes = [random.choice(["include more.conf", 'INCLUDE "mo*.conf"', "include none*.conf"])]
    write_random_file(random, "redis.conf", names, includes)
    arguments = random.choice([[], ["redis.conf"], ["redis.conf"]])
    for name in random.choices(names, k=random.randrange(3)):
        value, line = random.choice(VALUES[name]), random_line(random, names)
        arguments += random.choice([[f"--{name}", value], [f"--{name}", *value.split()], [f"--{line}"]])
    return [os.fsdecode(argument.encode()) for argument in arguments]


@pytest.mark.parametrize("kind", ["redis-server", *NEWER_SERVERS])
def test_random_arguments_mean_the_same(kind, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    accepted = 0
    for seed in range(200):
        arguments = random_arguments(Random(seed))
        theirs = values_in_real_server(kind, arguments)
        try:
            configuration = translate(DirectiveReader(arguments).read(), {})
            ours = {name: configuration.value_of(name) for name in VALUES}
            accepted += 1
        except BadDirective:
            ours = None
        assert ours == (theirs and {name: theirs[name] for name in VALUES}), (seed, arguments)
    assert 50 < accepted < 180


@pytest.mark.processes
@pytest.mark.parametrize("kind", ["redis-server", *NEWER_SERVERS])
def test_every_name_is_accepted_with_its_default(kind, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    defaults = values_in_real_server(kind, [])
    Path("redis.conf").write_text("".join(f'{name} "{value}"\n' for name, value in defaults.items()))
    with ServerProcess(tmp_path, file="redis.conf") as server:
        server.wait_until_ready()
        different = {name for name, value in defaults.items() if server.ask(f"config get {name}")[1] != value.encode()}
        of_valkey = {"hide-user-data-from-log", "log-format"} if kind == "valkey" else set()
        assert different == {"port", "proto-max-bulk-len", "tls-protocols", *of_valkey}
        log = server.log.read_text("utf-8")  # no JSON, with Valkey's log-format
        assert ("directives_without_effect" in log) == (kind == "valkey"), "it has other defaults"


@pytest.mark.processes
@pytest.mark.parametrize("kind", ["redis-server", NEWER_SERVERS[0]])
def test_directives_read_back_as_in_redis_and_setting_them_again_changes_nothing(kind, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    given = {
        name: HONORED.get(name, "7" if default.isdecimal() else default)
        for name, default in values_in_real_server(kind, []).items()
        if name in (*HONORED, *WITH_EFFECT) or NAMES[name].setting or NAMES[name].replicated
        if name not in ("port", "bind")
    }
    arguments = [word for name, value in given.items() for word in (f"--{name}", value)]
    theirs = values_in_real_server(kind, arguments)
    with ServerProcess(tmp_path, *arguments) as server:
        server.wait_until_ready()
        ours = {name: server.ask(f"config get {name}")[1].decode() for name in given}
        different = {name for name, value in ours.items() if value != theirs[name]}
        assert different == {"loglevel", "slowlog-max-len", "tls-cert-file"}, "the reference lists these"
        before = server.ask("config get *")
        refused = {name for name, value in ours.items() if server.ask(f'config set {name} "{value}"') != OK}
        assert server.ask("config get *") == before
        assert refused == {"databases", "aclfile", "dir", "enable-debug-command"}


@pytest.mark.processes
@pytest.mark.parametrize("password", ["", "größe 1"])
@pytest.mark.parametrize("kind", ["redis-server", *NEWER_SERVERS])
def test_a_rewritten_file_starts_unless_it_has_acl_rules(kind, password, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("redis.conf").write_text(f'requirepass "{password}"' if password else "", "utf-8")
    for _ in range(2):  # a server that has loaded the line may spell it differently
        with real_server(kind, ["redis.conf"]) as connection:
            connection.call(b"auth", password.encode())
            assert connection.call(b"config", b"rewrite") == OK
        assert "\nuser default on" in Path("redis.conf").read_text("utf-8")
        with ServerProcess(tmp_path, file="redis.conf") as server:
            server.wait_until_ready()
            assert isinstance(server.ask("get a"), Error) == bool(password)
            assert server.ask(f'auth "{password}"', "set a 1") == OK
            server.process.terminate()
            assert server.process.wait() == 0

    with real_server(kind, ["redis.conf"]) as connection:
        connection.call(b"auth", password.encode())
        assert connection.call(b"acl", b"setuser", b"default", b"-flushall") == OK
        assert connection.call(b"config", b"rewrite") == OK
    with pytest.raises(BadDirective, match="ACL SETUSER"):
        translate(DirectiveReader(["redis.conf"]).read(), {})
