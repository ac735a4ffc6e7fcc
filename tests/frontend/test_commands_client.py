"""The subcommands of CLIENT."""

from collections.abc import Callable

import pytest

from raftkv.commands.replies import OK, Error, Simple, Verbatim
from tests.support.cluster import Client, Cluster

NO_SUCH_CLIENT = Error("ERR No such client")


def fields(line: bytes) -> dict[str, str]:
    """Return the fields of one line of CLIENT LIST."""
    assert line.endswith(b"\n")
    return dict(part.split("=", 1) for part in line.decode().strip().split(" "))


def test_invalidations_cannot_be_redirected_to_another_member(make_cluster: Callable[..., Cluster]) -> None:
    cluster = make_cluster(voters=3)
    foreign = cluster.connect(at=2).ask("client id")
    assert 0 < foreign < 2**31
    refusal = cluster.connect().ask(f"client tracking on redirect {foreign}")
    assert refusal == Error("ERR The client ID you want redirect to does not exist")


def test_info_describes_this_connection(client: Client, cluster: Cluster) -> None:
    client.pipeline("client setname me", "client setinfo lib-name redis-py", "client setinfo LIB-VER 5.0", "select 2")
    cluster.advance(3000)
    shown = fields(client.ask("client info"))
    assert shown["id"] == str(client.connection.id)
    assert (shown["addr"], shown["laddr"]) == (client.connection.address, "127.0.0.1:7001")
    assert (shown["name"], shown["lib-name"], shown["lib-ver"]) == ("me", "redis-py", "5.0")
    assert (shown["age"], shown["idle"], shown["db"], shown["resp"]) == ("3", "0", "2", "2")
    assert (shown["cmd"], shown["user"], shown["flags"]) == ("client|info", "default", "N")


def test_info_is_verbatim_in_resp3(cluster: Cluster) -> None:
    reply = cluster.connect(resp3=True).ask("client info")
    assert isinstance(reply, Verbatim)
    assert fields(reply.text)["resp"] == "3"


def test_list_shows_all_or_some(client: Client, cluster: Cluster) -> None:
    others = [cluster.connect(), cluster.connect()]
    others[0].ask("get a")
    ids = [client.connection.id, *(other.connection.id for other in others)]

    def listed(line: str) -> list[int]:
        return [int(fields(each)["id"]) for each in client.ask(line).splitlines(keepends=True)]

    assert listed("client list") == ids
    assert listed("client list type normal") == ids
    assert listed("client list type pubsub") == []
    assert listed(f"client list id {ids[2]} 999 {ids[0]}") == [ids[2], ids[0]]
    assert b"cmd=get " in client.ask("client list")
    assert b"cmd=NULL " in client.ask("client list")


def test_a_client_that_waits_is_shown_as_blocked(client: Client, cluster: Cluster) -> None:
    cluster.connect().send([b"WAIT", b"1", b"0"])
    assert [fields(each)["flags"] for each in client.ask("client list").splitlines(keepends=True)] == ["N", "b"]


def test_names(client: Client) -> None:
    assert client.ask("client getname") is None
    assert client.pipeline("client setname me", "client getname") == [OK, b"me"]
    assert client.call(b"CLIENT", b"SETNAME", b"") == OK
    assert client.ask("client getname") is None
    refused = Error("ERR Client names cannot contain spaces, newlines or special characters.")
    for name in (b"a b", b"a\n", b"\x7f", "ä".encode()):
        assert client.call(b"CLIENT", b"SETNAME", name) == refused


def test_setinfo_refuses(client: Client) -> None:
    assert client.ask("client setinfo lib-foo x") == Error("ERR Unrecognized option 'lib-foo'")
    text = "ERR lib-name cannot contain spaces, newlines or special characters."
    assert client.call(b"CLIENT", b"SETINFO", b"lib-name", b"a b") == Error(text)


def test_reply_off_is_silent_until_on(client: Client) -> None:
    client.send(
        [b"CLIENT", b"REPLY", b"OFF"], [b"PING"], [b"SET", b"a", b"1"], [b"foo"], [b"CLIENT", b"REPLY", b"SKIP"]
    )
    assert client.is_silent
    client.send([b"CLIENT", b"REPLY", b"ON"], [b"GET", b"a"])
    assert [client.receive(), client.receive()] == [OK, b"1"]


@pytest.mark.parametrize("skipped", ["PING a", "GET a", "foo a", "RESET"])
def test_reply_skip_hides_one_reply(client: Client, skipped: str) -> None:
    client.send([b"CLIENT", b"REPLY", b"SKIP"], skipped.encode().split(), [b"ECHO", b"shown"])
    assert client.receive() == b"shown"
    assert client.is_silent


def test_kill_by_address_closes_that_client(client: Client, cluster: Cluster) -> None:
    other = cluster.connect()
    assert client.ask(f"client kill {other.connection.address}") == OK
    assert other.is_closed
    assert client.ask(f"client kill {other.connection.address}") == NO_SUCH_CLIENT


def test_client_kill_spares_its_caller_by_default(client: Client, cluster: Cluster) -> None:
    others = [cluster.connect(), cluster.connect()]
    assert client.ask("client kill type normal") == 2
    assert all(other.is_closed for other in others)
    assert client.ask("client kill type normal skipme no") == 1
    assert client.is_closed


def test_client_kill_closes_connections_that_match_every_filter(client: Client, cluster: Cluster) -> None:
    others = [cluster.connect(), cluster.connect()]
    first = others[0].connection
    wrong_pair = f"client kill id {first.id} addr {others[1].connection.address}"
    assert client.pipeline(wrong_pair, "client kill laddr 10.0.0.9:1", "client kill type master") == [0, 0, 0]
    assert client.ask(f"client kill user default laddr 127.0.0.1:7001 id {first.id}") == 1
    assert [other.connection.closed for other in others] == [True, False]


