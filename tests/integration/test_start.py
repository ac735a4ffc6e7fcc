"""Starting and stopping real processes. Wrong settings and directories are refused with a reason and an exit code.
Acknowledged data is there after the next start.

Exit codes: 0 stopped as requested; 2 a setting is wrong; 3 the member had to stop; 75 it cannot start yet.
"""

import contextlib
import os
import resource
import signal
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from tests.integration.cluster import Cluster, Member, ReplyError, free_ports, wait_until
from tests.integration.workload import Load
from tests.support import internal_errors
from tests.support.forked import run_raftkv
from tests.support.ports import adjacent_ports

pytestmark = pytest.mark.processes


def serve(*argv: str, variables: dict[str, str] | None = None) -> tuple[int, str]:
    """Start a member that cannot run. Returns its exit code and its whole output."""
    env = {name: value for name, value in os.environ.items() if not name.startswith("RAFTKV_")} | (variables or {})
    code, output = run_raftkv("serve", "--log-format", "plain", *argv, env=env)
    return code, " ".join(output.split())


def ports(directory: Path) -> list[str]:
    """Flags with free ports and a data directory."""
    port, peer_port = free_ports(2)
    return ["--port", str(port), "--peer-port", str(peer_port), "--data", str(directory / "data")]


def starts(member: Member) -> bool:
    return member.status() is not None


def lone(tmp_path: Path, *argv: str) -> Cluster:
    return Cluster(tmp_path, 1, *argv)


# ---- settings


@pytest.mark.long
@pytest.mark.parametrize(
    ("argv", "variables", "said"),
    [
        (["--no-such-flag", "1"], {}, "No such option: --no-such-flag"),
        (["--client-portt", "1"], {}, "--client-port"),
        (["--port", "many"], {}, "--port"),
        (["--port", "70000"], {}, "a whole number from 0 to 65535"),
        (["--id", "9", "--members", "1=127.0.0.1:8001,2=127.0.0.1:8002"], {}, "9"),
        (["--members", "1=nowhere"], {}, "'nowhere' is not host:port"),
        (["--storage-fsync", "sometimes"], {}, "always or off"),
        (
            ["--peer-host", "0.0.0.0"],
            {},
            "set peer.secret_file to the same secret on all members (raftkv secret",
        ),
        (["--members", "1=10.0.0.1:{peer_port}"], {}, "or peer.trust_network = true where only members can reach"),
        (["--peer-secret-file", "/no/such/file"], {}, "No such file or directory; raftkv secret FILE makes a secret"),
        (["--machine-class", "no.such:Thing"], {}, "machine.class"),
        ([], {"RAFTKV_CLIENT_PROT": "7001"}, "RAFTKV_CLIENT_PROT"),
        ([], {"RAFTKV_CLIENT_PORT": "x"}, "RAFTKV_CLIENT_PORT"),
    ],
    ids=lambda value: str(value)[:40],
)
def test_wrong_settings(tmp_path: Path, argv: list[str], variables: dict[str, str], said: str) -> None:
    port, peer_port = free_ports(2)  # some settings are checked only after the ports are bound
    own_ports = {"RAFTKV_CLIENT_PORT": str(port), "RAFTKV_PEER_PORT": str(peer_port)}
    argv = [word.format(peer_port=peer_port) for word in argv]
    code, output = serve("--data", str(tmp_path / "data"), *argv, variables=own_ports | variables)
    assert code == 2, output
    assert said in output
    assert "Traceback" not in output
    assert not (tmp_path / "data").exists()


@pytest.mark.long
@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("[client]\nprot = 1\n", "client.prot"),
        ("[clients]\nport = 1\n", "no such section; did you mean client?"),
        ("[client]\nport = 'x'\n", "client.port"),
        ("[client]\nport = ", "is not TOML"),
        ("[raft]\nheartbeat_interval_ms = 5000\n", "raft.heartbeat_interval_ms"),
    ],
)
def test_wrong_files(tmp_path: Path, text: str, said: str) -> None:
    file = tmp_path / "node.toml"
    file.write_text(text)
    code, output = serve("--config", str(file), "--data", str(tmp_path / "data"))
    assert code == 2, output
    assert str(file) in output
    assert said in output


