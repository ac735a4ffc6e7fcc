"""Bad input and heavy use at the client port. Other clients must still be served."""

import contextlib
import os
import random
import re
import resource
import socket
import struct
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.integration.cluster import Client, Cluster, Member, ReplyError, wait_until
from tests.support.redis_server import encode_command

pytestmark = pytest.mark.processes

CONNECTIONS = int(os.environ.get("TEST_CONNECTIONS", "2000"))
LINE_BYTES_MAX = 64 * 1024
UNSENT = b"*3\r\n$3\r\nSET\r\n$4\r\nhalf\r\n$5\r\nva"


def receive_to_end(sock: socket.socket) -> bytes:
    """Return everything that the member sends until it closes the connection."""
    data = bytearray()
    while piece := sock.recv(65536):
        data += piece
    return bytes(data)


def end_sending(client: Client) -> None:
    """Close our half of the connection. The kernel raises an error if the member has already reset it."""
    with contextlib.suppress(OSError):
        client.sock.shutdown(socket.SHUT_WR)


def reset(client: Client) -> None:
    """Disconnect so that the member gets a reset, not a normal end."""
    client.sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    client.sock.close()


@pytest.fixture
def bystander(member: Member) -> Iterator[Client]:
    """A client that has nothing to do with the test. It must be served before and after."""
    with member.client() as client:
        assert client("SET", "bystander", "1") == b"OK"
        yield client
        assert client("INCR", "bystander") == 2


# ---- wrong bytes


@pytest.mark.parametrize(
    ("data", "text"),
    [
        (b"*abc\r\n", "invalid multibulk length"),
        (b"*2147483648\r\n", "invalid multibulk length"),
        (b"*+1\r\n", "invalid multibulk length"),
        (b"*1\r\nGET\r\n", "expected '$', got 'G'"),
        (b"*1\r\n:1\r\n", "expected '$', got ':'"),
        (b"*1\r\n$-1\r\n", "invalid bulk length"),
        (b"*1\r\n$x\r\n", "invalid bulk length"),
        (b"*1\r\n$536870913\r\n", "invalid bulk length"),
        (b'SET "a\r\n', "unbalanced quotes in request"),
        (b"SET 'a'b\r\n", "unbalanced quotes in request"),
        (b"a" * (LINE_BYTES_MAX + 1), "too big inline request"),
        (b"*" + b"1" * LINE_BYTES_MAX, "too big mbulk count string"),
        (b"*1\r\n$" + b"1" * LINE_BYTES_MAX, "too big bulk count string"),
    ],
    ids=lambda value: repr(value)[:24],
)
def test_protocol_errors(member: Member, bystander: Client, data: bytes, text: str) -> None:
    """The client gets the replies to earlier commands, then Redis's error text. Then the connection is closed."""
    with member.client() as client:
        client.sock.sendall(encode_command([b"ECHO", b"before"]) + data)
        assert receive_to_end(client.sock) == b"$6\r\nbefore\r\n-ERR Protocol error: " + text.encode() + b"\r\n"


def test_garbage(member: Member, bystander: Client) -> None:
    """Random bytes cause only error replies. The connection is closed by the member or by the test."""
    chance = random.Random(7)
    for _ in range(30):
        with member.client() as client, contextlib.suppress(ConnectionError):
            client.sock.sendall(chance.randbytes(chance.randrange(1, 5000)))
            end_sending(client)
            for line in receive_to_end(client.sock).split(b"\r\n"):
                assert line == b"" or line.startswith(b"-ERR ")


def test_a_web_browser(member: Member, bystander: Client) -> None:
    """A web page could hide commands in the body of an HTTP request. So Redis closes such a connection at once, and so
    do we."""
    with member.client() as client:
        client.sock.sendall(b"POST / HTTP/1.1\r\nHost: x\r\n\r\nSET smuggled 1\r\n")
        end_sending(client)
        with contextlib.suppress(ConnectionResetError):
            receive_to_end(client.sock)
    with member.client() as client:
        assert client("GET", "smuggled") is None
    assert "web_request" in member.log_text()


def test_half_commands(member: Member, bystander: Client) -> None:
    """Incomplete commands do no harm. A command that arrives byte by byte is a normal command."""
    with contextlib.ExitStack() as stack:
        for cut in range(1, len(UNSENT)):
            stack.enter_context(member.client()).sock.sendall(UNSENT[:cut])
        slow = stack.enter_context(member.client())
        for byte in UNSENT + b"lue\r\n":
            slow.sock.sendall(bytes([byte]))
        assert slow.receive() == b"OK"
        assert bystander("GET", "half") == b"value"


