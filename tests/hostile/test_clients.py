"""Real members, and clients that read late, send too much, never log in, or come from another machine."""

import contextlib
import re
import socket
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftkv.frontend.access import DENIED
from raftkv.wire.resp_encode import encode
from tests.integration.cluster import Client, Cluster, Member, ReplyError, wait_until
from tests.support.redis_server import encode_command

pytestmark = [pytest.mark.processes, pytest.mark.long]

MIB = 1 << 20


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """On a busy machine, values of 64 MB need more time than usual to reach a majority."""
    calm = ("--raft-election-timeout-ms-min", "2000", "--raft-election-timeout-ms-max", "3000")
    patient = ("--raft-request-timeout-ms", "60000")
    with Cluster(tmp_path_factory.mktemp("cluster"), 3, *calm, *patient) as cluster:
        cluster.wait_leader()
        cluster.wait_equal()
        yield cluster


def replies_in_bytes(sock: socket.socket, count: int) -> bytes:
    data = bytearray()
    while len(data) < count:
        piece = sock.recv(MIB)
        assert piece, f"closed after {len(data)} of {count} bytes"
        data += piece
    return bytes(data)


# ---- clients that read late


def test_a_client_that_asks_for_10_mb_and_sends_10_mb_before_it_reads(member: Member) -> None:
    """Once, both sides waited for each other until the member closed the connection."""
    value = b"v" * 10_000_000
    with member.client() as client:
        assert client("SET", "large", value) == b"OK"
        client.send("GET", "large")
        client.send("SET", "other", value)
        client.send("STRLEN", "other")
        assert replies_in_bytes(client.sock, len(value) + 13).endswith(b"vv\r\n")
        assert (client.receive(), client.receive()) == (b"OK", len(value))


def test_80000_pipelined_gets_read_late(member: Member) -> None:
    with member.client() as client, member.client() as other:
        assert client("SET", "small", b"x" * 1000) == b"OK"
        client.sock.sendall(encode_command([b"GET", b"small"]) * 80_000)
        seen: list[list[bytes]] = []

        def is_stuck() -> bool:
            """Once, the member went on until it held too many replies, and then closed the connection."""
            seen.append(re.findall(rb" qbuf=\d+ .* tot-mem=\d+", other("CLIENT", "LIST")))
            return len(seen) > 100 and seen[-1] == seen[-100]

        wait_until("nothing moves any more", is_stuck)
        reply = b"$1000\r\n" + b"x" * 1000 + b"\r\n"
        assert replies_in_bytes(client.sock, 80_000 * len(reply)) == reply * 80_000


# ---- large commands


