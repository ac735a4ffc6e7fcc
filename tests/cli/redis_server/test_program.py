"""The program ``raftkv-server`` as a process."""

import re
import signal
import socket
import subprocess

import pytest

from raftkv.commands.replies import OK, Error, Simple
from tests.support.ports import free_ports
from tests.support.raftkv_server import PROGRAM, READY, ServerProcess
from tests.support.redis_server import RespConnection

pytestmark = pytest.mark.processes

NOAUTH = Error("NOAUTH Authentication required.")


def run(directory, *arguments, **options):
    return subprocess.run([*PROGRAM, *arguments], cwd=directory, capture_output=True, text=True, check=False, **options)


def shown(server, name):
    return server.ask(f"config get {name}")[1].decode()


def test_a_member_runs_with_the_directives_and_reloads_them(tmp_path):
    given = {
        "hash-max-listpack-entries": "1",
        "notify-stream": "changes h*",
        "script-steps-max": "5000",
        "dbfilename": "cache.rdb",
        "io-threads": "4",
        "masterauth": "hunter2",
        "timeout": "70",
    }
    file = tmp_path / "redis.conf"
    text = "".join(f'{name} "{value}"\n' for name, value in given.items())
    file.write_text(text)
    with ServerProcess(tmp_path, "--maxmemory", "2mb", file=file) as server:
        server.wait_until_ready()
        expected = given | {"maxmemory": str(2 << 20), "dir": str(tmp_path.resolve()), "appendonly": "no"}
        assert {name: shown(server, name) for name in expected} == expected
        assert server.ask("hset h a 1 b 2", "object encoding h") == b"hashtable"
        assert server.ask("config set io-threads 4 maxmemory 1gb") == OK
        assert shown(server, "maxmemory") == str(1 << 30)
        assert server.wait_for_event("directives_without_effect")["names"] == ["io-threads", "masterauth"]
        raised = server.wait_for_event("maxmemory_raised")
        assert (raised["given_bytes"], raised["limit_bytes"]) == (2 << 20, 98 << 20)

        file.write_text("timeout soon")
        server.process.send_signal(signal.SIGHUP)
        assert "redis.conf:1: timeout: " in server.wait_for_event("settings_not_reloaded")["reason"]
        file.write_text(f"{text}timeout 80\nappendonly yes")
        server.process.send_signal(signal.SIGHUP)
        assert server.wait_for_event("settings_reloaded")["needs_restart"] == ["appendonly"]
        assert shown(server, "timeout") == "80"

        server.process.terminate()
        assert server.process.wait() == 0
    assert (tmp_path / "member").is_dir()
    assert "hunter2" not in server.log.read_text()


@pytest.mark.long
def test_the_ready_line_and_the_version_are_what_tools_expect(tmp_path):
    version = run(tmp_path, "--version").stdout
    assert "raftkv" in version
    with ServerProcess(tmp_path, "--loglevel", "nothing") as server:
        server.wait_until_ready()
        first_number = re.search(r"\d+(\.\d+)+", version)[0]
        assert f"redis_version:{first_number}\r".encode() in server.ask("info server")
    [line] = server.output.read_text().splitlines()
    assert READY in line
    assert run(tmp_path, "--help").stdout.startswith("Usage: raftkv-server")


@pytest.mark.long
def test_a_refusal_has_exit_code_2_and_changes_nothing(tmp_path):
    ended = run(tmp_path, "-", input="bind 127.0.0.1\ndaemonize yes\n")
    assert (ended.returncode, ended.stdout) == (2, "")
    assert ended.stderr == "standard input:2: daemonize: raftkv runs in the foreground. Add --daemonize no\n"
    assert list(tmp_path.iterdir()) == []


@pytest.mark.long
def test_all_loopback_addresses_of_bind_are_served_and_no_other(tmp_path):
    with ServerProcess(tmp_path, "--bind", "127.0.0.1", "127.0.0.2", "-::1") as server:
        server.wait_until_ready()
        for host in ("127.0.0.1", "127.0.0.2"):
            with RespConnection(server.port, host) as connection:
                assert connection.call(b"ping") == Simple("PONG")
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection(("127.0.0.3", server.port))