def test_huge_declared_sizes_reserve_nothing(member: Member, bystander: Client) -> None:
    before_kb = resident_kb(member)
    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(member.client()) for _ in range(30)]
        for client in clients:
            client.sock.sendall(b"*1048576\r\n$50000000\r\nbegun")
        wait_until("all of it has arrived", lambda: bystander("CLIENT", "LIST").count(b" qbuf=5 ") == len(clients))
        for _ in range(10):
            assert bystander("PING") == b"PONG"
        assert resident_kb(member) - before_kb < 20_000


def resident_kb(member: Member) -> int:
    status = Path(f"/proc/{member.pid}/status").read_text()
    found = re.search(r"VmRSS:\s+(\d+) kB", status)
    assert found
    return int(found[1])


def test_unknown_commands_and_wrong_arguments(member: Member, bystander: Client) -> None:
    """An error reply closes no connection, and the rest of the pipeline is executed."""
    with member.client() as client:
        for argv in (["NOSUCH", "x"], ["GET"], ["SET", "a"], ["PING"]):
            client.send(*argv)
        texts = []
        for _ in range(3):
            with pytest.raises(ReplyError) as caught:
                client.receive()
            texts.append(str(caught.value))
        assert texts == [
            "ERR unknown command 'NOSUCH', with args beginning with: 'x' ",
            "ERR wrong number of arguments for 'get' command",
            "ERR wrong number of arguments for 'set' command",
        ]
        assert client.receive() == b"PONG"


def test_inline_commands(member: Member, bystander: Client) -> None:
    with member.client() as client:
        client.sock.sendall(b"\r\n  set inline 'a b'\r\nGET inline\nget \"inl\\x69ne\"\r\nPING\r\n")
        assert [client.receive() for _ in range(4)] == [b"OK", b"a b", b"a b", b"PONG"]


# ---- many clients, and clients that go


