"""MONITOR and CLIENT PAUSE."""

import re
import socket
from collections.abc import Callable
from typing import Any

import pytest

from raftkv.commands.replies import OK, Error, Simple
from raftkv.frontend.parts import monitors
from raftkv.frontend.parts.monitors import quoted
from tests.support.cluster import Client, Cluster


def lines(monitor: Client) -> list[str]:
    """Return the lines that the monitor has received, without the time."""
    monitor._cluster.run()
    found = []
    while not monitor.is_silent:
        time, _, rest = monitor.receive().text.partition(" ")
        assert re.fullmatch(r"\d{10}\.\d{6}", time)
        found.append(rest)
    return found


def test_a_monitor_sees_all_commands(cluster: Cluster) -> None:
    monitor, client = cluster.connect(), cluster.connect()
    assert client.ask("GET before") is None
    assert monitor.ask("MONITOR") == OK
    address = client.connection.address
    client.pipeline("SET a 1", "get a", "PING", "SELECT 2", "GET a", "NOSUCH", "GET")
    assert lines(monitor) == [
        f'[0 {address}] "SET" "a" "1"',
        f'[0 {address}] "get" "a"',
        f'[0 {address}] "PING"',
        f'[2 {address}] "SELECT" "2"',
        f'[2 {address}] "GET" "a"',
    ]
    client.pipeline("MULTI", "SET b 1", "DISCARD", "MULTI", "INCR b", "EXEC")
    assert [line.partition("] ")[2] for line in lines(monitor)] == [
        '"MULTI"',
        '"DISCARD"',
        '"MULTI"',
        '"INCR" "b"',
        '"EXEC"',
    ]
    monitor.connection.close("gone")
    assert not cluster.frontend.watching
    assert client.ask("GET b") == b"1"


def test_a_command_of_many_arguments_is_cut(cluster: Cluster) -> None:
    monitor, client = cluster.connect(), cluster.connect()
    monitor.ask("MONITOR")
    client.call(b"DEL", *[b"x"] * 2000)
    [line] = lines(monitor)
    assert line.endswith('"x" "x" "... (1001 more arguments)"')
    assert len(line) < 5000


def test_session_numbers_are_not_shown(cluster: Cluster) -> None:
    monitor, client = cluster.connect(), cluster.connect()
    monitor.ask("MONITOR")
    client.pipeline("RAFT.ONCE 77 1 INCR a", "RAFT.SESSION CLOSE 77", "RAFT.ONCE 77 2 AUTH pw")
    assert [line.partition("] ")[2] for line in lines(monitor)] == [
        '"RAFT.ONCE" "(redacted)" "1" "INCR" "a"',
        '"RAFT.SESSION" "CLOSE" "(redacted)"',
        '"RAFT.ONCE" "(redacted)" "2" "AUTH" "(redacted)"',
    ]


def test_passwords_and_administrator_commands_are_not_shown(cluster: Cluster) -> None:
    monitor, client = cluster.connect(), cluster.connect()
    monitor.ask("MONITOR")
    client.pipeline("AUTH pw", "AUTH default pw", "HELLO 2 AUTH default pw SETNAME me")
    client.pipeline("CONFIG SET requirepass pw", "CLIENT LIST", "CLIENT GETNAME")
    assert [line.partition("] ")[2] for line in lines(monitor)] == [
        '"AUTH" "(redacted)"',
        '"AUTH" "(redacted)" "(redacted)"',
        '"HELLO" "2" "AUTH" "(redacted)" "(redacted)" "SETNAME" "me"',
        '"CLIENT" "GETNAME"',
    ]


def test_a_monitor_may_not_read_data_until_it_resets(cluster: Cluster) -> None:
    monitor, client = cluster.connect(), cluster.connect()
    monitor.ask("MONITOR")
    assert monitor.ask("GET a") == Error("ERR Replica can't interact with the keyspace")
    assert b" flags=O " in client.ask("CLIENT LIST")
    assert monitor.ask("RESET") == Simple("RESET")
    lines(monitor)
    client.ask("GET a")
    assert lines(monitor) == []
    assert monitor.ask("GET a") is None


def test_a_monitor_that_does_not_read_is_closed(make_cluster: Callable[..., Cluster]) -> None:
    cluster = make_cluster(client_pubsub_buffer_limit="1000000 0 0")
    monitor, client = cluster.connect(), cluster.connect()
    monitor.ask("MONITOR")
    for _ in range(30):
        client.call(b"SET", b"a", b"x" * 100_000)
    assert monitor.connection.closed
    assert client.ask("STRLEN a") == 100_000


@pytest.mark.parametrize(
    ("word", "shown"),
    [
        (b"plain text~", b'"plain text~"'),
        (b'a"b\\c', b'"a\\"b\\\\c"'),
        (b"\n\r\t\a\b\0\x7f\xff", b'"\\n\\r\\t\\a\\b\\x00\\x7f\\xff"'),
        (b"\\x07\a", b'"\\\\x07\\a"'),
        (b"x" * 70_000, b'"%b... (4464 more bytes)"' % (b"x" * 65536)),
    ],
)
def test_arguments_are_quoted_as_in_redis(word: bytes, shown: bytes) -> None:
    assert quoted(word) == shown