@pytest.mark.parametrize("which", ["client", "peer"])
def test_a_port_that_is_taken(tmp_path: Path, which: str) -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        number = str(taken.getsockname()[1])
        flag = "--port" if which == "client" else "--peer-port"
        code, output = serve(*ports(tmp_path), flag, number)
    assert code == 75, output
    assert f"{which}.port = '127.0.0.1:{number}'" in output
    assert "Address already in use" in output


def test_an_address_that_this_machine_does_not_have_yet(tmp_path: Path) -> None:
    code, output = serve(*ports(tmp_path), "--client-host", "192.0.2.1")
    assert code == 75, output
    assert "Cannot assign requested address" in output


def test_a_file_that_is_not_there_yet() -> None:
    code, output = serve("--config", "/no/such/file.toml")
    assert code == 75, output
    assert "/no/such/file.toml" in output


# ---- the data directory


def test_a_directory_that_is_in_use(tmp_path: Path) -> None:
    with lone(tmp_path) as cluster:
        member = cluster.wait_leader()
        code, output = serve(*ports(tmp_path), "--data", str(member.data))
        assert code == 75, output
        assert f"directory in use by process {member.pid}" in output
        with member.client() as client:
            assert client("SET", "a", "1") == b"OK"


@pytest.mark.long
@pytest.mark.parametrize(
    ("argv", "said"),
    [
        (["--cluster-name", "other"], "belongs to cluster"),
        (["--machine-class", "register"], "belongs to machine 'redis', the settings say 'register'"),
    ],
)
def test_a_directory_of_somebody_else(tmp_path: Path, argv: list[str], said: str) -> None:
    with lone(tmp_path) as cluster:
        member = cluster.wait_leader()
        assert member.terminate() == 0
        member.start(*argv)
        assert member.wait_exit() == 3
        assert said in member.log_text()
        assert "What to do" in member.log_text()
        member.start()
        cluster.wait_leader()


@pytest.mark.long
def test_a_directory_of_another_member(tmp_path: Path) -> None:
    with Cluster(tmp_path, 2) as cluster:
        cluster.wait_leader()
        first, second = cluster
        assert first.terminate() == 0
        assert second.terminate() == 0
        first.start("--data", str(second.data))
        assert first.wait_exit() == 3
        assert "belongs to member 2, the settings say 1" in first.log_text()


@pytest.mark.long
@pytest.mark.parametrize("where", ["below a file", "where nobody can write"])
def test_a_directory_that_cannot_be_used(tmp_path: Path, where: str) -> None:
    (tmp_path / "file").write_text("")
    data = tmp_path / "file" / "data" if where == "below a file" else Path("/proc/raftkv")
    code, output = serve(*ports(tmp_path), "--data", str(data))
    assert code in (2, 3), output
    assert str(data.parent if where == "below a file" else data) in output
    assert ("cannot be used: Not a directory. What to do: choose another" in output) == (where == "below a file")
    assert "Traceback" not in output


def test_a_name_that_no_directory_can_have(tmp_path: Path) -> None:
    code, output = serve(*ports(tmp_path), "--data", str(tmp_path / ("x" * 300)))
    assert code == 3
    assert "cannot be used: File name too long. What to do: choose another" in output


def _fill(member: Member, count: int) -> None:
    """Write enough data for several segments of 64 KiB."""
    with member.client() as client:
        for number in range(count):
            assert client("SET", f"k{number}", b"v" * 10_000) == b"OK"


def _segments(member: Member) -> list[Path]:
    return sorted(path for path in member.data.iterdir() if path.name not in ("LOCK", "IDENTITY"))


@pytest.mark.long
def test_damage_in_the_middle_of_the_log(tmp_path: Path) -> None:
    """The member does not guess which data to drop. It names the file, the position and the remedy, and does not
    start."""
    with lone(tmp_path, "--storage-segment-bytes", str(64 * 1024)) as cluster:
        member = cluster.wait_leader()
        _fill(member, 30)
        assert member.terminate() == 0
        first = _segments(member)[0]
        data = bytearray(first.read_bytes())
        data[20_000] ^= 1
        first.write_bytes(data)
        member.start()
        assert member.wait_exit() == 3
        [line] = [line for line in member.log_text().splitlines() if "critical" in line]
        assert str(first) in line
        assert "at byte" in line
        assert "What to do" in line
        data[20_000] ^= 1
        first.write_bytes(data)
        member.start()
        cluster.wait_leader()
        with member.client() as client:
            assert client("DBSIZE") == 30