def test_a_killed_client_does_not_lose_its_unfinished_write(make_cluster: Callable[..., Cluster]) -> None:
    cluster = make_cluster(voters=3)
    client, other = cluster.connect(), cluster.connect()
    cluster.cut_off = {2, 3}
    other.send([b"SET", b"a", b"1"])
    assert client.ask(f"client kill id {other.connection.id}") == 1
    cluster.cut_off = set()
    cluster.advance(200)
    assert client.ask("get a") == b"1"


def test_kill_by_user_spares_clients_that_have_not_logged_in(make_cluster: Callable[..., Cluster]) -> None:
    cluster = make_cluster(client_requirepass="secret")
    client, unauthenticated = cluster.connect(), cluster.connect()
    client.ask("auth secret")
    assert client.ask("client kill user default skipme no") == 1
    assert (client.connection.closed, unauthenticated.connection.closed) == (True, False)


@pytest.mark.parametrize(
    ("line", "text"),
    [
        ("kill id 0", "ERR client-id should be greater than 0"),
        ("kill id x", "ERR client-id should be greater than 0"),
        ("kill type foo", "ERR Unknown client type 'foo'"),
        ("kill user foo", "ERR No such user 'foo'"),
        ("kill id 5 addr", "ERR syntax error"),
        ("kill skipme maybe", "ERR syntax error"),
        ("kill foo bar", "ERR syntax error"),
        ("list type foo", "ERR Unknown client type 'foo'"),
        ("list id x", "ERR Invalid client ID"),
        ("list foo", "ERR syntax error"),
        ("reply maybe", "ERR syntax error"),
        ("no-evict maybe", "ERR syntax error"),
        ("foo", "ERR unknown subcommand 'foo'. Try CLIENT HELP."),
        ("kill", "ERR wrong number of arguments for 'client|kill' command"),
        ("id x", "ERR wrong number of arguments for 'client|id' command"),
    ],
)
def test_errors(client: Client, line: str, text: str) -> None:
    assert client.ask(f"client {line}") == Error(text)


def test_subcommands_for_unused_features_say_that_nothing_is_in_use(client: Client) -> None:
    assert client.pipeline("client no-evict on", "client no-touch off", "client getredir") == [OK, OK, -1]
    assert client.ask("client trackinginfo") == [b"flags", [b"off"], b"redirect", -1, b"prefixes", []]


def test_help_names_every_subcommand(client: Client) -> None:
    text = "\n".join(line.text for line in client.ask("client help") if isinstance(line, Simple))
    names = (name for name in client.ask("command list") if name.startswith(b"client|"))
    for name in names:
        assert name.decode().partition("|")[2].upper() in text


@pytest.mark.long
@pytest.mark.parametrize(
    ("filters", "names"),
    [
        ("maxage 2", "a b"),
        ("idle 2", "a"),
        ("name b", "b"),
        ("not-name b skipme yes", "a"),
        ("lib-name lib lib-ver 1", "a"),
        ("not-lib-name lib not-lib-ver 1", "b me"),
        ("db 3", "b"),
        ("not-db 3 capa r", "a"),
        ("flags x", "b"),
        ("not-flags x not-capa r", "me"),
        ("ip 10.0.0.1 user default laddr 127.0.0.1:7001 not-type pubsub", "a b me"),
        ("not-ip 10.0.0.1", ""),
        ("id {a} {b} not-addr 10.0.0.1:50000", "b"),
        ("not-id {a} {b}", "me"),
    ],
)
def test_list_and_kill_have_the_same_filters(cluster: Cluster, filters: str, names: str) -> None:
    first, second = cluster.connect(), cluster.connect()
    first.pipeline("client setname a", "client setinfo lib-name lib", "client setinfo lib-ver 1")
    assert first.ask("client capa unknown REDIRECT") == OK
    cluster.advance(2500, 500)
    second.pipeline("client setname b", "select 3", "multi")
    asker = cluster.connect()
    asker.ask("client setname me")
    filters = filters.format(a=first.connection.id, b=second.connection.id)
    lines = asker.ask(f"client list {filters}").decode().splitlines()
    assert [line.split()[4].removeprefix("name=") for line in lines] == names.split()
    assert asker.ask(f"client kill {filters}") == len(set(names.split()) - {"me"})
    assert [first.connection.closed, second.connection.closed] == ["a" in names, "b" in names]


@pytest.mark.parametrize(
    ("filters", "error"),
    [
        ("maxage 0", "maxage should be greater than 0"),
        ("idle x", "idle is not an integer or out of range"),
        ("db 16", "DB number should be between 0 and 15"),
        ("not-db x", "NOT-DB is not an integer or out of range"),
        ("flags Z", "Unknown flags found in the provided filter: Z"),
        ("not-capa x", "Unknown capa found in the NOT-CAPA filter: x"),
        ("not-user x", "No such user 'x'"),
        ("not-id 0", "client-id should be greater than 0"),
        ("not-idle 1", "syntax error"),
        ("db 0 name", "syntax error"),
    ],
)
def test_wrong_filters(client: Client, filters: str, error: str) -> None:
    assert client.ask(f"client list {filters}") == client.ask(f"client kill {filters}") == Error(f"ERR {error}")


def test_a_long_list_of_clients_is_made_over_several_ticks(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftkv.frontend.handlers.all_clients.LINES_AT_ONCE", 2)
    client, *_ = [cluster.connect() for _ in range(5)]
    client.send([b"CLIENT", b"LIST"])
    assert client.is_silent
    cluster.advance(50)
    assert client.receive().count(b"\n") == 5
    assert client.pipeline("multi", "client list", "exec")[2][0].count(b"\n") == 5