# ---- CLIENT PAUSE


def test_a_pause_holds_writes(cluster: Cluster) -> None:
    operator, writer, reader = (cluster.connect() for _ in range(3))
    assert operator.ask("CLIENT PAUSE 1000 WRITE") == OK
    writer.send(b"GET a".split(), b"SET a 1".split(), b"GET a".split())
    assert writer.receive() is None
    assert writer.is_silent
    assert reader.ask("GET a") is None
    assert b"blocked_clients:1" in reader.ask("INFO clients")
    cluster.advance(900)
    assert writer.is_silent
    cluster.advance(200)
    assert [writer.receive(), writer.receive()] == [OK, b"1"]
    assert reader.ask("GET a") == b"1"
    assert not cluster.frontend.watching


def test_a_pause_holds_transactions_that_write_and_messages(cluster: Cluster) -> None:
    operator, first, second = (cluster.connect() for _ in range(3))
    first.pipeline("MULTI", "INCR a")
    operator.ask("CLIENT PAUSE 60000 WRITE")
    first.send([b"EXEC"])
    second.send(b"PUBLISH a x".split())
    assert first.is_silent
    assert second.is_silent
    assert operator.ask("CLIENT UNPAUSE") == OK
    assert first.receive() == [1]
    assert second.receive() == 0


@pytest.mark.parametrize("pause_ms", [30, 130, 400])
def test_a_paused_client_continues_on_time(cluster: Cluster, pause_ms: int) -> None:
    """An idle member ticks only four times a second."""
    client = cluster.connect()
    cluster.advance(1000)
    assert client.ask(f"CLIENT PAUSE {pause_ms}") == OK
    client.send([b"SET", b"a", b"1"])
    cluster.advance(pause_ms - 10)
    assert client.is_silent
    cluster.advance(10)
    assert client.receive() == OK


def test_a_pause_may_last_for_days(cluster: Cluster) -> None:
    operator, writer = cluster.connect(), cluster.connect()
    assert operator.ask("CLIENT PAUSE 99999999999 WRITE") == OK
    writer.send(b"SET a 1".split())
    cluster.advance(7_200_000, step_ms=3_600_000)
    assert writer.is_silent
    operator.ask("CLIENT UNPAUSE")
    assert writer.receive() == OK


def test_a_pause_of_writes_holds_pfcount_as_in_redis(cluster: Cluster) -> None:
    operator, client = cluster.connect(), cluster.connect()
    operator.ask("CLIENT PAUSE 60000 WRITE")
    client.send(b"PFCOUNT a".split())
    assert client.is_silent
    operator.ask("CLIENT UNPAUSE")
    assert client.receive() == 0


def test_a_pause_can_hold_all_commands(cluster: Cluster) -> None:
    operator, client, gone = (cluster.connect() for _ in range(3))
    operator.ask("CLIENT PAUSE 60000")
    operator.ask("CLIENT UNPAUSE")
    operator.ask("CLIENT PAUSE 60000 ALL")
    client.send([b"PING"])
    gone.send([b"PING"])
    assert client.is_silent
    gone.connection.close("gone")
    assert operator.ask("CLIENT UNPAUSE") == OK
    assert client.receive() == Simple("PONG")


@pytest.mark.parametrize(
    ("line", "reply"),
    [
        ("CLIENT PAUSE a", "ERR timeout is not an integer or out of range"),
        ("CLIENT PAUSE 9223372036854775808", "ERR timeout is not an integer or out of range"),
        ("CLIENT PAUSE -1", "ERR timeout is negative"),
        ("CLIENT PAUSE 1 foo", "ERR CLIENT PAUSE mode must be WRITE or ALL"),
        ("CLIENT PAUSE 1 ALL x", "ERR unknown subcommand or wrong number of arguments for 'PAUSE'. Try CLIENT HELP."),
    ],
)
def test_wrong_arguments_of_client_pause(client: Client, line: str, reply: str) -> None:
    found: Any = client.ask(line)
    assert found == Error(reply)
    assert client.ask("GET a") is None


def test_a_paused_client_that_sends_no_more_is_closed(cluster: Cluster) -> None:
    """Otherwise clients that give up and connect again would take all connections, and nobody could end the pause."""
    operator, early, late = cluster.connect(), cluster.connect(), cluster.connect()
    operator.ask("CLIENT PAUSE 60000")
    early.send(b"SET a 1".split())
    early._socket.shutdown(socket.SHUT_WR)
    late.post(b"SET a 1".split())
    late._socket.shutdown(socket.SHUT_WR)
    cluster.run()
    assert (early.is_closed, late.is_closed) == (True, True)


def test_a_long_command_is_cut(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """To quote a command of 64 MB would take some seconds."""
    monkeypatch.setattr(monitors, "LINE_BYTES_MAX", 50_000)
    monitor, client = cluster.connect(), cluster.connect()
    monitor.ask("MONITOR")
    client.call(b"DEL", *[bytes(300)] * 499)
    [line] = lines(monitor)
    assert len(line) < 5 * 50_000
    assert line.endswith('... (200 more bytes)"')