@pytest.mark.long
def test_a_missing_segment(tmp_path: Path) -> None:
    with lone(tmp_path, "--storage-segment-bytes", str(64 * 1024)) as cluster:
        member = cluster.wait_leader()
        _fill(member, 30)
        assert member.terminate() == 0
        _segments(member)[1].unlink()
        member.start()
        assert member.wait_exit() == 3
        assert "segment is missing" in member.log_text()


@pytest.mark.long
def test_a_full_disk(tmp_path: Path) -> None:
    """A limit on file sizes simulates a full disk. The member stops at once and says why. The others continue. When
    there is room again, the member returns with all data."""
    with Cluster(tmp_path, 3, "--storage-segment-bytes", str(64 * 1024)) as cluster:
        victim = cluster.wait_leader()
        others = [member for member in cluster if member is not victim]
        limit = 30_000
        resource.prlimit(victim.pid, resource.RLIMIT_FSIZE, (limit, limit))
        acknowledged: list[str] = []
        with others[0].client() as client:

            def write() -> bool:
                key = f"k{len(acknowledged)}"
                with contextlib.suppress(ReplyError):
                    if client("SET", key, b"v" * 5000) == b"OK":
                        acknowledged.append(key)
                return victim.process is not None and victim.process.poll() is not None

            wait_until("it has stopped", write)
            assert victim.wait_exit() == 3
            [line] = [line for line in victim.log_text().splitlines() if "critical" in line]
            assert "StorageFailed" in line
            assert "appending to the log failed" in line
            assert "What to do: check the disk" in line
            cluster.wait_leader(others)
            assert client("SET", "without it", "1") == b"OK"
            victim.start()
            cluster.wait_equal()
            assert client("EXISTS", *acknowledged) == len(acknowledged)


# ---- stopping


@pytest.mark.long
def test_stop_and_start_under_load(tmp_path: Path) -> None:
    """Members end with exit code 0 after SIGTERM while clients write: first one after the other, then all together. No
    acknowledged write is missing afterwards."""
    with Cluster(tmp_path) as cluster:
        cluster.wait_leader()
        with Load(list(cluster), count=4) as load:
            for member in cluster:
                wait_until("writes flow", lambda n=load.acknowledged: load.acknowledged > n + 50)
                assert member.terminate() == 0
                member.start()
                wait_until("it is back", member.status)
            for member in cluster:
                assert member.process is not None
                member.process.terminate()
            for member in cluster:
                assert member.wait_exit() == 0
                member.start()
            wait_until("writes flow", lambda n=load.acknowledged: load.acknowledged > n + 50)
        with cluster.wait_leader().client() as client:
            load.verify(client)
        for member in cluster:
            assert "critical" not in member.log_text()


def test_a_command_in_flight_is_answered_before_the_end(tmp_path: Path) -> None:
    """A waiting client gets its reply. After the signal, no new client is accepted."""
    with lone(tmp_path) as cluster:
        member = cluster.wait_leader()
        with member.client() as client:
            for _ in range(200):
                client.send("INCR", "n")
            assert client.receive() == 1
            assert member.process is not None
            member.process.send_signal(signal.SIGINT)
            done = 1
            with contextlib.suppress(ConnectionError):
                while True:
                    done = client.receive()
        assert member.wait_exit() == 0
        member.start()
        cluster.wait_leader()
        with member.client() as client:
            assert int(client("GET", "n")) == done


@pytest.mark.long
def test_a_member_in_the_background_of_a_script_stops_at_sigint(tmp_path: Path) -> None:
    """Its shell has SIGINT ignored. redis-server stops, too."""
    with lone(tmp_path) as cluster:
        member = cluster.wait_leader()
        member.kill()
        member._argv = ["sh", "-c", "trap '' INT; exec \"$@\"", "-", *member._argv]
        member.start()
        cluster.wait_leader()
        assert member.process is not None
        member.process.send_signal(signal.SIGINT)
        assert member.wait_exit() == 0


# ---- members that do not fit together