def test_a_value_of_exactly_64_mb(follower: Member) -> None:
    value = bytes(range(256)) * (64 * MIB // 256)
    with follower.client(timeout_s=60) as client:
        assert client("SET", "huge", value) == b"OK"
        assert client("GET", "huge") == value
        assert client("DEL", "huge") == 1


@pytest.mark.parametrize("size_bytes", [80_000_000, 512 * MIB])
def test_a_larger_value_gets_an_error_that_names_the_limit(member: Member, size_bytes: int) -> None:
    """Once, the connection was reset, and the client never learned why."""
    with member.client(timeout_s=60) as client:
        client.sock.sendall(b"*3\r\n$3\r\nSET\r\n$4\r\nhuge\r\n$%d\r\n" % size_bytes)
        for _ in range(size_bytes // 4_000_000 + 1):
            client.sock.sendall(memoryview(bytes(4_000_000))[: min(size_bytes, 4_000_000)])
            size_bytes -= min(size_bytes, 4_000_000)
        client.sock.sendall(b"\r\n")
        client.send("PING")
        with pytest.raises(ReplyError, match=r"too large: members carry at most 75431936 bytes .*frame_bytes_max"):
            client.receive()
        assert client.receive() == b"PONG"
        assert client("MULTI") == b"OK"
        client.sock.sendall(b"*2\r\n$3\r\nGET\r\n$80000000\r\n" + bytes(80_000_000) + b"\r\n")
        with pytest.raises(ReplyError, match="too large"):
            client.receive()
        with pytest.raises(ReplyError, match="EXECABORT"):
            client("EXEC")


def test_above_512_mb_it_is_a_protocol_error(member: Member) -> None:
    with member.client() as client:
        client.sock.sendall(b"*3\r\n$3\r\nSET\r\n$4\r\nhuge\r\n$%d\r\n" % (512 * MIB + 1))
        with pytest.raises(ReplyError, match="Protocol error: invalid bulk length"):
            client.receive()
        assert client.sock.recv(1) == b""


def test_del_of_1048600_keys(leader: Member) -> None:
    with leader.client(timeout_s=60) as client:
        assert client("SET", "key:1048599", "x") == b"OK"
        assert client("DEL", *(b"key:%d" % number for number in range(1_048_600))) == 1


# ---- exceptions


def test_connection_level_commands_that_raise_restart_nothing(member: Member) -> None:
    """Once, the fourth exception within a minute ended the process."""
    with member.client() as witness:
        for _ in range(4):
            for argv in (
                ["CONFIG", "GET", "*" * 8193],
                ["CONFIG", "SET", "maxmemory", "9" * 4301],
                ["CONFIG", "GET", *["*"] * 8193],
            ):
                with member.client() as client:
                    with contextlib.suppress(ReplyError):
                        client(*argv)
                    assert client("PING") == b"PONG"
        assert witness("PING") == b"PONG"


# ---- clients that never log in


@pytest.fixture
def short_of_files(tmp_path: Path) -> Iterator[Member]:
    """One of three members, with a limit of 100 open files and no login timeout."""
    login = ("--client-requirepass", "s3cret", "--client-login-timeout-ms", "0")
    cluster = Cluster(tmp_path, 3, *login, "--storage-segment-bytes", str(1 << 18))
    member, *_ = cluster
    member._argv[:0] = ["prlimit", "--nofile=100:100"]
    with cluster:
        with wait_until("a client can log in", lambda: _logged_in(member)) as client:
            wait_until("there is a leader", lambda: client.status()["leader"])
        yield member


def _logged_in(member: Member) -> Client | None:
    """Return a new client that has logged in, or None if the member refuses it."""
    with contextlib.suppress(OSError, ReplyError), contextlib.ExitStack() as stack:
        client = stack.enter_context(member.client())
        assert client("AUTH", "s3cret") == b"OK"
        stack.pop_all()
        return client
    return None


def test_clients_that_never_log_in_keep_nobody_out(short_of_files: Member) -> None:
    """Other clients can still log in, and the log can still grow."""
    member = short_of_files
    with contextlib.ExitStack() as stack:
        for _ in range(300):
            stack.enter_context(socket.create_connection(("127.0.0.1", member.port)))
        client = stack.enter_context(wait_until("one more can log in", lambda: _logged_in(member)))
        for number in range(100):
            assert client("SET", f"key{number}", b"x" * 20_000) == b"OK"
        assert client("DBSIZE") == 100
        assert member.process is not None
        assert member.process.poll() is None


def test_a_member_that_is_short_of_files_serves_as_many_clients_as_it_reports(short_of_files: Member) -> None:
    with contextlib.ExitStack() as stack:
        for _ in range(20):
            client = stack.enter_context(wait_until("one more can log in", lambda: _logged_in(short_of_files)))
        assert {"maxclients:20", "connected_clients:20"} <= set(client("INFO", "clients").decode().split())
        assert _logged_in(short_of_files) is None


def test_a_client_that_does_not_log_in_is_closed(tmp_path: Path) -> None:
    with Cluster(tmp_path, 1, "--client-requirepass", "s3cret") as cluster:
        [member] = cluster
        with member.client() as known, member.client() as unauthenticated:
            assert known("AUTH", "s3cret") == b"OK"
            assert known("CONFIG", "SET", "client-login-timeout-ms", 300) == b"OK"
            assert unauthenticated.sock.recv(1) == b""
            assert known("PING") == b"PONG"


def test_guessing_passwords_is_slow_counted_and_logged_once(tmp_path: Path) -> None:
    """Other clients are not slowed down."""
    with Cluster(tmp_path, 1, "--client-requirepass", "s3cret") as cluster:
        [member] = cluster
        with member.client() as known, member.client() as guessing:
            assert known("AUTH", "s3cret") == b"OK"
            guessing.sock.sendall(b"".join(encode_command([b"AUTH", b"%d" % number]) for number in range(3)))
            served = 0
            guessing.sock.setblocking(False)

            def answered() -> bool:
                nonlocal served
                served += known("PING") == b"PONG"
                with contextlib.suppress(BlockingIOError):
                    return guessing.sock.recv(1000).startswith(b"-WRONGPASS")
                return False

            for _ in range(3):
                wait_until("a guess is answered", answered)
            assert served > 10
            assert "acl_access_denied_auth:3\r\n" in known("INFO", "stats").decode()
        lines = [line for line in member.log_text().splitlines() if "login_failed" in line]
        assert len(lines) == 1


# ---- clients from elsewhere


def test_protected_mode_says_what_to_set(tmp_path: Path) -> None:
    """Once, `client.host = 0.0.0.0` without a password allowed everybody in, without a warning."""
    with Cluster(tmp_path, 1, "--client-host", "0.0.0.0") as cluster:
        member = cluster.wait_leader()
        assert "protected_mode" in member.log_text()
        with member.client() as client:
            assert client("CONFIG", "SET", "protected-mode", "no") == b"OK"


def test_a_member_that_is_denied_says_why_it_cannot_join(tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as listening:
        threading.Thread(target=deny, args=(listening,), daemon=True).start()
        with Cluster(tmp_path, 1, "--join", f"127.0.0.1:{listening.getsockname()[1]}") as joining:
            [new] = joining
            wait_until("the new member says why", lambda: "client.protected_mode" in new.log_text())


def deny(listening: socket.socket) -> None:
    """Answer each client as a member in protected mode does, until `listening` is closed."""
    with contextlib.suppress(OSError):
        while True:
            sock, _ = listening.accept()
            with sock:
                sock.sendall(encode(DENIED, False))