@pytest.fixture
def open_files() -> Iterator[int]:
    """Allow as many open files as this user may have. The usual limit of 1024 is too low here."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    yield hard
    resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


@pytest.mark.long
def test_many_connections_at_once(tmp_path: Path, open_files: int) -> None:
    """All connections stay open and are served. Each one is forgotten when it closes."""
    count = min(CONNECTIONS, open_files - 500)
    with Cluster(tmp_path, 1, "--client-clients-max", str(count + 10)) as cluster:
        member = cluster.wait_leader()
        with contextlib.ExitStack() as stack:
            clients = [stack.enter_context(member.client(timeout_s=60)) for _ in range(count)]
            for number, client in enumerate(clients):
                client.send("SET", f"connection:{number}", number)
                client.send("GET", f"connection:{number}")
            for number, client in enumerate(clients):
                assert (client.receive(), client.receive()) == (b"OK", b"%d" % number)
            with member.client() as client:
                assert f"connected_clients:{count + 1}" in client("INFO", "clients").decode()
        wait_for_clients(member, 1)


def wait_for_clients(member: Member, count: int) -> None:
    """Wait until `count` clients are connected, including the one that asks. It is refused while there are too many."""
    text = f"connected_clients:{count}\r\n"

    def found() -> bool:
        with contextlib.suppress(OSError, ReplyError), member.client() as client:
            return text in client("INFO", "clients").decode()
        return False

    wait_until(text, found)


def test_one_client_too_many(tmp_path: Path) -> None:
    with Cluster(tmp_path, 1, "--client-clients-max", "5") as cluster:
        member = cluster.wait_leader()
        with contextlib.ExitStack() as stack:
            first = stack.enter_context(member.client())
            wait_until("no other client", lambda: b"connected_clients:1\r\n" in first("INFO", "clients"))
            for _ in range(4):
                stack.enter_context(member.client())
            for _ in range(3):
                with member.client() as refused:
                    assert receive_to_end(refused.sock) == b"-ERR max number of clients reached\r\n"
            for _ in range(50):
                reset(member.client())  # refused ones that do not even wait for the refusal
            assert first("PING") == b"PONG"
            found = re.search(rb"rejected_connections:(\d+)", first("INFO", "stats"))
            assert found
            assert int(found[1]) >= 3
        wait_for_clients(member, 1)


@pytest.mark.parametrize("how", ["closed", "reset", "in the middle of a command", "with replies in flight"])
def test_clients_that_go_are_forgotten(member: Member, bystander: Client, how: str) -> None:
    for number in range(20):
        client = member.client()
        assert client("CLIENT", "SETNAME", f"gone-{number}") == b"OK"
        if how == "in the middle of a command":
            client.sock.sendall(UNSENT)
        elif how == "with replies in flight":
            client.sock.sendall(encode_command([b"INCR", b"counter"]) * 500)
        if how == "closed":
            client.sock.close()
        else:
            reset(client)
    wait_until("they are forgotten", lambda: b"gone-" not in bystander("CLIENT", "LIST"))


def test_a_client_that_waits_is_forgotten_too(leader: Member) -> None:
    """WAIT for more members than there are would wait for ever."""
    with leader.client() as bystander:
        client = leader.client()
        client("CLIENT", "SETNAME", "waiting")
        client.send("WAIT", 9, 0)
        wait_until("it waits", lambda: b"name=waiting" in bystander("CLIENT", "LIST"))
        client.sock.close()
        wait_until("it is forgotten", lambda: b"name=waiting" not in bystander("CLIENT", "LIST"))


def test_the_kernel_looks_after_silent_clients(leader: Member) -> None:
    """A client whose machine has lost power sends nothing more, not even the end of the connection. Only keep-alive
    probes show that it is gone."""
    with leader.client() as client:
        assert client("PING") == b"PONG"
        ours = client.sock.getsockname()[1]
        local, remote = f":{leader.port:04X}", f":{ours:04X}"

        def is_watched() -> bool:
            lines = [line.split() for line in Path("/proc/net/tcp").read_text().splitlines()[1:]]
            [timer] = [words[5] for words in lines if words[1].endswith(local) and words[2].endswith(remote)]
            return timer.startswith("02:")  # the kernel's number for keep-alive; 01 while a reply is not acknowledged

        wait_until("the kernel watches it", is_watched)


def test_a_half_closed_client_gets_its_replies(member: Member, bystander: Client) -> None:
    """`printf ... | nc` closes its sending half first, and still expects the replies."""
    with member.client() as client:
        commands = [encode_command([b"SET", b"half", b"closed"]), encode_command([b"GET", b"half"]) * 5000]
        client.sock.sendall(b"".join(commands))
        client.sock.shutdown(socket.SHUT_WR)
        assert receive_to_end(client.sock) == b"+OK\r\n" + b"$6\r\nclosed\r\n" * 5000


def test_a_half_closed_client_that_reads_late(member: Member, bystander: Client) -> None:
    """More replies than the sockets can hold wait in the member until the client reads them."""
    value = b"x" * 1_000_000
    assert bystander("SET", "big", value) == b"OK"
    with member.client() as client:
        client.sock.sendall(encode_command([b"GET", b"big"]) * 20)
        client.sock.shutdown(socket.SHUT_WR)
        wait_until("replies wait in the member", lambda: re.search(rb" omem=[1-9]", bystander("CLIENT", "LIST")))
        received = receive_to_end(client.sock)
    assert received == (b"$1000000\r\n" + value + b"\r\n") * 20


def test_a_client_that_never_reads_is_closed_for_its_memory(tmp_path: Path) -> None:
    """The memory for a client's replies is limited. The event is logged and counted, and other clients notice
    nothing."""
    with Cluster(tmp_path, 1, "--client-query-buffer-bytes-max", str(1 << 20)) as cluster:
        member = cluster.wait_leader()
        with member.client() as bystander, member.client() as slow:
            assert bystander("SET", "big", b"x" * 1000) == b"OK"
            with contextlib.suppress(OSError):
                for _ in range(100):
                    slow.sock.sendall(encode_command([b"GET", b"big"]) * 1000)
            counted = "client_query_buffer_limit_disconnections:1\r\n"
            wait_until("it is closed", lambda: counted in bystander("INFO", "stats").decode())
            assert bystander("STRLEN", "big") == 1000
        lines = [line for line in member.log_text().splitlines() if "client_cut_off" in line]
        assert len(lines) == 1
        assert "query buffer limit reached" in lines[0]


@pytest.mark.long
def test_idle_clients_are_closed(tmp_path: Path) -> None:
    with Cluster(tmp_path, 1, "--client-idle-timeout-ms", "2000") as cluster:
        member = cluster.wait_leader()
        with member.client() as idle, member.client() as busy:
            idle("CLIENT", "SETNAME", "idle")
            idle.sock.setblocking(False)

            def closed() -> bool:
                assert busy("PING") == b"PONG"
                with contextlib.suppress(BlockingIOError):
                    return idle.sock.recv(1) == b""
                return False

            wait_until("it is closed", closed)


# ---- order


@pytest.mark.long
def test_a_deep_pipeline_starves_nobody(member: Member) -> None:
    """One client sends 200,000 commands at once. Another client is answered long before the last of them."""
    count = 200_000
    received = 0

    def read_all() -> None:
        nonlocal received
        for number in range(count):
            assert deep.receive() == (b"deep" if number % 2 else b"PONG")
            received = number + 1

    with member.client(timeout_s=60) as deep, member.client() as other:
        assert other("SET", "deep", "deep") == b"OK"
        data = (encode_command([b"PING"]) + encode_command([b"GET", b"deep"])) * (count // 2)
        sender = threading.Thread(target=deep.sock.sendall, args=(data,))
        reader = threading.Thread(target=read_all)
        sender.start()
        reader.start()
        wait_until("the deep one is being served", lambda: received)
        replies = [other("PING"), other("SET", "a", "1"), other("GET", "a")]
        received_then = received
        assert replies == [b"PONG", b"OK", b"1"]
        assert received_then < count
        sender.join()
        reader.join()
        assert received == count


@pytest.mark.long
def test_mixed_pipelines_keep_their_order(member: Member) -> None:
    """Reads, writes, commands of the connection and errors are mixed in one pipeline. The replies are in the right
    order. Each has the RESP version and the database that were selected at that point."""
    for seed in range(8):
        chance = random.Random(seed)
        with member.client() as client:
            assert client("FLUSHALL") == b"OK"
            commands, expected = _mixed_pipeline(chance, 1500)
            sender = threading.Thread(target=client.sock.sendall, args=(b"".join(map(encode_command, commands)),))
            sender.start()
            for number, wanted in enumerate(expected):
                try:
                    got = client.receive()
                except ReplyError as error:
                    got = str(error)
                if wanted is not ...:
                    assert got == wanted, f"seed {seed}, reply {number}"
            sender.join()


def _mixed_pipeline(chance: random.Random, count: int) -> tuple[list[list[bytes]], list[Any]]:
    """Return random commands and the expected replies. `...` stands for any reply."""
    data: dict[tuple[int, bytes], bytes] = {}
    database, resp3, off, skip = 0, False, False, False
    commands: list[list[bytes]] = []
    expected: list[Any] = []
    for number in range(count):
        key = b"k%d" % chance.randrange(5)
        text = b"%d" % number
        what = chance.choices(
            ["set", "get", "incr", "ping", "echo", "select", "hello", "off", "on", "skip", "bad", "map"],
            [20, 20, 15, 10, 5, 4, 3, 1, 3, 2, 4, 4],
        )[0]
        shown = not off and not skip
        skip = False
        reply: Any = None
        if what == "set":
            argv, reply, data[database, key] = [b"SET", key, text], b"OK", text
        elif what == "get":
            argv, reply = [b"get", key], data.get((database, key))
        elif what == "incr":
            data[database, key] = b"%d" % (int(data.get((database, key), b"0")) + 1)
            argv, reply = [b"INCR", key], int(data[database, key])
        elif what == "ping":
            argv, reply = [b"PING"], b"PONG"
        elif what == "echo":
            argv, reply = [b"ECHO", text], text
        elif what == "select":
            database = chance.randrange(3)
            argv, reply = [b"SELECT", b"%d" % database], b"OK"
        elif what == "hello":
            resp3 = chance.random() < 0.5
            argv, reply = [b"HELLO", b"3" if resp3 else b"2"], ...
        elif what == "off":
            argv, off = [b"CLIENT", b"REPLY", b"OFF"], True
            shown = False
        elif what == "on":
            argv, reply, off = [b"CLIENT", b"REPLY", b"ON"], b"OK", False
            shown = True
        elif what == "skip":
            argv, skip = [b"CLIENT", b"REPLY", b"SKIP"], not off
            shown = False
        elif what == "bad":
            argv, reply = [b"GET"], "ERR wrong number of arguments for 'get' command"
        else:
            argv = [b"CONFIG", b"GET", b"databases"]
            reply = {b"databases": b"16"} if resp3 else [b"databases", b"16"]
        commands.append(argv)
        if shown:
            expected.append(reply)
    return [*commands, [b"CLIENT", b"REPLY", b"ON"], [b"ECHO", b"end"]], [*expected, b"OK", b"end"]


def test_replies_never_cross(follower: Member) -> None:
    """Fifty clients send pipelines of different lengths to a follower. Each gets its own replies in order."""
    wrong: list[object] = []

    def work(number: int) -> None:
        chance = random.Random(number)
        with follower.client(timeout_s=60) as client:
            for turn in range(8):
                expected: list[object] = []
                data = b""
                for step in range(chance.randrange(1, 40)):
                    text = b"%d/%d/%d" % (number, turn, step)
                    data += encode_command([b"SET", b"own:%d" % number, text]) * (step % 3 == 0)
                    expected += [b"OK"] * (step % 3 == 0)
                    data += encode_command([b"ECHO", text])
                    expected.append(text)
                data += encode_command([b"GET", b"own:%d" % number])
                expected.append(b"%d/%d/%d" % (number, turn, (step // 3) * 3))
                client.sock.sendall(data)
                got = [client.receive() for _ in expected]
                if got != expected:
                    wrong.append((got, expected))
                if client("GET", f"own:{number}") != expected[-1]:
                    wrong.append(expected[-1])

    threads = [threading.Thread(target=work, args=(number,)) for number in range(50)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert wrong == []


@pytest.mark.long
@pytest.mark.parametrize("size", [1 << 20, 30 << 20])
def test_big_values(member: Member, bystander: Client, size: int) -> None:
    value = random.Random(size).randbytes(size)
    with member.client(timeout_s=60) as client:
        assert client("SET", "big", value) == b"OK"
        assert client("STRLEN", "big") == size
        assert client("GET", "big") == value
        assert client("GETRANGE", "big", -3, -1) == value[-3:]
        assert client("DEL", "big") == 1


# ---- settings that change how clients are served


def test_a_password(tmp_path: Path) -> None:
    with Cluster(tmp_path, 1, "--client-requirepass", "s3cret") as cluster:
        [member] = cluster
        wait_until("it listens", lambda: _can_connect(member))
        with member.client() as client:
            for argv in (["GET", "a"], ["PING"], ["RAFT.STATUS"]):
                with pytest.raises(ReplyError, match="NOAUTH Authentication required"):
                    client(*argv)
            with pytest.raises(ReplyError, match="WRONGPASS invalid username-password pair or user is disabled"):
                client("AUTH", "wrong")
            assert client("AUTH", "s3cret") == b"OK"
            assert client("SET", "a", "1") == b"OK"
        with member.client() as client:
            assert client("HELLO", 3, "AUTH", "default", "s3cret")[b"proto"] == 3
            assert client("GET", "a") == b"1"
        for data, text in (
            (b"*11\r\n", b"unauthenticated multibulk length"),
            (b"*1\r\n$16385\r\n", b"unauthenticated bulk length"),
        ):
            with member.client() as client:
                client.sock.sendall(data)
                assert receive_to_end(client.sock) == b"-ERR Protocol error: " + text + b"\r\n"
        assert "s3cret" not in member.log_text()


def _can_connect(member: Member) -> bool:
    with contextlib.suppress(OSError):
        member.client().sock.close()
        return True
    return False


def test_redirects_and_dirty_reads(tmp_path: Path) -> None:
    """With client.routing = redirect, a follower replies MOVED with the slot of Redis Cluster and the leader's
    address."""
    with Cluster(tmp_path, 3, "--client-routing", "redirect", "--client-dirty-reads", "no") as cluster:
        leader = cluster.wait_leader()
        cluster.wait_equal()
        follower = next(member for member in cluster if member is not leader)
        with leader.client() as client:
            assert client("SET", "foo", "1") == b"OK"
        with follower.client() as client:
            for argv, slot in (
                (["GET", "foo"], 12182),
                (["SET", "123456789", "x"], 12739),
                (["SET", "{foo}.other", "x"], 12182),
                (["MGET", "{foo}1", "a"], 12182),
            ):
                with pytest.raises(ReplyError) as caught:
                    client(*argv)
                assert str(caught.value) == f"MOVED {slot} 127.0.0.1:{leader.port}"
            assert client("DBSIZE") == 1
            client.sock.sendall(encode_command([b"GET", b"foo"]) * 3 + encode_command([b"PING"]))
            for _ in range(3):
                with pytest.raises(ReplyError, match="MOVED 12182"):
                    client.receive()
            assert client.receive() == b"PONG"
            with pytest.raises(ReplyError, match="ERR Dirty reads are disabled on this member"):
                client("DIRTYGET", "foo")


def test_dirty_reads_are_answered_locally(cluster: Cluster, leader: Member, follower: Member) -> None:
    with leader.client() as client:
        assert client("SET", "dirty", "1") == b"OK"
    cluster.wait_equal()
    others = [member for member in cluster if member is not follower]
    with follower.client() as client:
        for member in others:
            member.pause()
        try:
            # All other members are paused, so the follower can ask nobody.
            client.sock.sendall(encode_command([b"DIRTYGET", b"dirty"]) * 3000)
            assert [client.receive() for _ in range(3000)] == [b"1"] * 3000
        finally:
            for member in others:
                member.resume()
    cluster.wait_leader()
