"""Which clients may connect: protected mode, the time limit for logging in, and the limits on the number of clients."""

import resource
import socket
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from raftkv.commands.replies import Error, Simple
from raftkv.frontend.access import DENIED, is_denied
from raftkv.frontend.handlers.login import WRONG_PASSWORD
from raftkv.frontend.parts.limits import RESERVED_DESCRIPTORS, SHARE_BYTES_MIN, clients_bytes_max, clients_max
from raftkv.net.rate_limit import SELDOM_MS, RateLimit
from raftkv.runtime.driver import IDLE_TICK_INTERVAL_MS
from raftkv.settings import ClientSettings as ClientSettings
from raftkv.settings import RedisSettings, Settings
from raftkv.wire.resp_encode import encode
from tests.support.cluster import Client, Cluster
from tests.support.current import current
from tests.support.redis_server import encode_command

MakeCluster = Callable[..., Cluster]


@pytest.mark.parametrize(
    ("settings", "address", "denied"),
    [
        ({"host": "0.0.0.0"}, "10.0.0.7:5000", True),
        ({"host": "::"}, "[fd00::7]:5000", True),
        ({"host": "10.0.0.1"}, "10.0.0.1:5000", True),
        ({"host": "0.0.0.0"}, "127.0.0.9:5000", False),
        ({"host": "::"}, "[::1]:5000", False),
        ({"host": "::"}, "[::ffff:127.0.0.1]:5000", False),
        ({"host": "::"}, "[::ffff:10.0.0.7]:5000", True),
        ({"host": "0.0.0.0", "protected_mode": False}, "10.0.0.7:5000", False),
    ],
)
def test_protected_mode(settings: dict[str, Any], address: str, denied: bool) -> None:
    assert is_denied(Settings(client=ClientSettings(**settings)), address) == denied


def test_a_denied_client_is_told_which_setting_to_change(make_cluster: MakeCluster) -> None:
    cluster = make_cluster()
    cluster.frontend.settings = Settings(client=ClientSettings(host="0.0.0.0"))
    ours, theirs = socket.socketpair()
    with ours:
        cluster.client_port.accept(theirs, "10.0.0.7:5000", "10.0.0.1:7001")
        assert ours.makefile("rb").read() == encode(DENIED, False)
    assert cluster.frontend.stats.rejected_connections == 1
    assert "client.requirepass" in DENIED.text
    assert "client.protected_mode" in DENIED.text