@pytest.mark.long
def test_replicated_settings_are_set_once_and_shared_ones_outlive_a_restart(tmp_path):
    with ServerProcess(tmp_path, "--set-max-intset-entries", "7") as server:
        assert server.ask("config set maxmemory-policy allkeys-lru requirepass stored") == OK
    with ServerProcess(tmp_path, "--set-max-intset-entries", "9") as server:
        told = server.wait_for_event("setting_overridden")
        assert (told["setting"], told["own_value"], told["cluster_value"]) == ("set-max-intset-entries", "9", "7")
        assert server.ask("ping") == NOAUTH
        assert server.ask("auth stored", "config get set-max-intset-entries")[1] == b"7"
        assert server.ask("auth stored", "config get maxmemory-policy")[1] == b"allkeys-lru"


@pytest.mark.long
def test_the_given_password_holds_again_for_the_first_client(tmp_path):
    changes = ['config set requirepass ""', "config set requirepass other", "acl setuser default nopass", "set a 1"]
    restored = []
    for change in [*changes, "set a 2"]:
        with ServerProcess(tmp_path, "--requirepass", "given") as server:
            assert server.ask("auth other", "get a") == NOAUTH
            assert server.ask("auth given", change) == OK
            restored.append(len(server.events("password_restored")))
    assert restored == [0, 1, 1, 1, 0]
    with ServerProcess(tmp_path, "--requirepass", "") as server:
        assert server.ask("get a") == b"2"


@pytest.mark.long
@pytest.mark.parametrize(("stored", "given", "host"), [("", "secret", b"db.invalid"), ("secret", "", b"127.0.0.1")])
def test_the_given_password_decides_what_is_advertised_in_protected_mode(tmp_path, stored, given, host):
    (peer_port,) = free_ports(1)
    flags = ["--bind", "0.0.0.0", "--peer-port", peer_port, "--peer-advertise", f"db.invalid:{peer_port}"]
    flags += ["--peer-trust-network", "yes"]
    with ServerProcess(tmp_path, *flags) as server:
        assert (
            server.ask("raft.cluster init", "config set requirepass other", f'config set requirepass "{stored}"') == OK
        )
    with ServerProcess(tmp_path, *flags, "--requirepass", given) as server:
        assert server.ask("auth default secret", "sentinel get-master-addr-by-name mymaster")[0] == host


@pytest.mark.long
@pytest.mark.deep
def test_no_client_gets_in_while_a_long_script_is_replayed(tmp_path):
    with ServerProcess(tmp_path, "--script-steps-max", "1000000000") as server:
        script = "redis.call('set', 'a', 1) for i = 1, 2e6 do tostring(i) end return 1"
        assert server.ask('config set requirepass ""', f'eval "{script}" 0') == 1
    with ServerProcess(tmp_path, "--requirepass", "given") as server:
        assert server.ask("get a") == NOAUTH
        assert server.ask("auth given", "get a") == b"1"


@pytest.mark.long
def test_one_of_several_members_follows_the_password_of_the_cluster(tmp_path):
    peer_ports = dict(enumerate(free_ports(2), 1))
    members = ",".join(f"{number}=127.0.0.1:{port}" for number, port in peer_ports.items())

    def member(number):
        (tmp_path / str(number)).mkdir(exist_ok=True)
        flags = ["--node-id", number, "--dir", number, "--peer-port", peer_ports[number]]
        return ServerProcess(tmp_path, *flags, "--cluster-members", members, "--requirepass", "given")

    with member(1) as first:
        assert first.ask("ping") == NOAUTH
        assert first.output.read_text() == "", "it accepts no writes without a quorum"
        with member(2) as second:
            second.wait_until_ready()
            assert second.ask("auth given", 'config set requirepass ""') == OK
        with member(2) as second:
            assert second.wait_for_event("setting_overridden")["setting"] == "client.requirepass"
            assert second.ask("ping") == Simple("PONG")