@pytest.mark.long
def test_members_with_different_lists_refuse_each_other(tmp_path: Path) -> None:
    """Two of three members agree on the member list, and serve. The third has another list. It is told so, and never
    leads or follows."""
    with Cluster(tmp_path) as cluster:
        cluster.wait_leader()
        stranger = cluster.members[3]
        assert stranger.terminate() == 0
        table = ",".join(f"{m.id}=127.0.0.1:{m.peer_port}" for m in cluster)
        stranger.start("--members", f"{table},4=127.0.0.1:1", "--data", str(tmp_path / "other"))
        agreeing = [cluster.members[1], cluster.members[2]]
        for member in agreeing:
            wait_until("it is told", lambda m=member: "the member lists differ" in m.log_text())
        for member in (*agreeing, stranger):
            wait_until("both sides say so", lambda m=member: "differ" in m.log_text())
        cluster.wait_leader(agreeing)
        with agreeing[0].client() as client:
            assert client("SET", "a", "1") == b"OK"
        view = stranger.status()
        assert view is not None
        assert view["leader"] in (None, 0)
        assert view["role"] != "leader"


@pytest.mark.long
def test_another_cluster_name(tmp_path: Path) -> None:
    with Cluster(tmp_path) as cluster:
        cluster.wait_leader()
        stranger = cluster.members[3]
        assert stranger.terminate() == 0
        stranger.start("--cluster-name", "other", "--data", str(tmp_path / "other"))
        # Members 1 and 2 connect to the other cluster's member. So it refuses them, and they log the reason.
        wait_until("it refuses", lambda: "but this member belongs to" in stranger.log_text())
        wait_until("they hear why", lambda: "refused: cluster" in cluster.members[1].log_text())
        cluster.wait_leader([cluster.members[1], cluster.members[2]])


# ---- raftkv dev


@pytest.mark.long
def test_dev(tmp_path: Path) -> None:
    """When the way to connect is shown, three members take every command. Ctrl-C ends them, and no process is left."""
    first = adjacent_ports(9)
    command = [sys.executable, "-m", "raftkv", "dev", "--data", str(tmp_path / "data"), "--base-port", str(first)]
    command += ["--peer-base-port", str(first + 3), "--http-base-port", str(first + 6)]
    log = tmp_path / "log.txt"
    members = [Member(number, first + number - 1, 0, tmp_path, []) for number in (1, 2, 3)]
    with log.open("wb") as output:
        internal_errors.watch(log)
        process = subprocess.Popen(command, stdout=output, stderr=output, start_new_session=True)
    try:
        wait_until("it tells how to connect", lambda: f"redis-cli -p {first}" in log.read_text(), 60)
        with members[1].client() as client:
            assert client("DBSIZE") == 0
            assert client("HPERSIST", "h", "FIELDS", "1", "f") == [-2]
            assert client("SET", "a", "1") == b"OK"
        pids = []
        for member in members:
            with member.client() as client:
                assert client("GET", "a") == b"1"
                info = client("INFO", "server").decode()
                pids.append(int(info.split("process_id:")[1].split()[0]))
        process.send_signal(signal.SIGINT)
        assert process.wait(timeout=60) == 0, log.read_text()
        assert not [pid for pid in pids if Path(f"/proc/{pid}").exists()]
        assert "[info" not in log.read_text()
        assert '"info"' not in log.read_text()
        assert _dev_again([*command, "--verbose"], log) == (0, "1")
    finally:
        process.kill()
        process.wait()


def _dev_again(command: list[str], log: Path) -> tuple[int, str]:
    """The same command finds its old data."""
    port = int(command[command.index("--base-port") + 1])
    with log.open("ab") as output:
        process = subprocess.Popen(command, stdout=output, stderr=output, start_new_session=True)
    try:
        member = Member(1, port, 0, Path("/"), [])

        def read() -> bytes | None:
            assert process.poll() is None, log.read_text()
            with contextlib.suppress(OSError, ReplyError), member.client() as client:
                value: bytes | None = client("GET", "a")
                return value
            return None

        value = wait_until("the value is there", read)
        process.send_signal(signal.SIGINT)
        return process.wait(timeout=60), value.decode()
    finally:
        process.kill()
        process.wait()


@pytest.mark.long
def test_dev_says_which_ports_are_taken(tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        number = taken.getsockname()[1]
        command = [sys.executable, "-m", "raftkv", "dev", "--base-port", str(number), "--data", str(tmp_path / "data")]
        done = subprocess.run(command, capture_output=True, timeout=60, check=False)
    assert done.returncode == 2
    assert str(number) in (done.stdout + done.stderr).decode()