def test_a_client_that_does_not_log_in_is_disconnected_after_a_while(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(client_requirepass="secret", client_login_timeout_ms="1000")
    known, unauthenticated, later = cluster.connect(), cluster.connect(), cluster.connect()
    assert known.ask("auth secret") == Simple("OK")
    cluster.advance(900)
    assert later.ask("auth secret") == Simple("OK")
    assert not unauthenticated.connection.closed
    cluster.advance(100 + IDLE_TICK_INTERVAL_MS)
    assert current(unauthenticated.connection.closed)
    assert known.ask("reset") == Simple("RESET")
    cluster.advance(900)
    assert not known.connection.closed
    cluster.advance(100 + IDLE_TICK_INTERVAL_MS)
    assert [known.connection.closed, later.connection.closed] == [True, False]
    assert not cluster.frontend.limits.unauthenticated


def test_clients_that_have_not_logged_in_take_at_most_half_of_the_connections(make_cluster: MakeCluster) -> None:
    """The client that has waited longest is closed first: a client that knows the password logs in at once."""
    cluster = make_cluster(client_requirepass="secret", client_clients_max="10")
    clients = [cluster.connect() for _ in range(9)]
    assert clients[0].ask("auth secret") == Simple("OK")
    cluster.frontend.on_tick()
    assert [client.connection.closed for client in clients] == [False, True, True, True] + [False] * 5


def test_a_client_that_has_not_logged_in_can_use_little_memory(make_cluster: MakeCluster) -> None:
    """A client that has logged in may send much more before it reads."""
    cluster = make_cluster(client_requirepass="secret")
    held = []
    for command in (b"ping", b"auth secret"):
        client = cluster.connect()
        client.call(*command.split())
        held.append(flood(cluster, client))
    unauthenticated, known = held
    assert unauthenticated < 500_000 < known


def flood(cluster: Cluster, client: Client) -> int:
    """Send much and read nothing. Return how many bytes the member keeps of it."""
    data = encode_command([b"echo", b"a" * 100]) * 3000
    client._socket.setblocking(False)
    for _ in range(50):
        try:
            client._socket.send(data)
        except BlockingIOError:
            break
        cluster.run()
    client._socket.settimeout(10)
    return client.connection.parser.buffered_bytes


def test_a_wrong_password_is_answered_later(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(client_requirepass="secret")
    guessing, other = cluster.connect(), cluster.connect()
    guessing.send([b"auth", b"a"], [b"auth", b"b"])
    for _ in range(2):
        cluster.advance(400)
        assert guessing.is_silent
        assert other.ask("auth secret") == Simple("OK")
        cluster.advance(150)
        assert not current(guessing.is_silent)
        assert guessing.receive() == WRONG_PASSWORD
    assert cluster.frontend.stats.rejected_logins == 2


def test_wrong_passwords_have_no_limit_for_an_address_and_security_md_says_so(make_cluster: MakeCluster) -> None:
    """With a limit, one unauthenticated client could lock out all clients behind the same load balancer."""
    cluster = make_cluster(client_requirepass="secret")
    for number in range(100):
        cluster.connect().send([b"auth", b"a%d" % number], [b"auth", b"b%d" % number])
    cluster.advance(900)
    assert cluster.frontend.stats.rejected_logins == 200
    assert cluster.connect().ask("auth secret") == Simple("OK")
    defended, not_defended = (Path(__file__).parents[2] / "SECURITY.md").read_text().split("does not defend against")
    assert "guess" not in defended
    assert "not limited per address" in not_defended


def test_a_transaction_cannot_try_many_passwords_at_once(cluster: Cluster) -> None:
    """Once, each EXEC tried 16 of them, and the client did not wait."""
    client = cluster.connect()
    client.ask("acl setuser app on >pw")
    replies = client.pipeline("multi", "auth app pw", "hello 3 auth app pw", "hello 2", "acl whoami", "exec")[-1]
    assert [isinstance(reply, Error) for reply in replies] == [True, True, False, False]
    assert replies[3] == b"default"


def test_a_command_that_raftkv_leaves_out_says_what_to_do(cluster: Cluster) -> None:
    reply = cluster.connect().ask("SHUTDOWN NOSAVE")
    assert isinstance(reply, Error)
    assert reply.text.startswith("ERR unknown command 'shutdown': stop a member with SIGTERM")


def test_events_that_unknown_clients_cause_are_seldom_logged() -> None:
    seldom = RateLimit()
    assert [seldom.count(now_ms) for now_ms in (5, 6, 7, SELDOM_MS + 5, SELDOM_MS + 6)] == [1, 0, 0, 3, 0]


def test_no_more_clients_than_open_files(monkeypatch: pytest.MonkeyPatch) -> None:
    settings = Settings(client=ClientSettings(clients_max=500))
    for files, served in ((10_000, 500), (100, 20), (10, 1)):
        monkeypatch.setattr(resource, "getrlimit", lambda _, files=files: (files, files))
        assert clients_max(settings) == served


def test_some_open_files_are_kept_free_for_the_log(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """The log needs an open file for each of its segments, and it may have many."""
    client = cluster.connect()
    files_max = client.connection.fd + RESERVED_DESCRIPTORS + 1
    monkeypatch.setattr(resource, "getrlimit", lambda _: (files_max, files_max))
    ours, theirs = socket.socketpair()
    with ours:
        cluster.client_port.accept(theirs, "127.0.0.1:5000", "127.0.0.1:7001")
        assert ours.makefile("rb").read() == b"-ERR max number of clients reached\r\n"
    assert client.ask("ping") == Simple("PONG")


@pytest.mark.parametrize(
    ("memory_max", "maxmemory", "limit_bytes"),
    [("0", 0, 0), ("0%", 0, 0), ("1000", 0, 1000), ("10%", 10 << 30, 1 << 30), ("10%", 1000, SHARE_BYTES_MIN)],
)
def test_the_memory_of_all_clients(memory_max: str, maxmemory: int, limit_bytes: int) -> None:
    settings = Settings(client=ClientSettings(memory_max=memory_max), redis=RedisSettings(memory_bytes_max=maxmemory))
    assert clients_bytes_max(settings) == limit_bytes


def test_config_knows_redis_names(cluster: Cluster) -> None:
    client = cluster.connect()
    for value, shown in ((b"5%", b"5%"), (b"1gb", b"1073741824"), (b"0", b"0")):
        assert client.call(b"config", b"set", b"maxmemory-clients", value) == Simple("OK")
        assert client.ask("config get maxmemory-clients") == [b"maxmemory-clients", shown]
    assert isinstance(client.ask("config set maxmemory-clients 101%"), Error)
    assert client.ask("config get protected-mode") == [b"protected-mode", b"yes"]


def test_after_a_new_password_subscribers_are_disconnected(make_cluster: Callable[..., Cluster]) -> None:
    """Otherwise a client that knows only the old password would still see changes of the data."""
    cluster = make_cluster(client_requirepass="secret")
    clients = [cluster.connect() for _ in range(4)]
    for client, line in zip(clients, ("SUBSCRIBE a", "MONITOR", "BLPOP q 0", "PING"), strict=True):
        client.ask("AUTH secret")
        client.send(line.encode().split())
    cluster.frontend.users.log_out({b"default"})
    assert [client.connection.closed for client in clients] == [True, True, True, False]
    assert clients[3].receive() == Simple("PONG")
    assert clients[3].ask("GET a") == Error("NOAUTH Authentication required.")


def test_a_browser_is_told_where_to_look(make_cluster: Callable[..., Cluster]) -> None:
    """People try /metrics at the client port first."""
    cluster = make_cluster(http_port="9001")
    for method in (b"GET", b"POST", b"HEAD"):
        client = cluster.connect()
        client.connection.parser.authenticated = True
        client._socket.sendall(method + b" /metrics HTTP/1.1\r\nHost: x\r\n\r\nSET smuggled 1\r\n")
        cluster.run()
        answer = client._socket.recv(4096)
        assert answer.startswith(b"HTTP/1.1 400 ")
        assert answer.endswith(b"are at http://127.0.0.1:9001/\n")
        assert client.is_closed
    assert cluster.connect().ask("get smuggled") is None


def test_a_subscriber_is_told_which_subcommand_is_refused(cluster: Cluster) -> None:
    """As in Redis."""
    client = cluster.connect()
    client.ask("SUBSCRIBE news")
    for line, name in (("CLIENT ID", "client|id"), ("GET a", "get")):
        assert client.ask(line).text.startswith(f"ERR Can't execute '{name}': only ")
