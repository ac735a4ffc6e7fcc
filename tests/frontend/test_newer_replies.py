"""Connections, settings and counters as in Redis 8.8 and Valkey 9.1, where these differ from Redis 7.0."""

from collections.abc import Callable
from typing import Any

import pytest

from raftkv.commands.replies import OK, Error, Push, Simple
from tests.support.cluster import Client, Cluster

QUEUED, PONG = Simple("QUEUED"), Simple("PONG")
NO_KEY = Error("NOPERM No permissions to access a key")


@pytest.fixture(params=[1, 2], ids=["leader", "follower"])
def three(request: pytest.FixtureRequest, make_cluster: Callable[..., Cluster]) -> Cluster:
    return make_cluster(voters=3, at=request.param)


def info(client: Client, section: str = "everything") -> dict[str, str]:
    return dict(line.split(":", 1) for line in client.ask(f"INFO {section}").decode().splitlines() if ":" in line)


def user(cluster: Cluster, rules: str) -> Client:
    client = cluster.connect()
    assert client.pipeline(f"ACL SETUSER app on nopass {rules}", "AUTH app x") == [OK, OK]
    return client


# ---- messages and transactions


@pytest.mark.parametrize(("line", "reply"), [("PING", PONG), ("INCR n", 1)])
def test_the_own_message_follows_the_reply_of_exec(three: Cluster, line: str, reply: Any) -> None:
    client = three.connect(resp3=True)
    client.ask("SUBSCRIBE ch")
    assert client.pipeline("MULTI", "PUBLISH ch m", line, "EXEC") == [OK, QUEUED, QUEUED, [1, reply]]
    assert client.receive() == Push([b"message", b"ch", b"m"])
    assert client.ask("PING") == PONG


def test_subscriptions_begin_and_end_in_a_transaction(three: Cluster) -> None:
    client, publisher = three.connect(resp3=True), three.connect()
    assert client.pipeline("MULTI", "SUBSCRIBE ch", "INCR n", "EXEC")[3] == [Push([b"subscribe", b"ch", 1]), 1]
    assert (publisher.ask("PUBLISH ch m"), client.receive()) == (1, Push([b"message", b"ch", b"m"]))
    assert client.pipeline("MULTI", "UNSUBSCRIBE ch", "EXEC")[2] == [Push([b"unsubscribe", b"ch", 0])]
    assert publisher.ask("PUBLISH ch m") == 0


def test_a_transaction_refuses_too_many_subscriptions(client: Client) -> None:
    [reply] = client.pipeline("MULTI", "SUBSCRIBE " + "a " * 2001, "EXEC")[2]
    assert reply == Error("ERR in a transaction, a command can have at most 2000 names")


# ---- users


def test_denials_have_the_words_of_redis_8_and_are_counted(cluster: Cluster) -> None:
    client, admin = user(cluster, "~a &a +@all -get"), cluster.connect()
    assert client.pipeline("GET a", "SET b 1", "SET c 1", "PUBLISH b m") == [
        Error("NOPERM User app has no permissions to run the 'get' command"),
        NO_KEY,
        NO_KEY,
        Error("NOPERM No permissions to access a channel"),
    ]
    assert admin.ask("ACL DRYRUN app SET b 1") == b"User app has no permissions to access the 'b' key"
    assert [info(admin)[f"acl_access_denied_{what}"] for what in ("cmd", "key", "channel")] == ["1", "2", "1"]


def test_delifeq_needs_the_right_to_read(three: Cluster) -> None:
    assert user(three, "%W~k ~a +@all").pipeline("DELIFEQ k guess", "DELIFEQ a guess") == [NO_KEY, 0]


def test_a_waiting_client_that_loses_its_right_keeps_its_connection(three: Cluster) -> None:
    client, admin = user(three, "~* +@all"), three.connect()
    client.send(b"BLPOP q 0".split())
    assert admin.pipeline("ACL SETUSER app resetkeys", "RPUSH q a", "LLEN q") == [OK, 1, 1]
    assert (client.receive(), client.ask("PING")) == (NO_KEY, PONG)


def test_an_element_for_a_client_that_has_just_lost_its_right_is_put_back(three: Cluster) -> None:
    client, admin = user(three, "~* +@all"), three.connect()
    client.send(b"BLPOP q 0".split())
    client.connection.waiting.is_denied = True  # and the entry that serves it is in flight
    assert admin.ask("RPUSH q a") == 1
    assert (client.is_closed, admin.ask("LRANGE q 0 -1")) == (True, [b"a"])


def test_acl_log_is_cut_when_the_next_denial_comes(cluster: Cluster) -> None:
    client, admin = user(cluster, "+@all"), cluster.connect()
    client.pipeline("GET a", "GET b", "GET c")
    assert admin.ask("CONFIG SET acllog-max-len 2") == OK
    assert len(admin.ask("ACL LOG")) == 3
    client.ask("GET d")
    assert [entry[7] for entry in admin.ask("ACL LOG")] == [b"d", b"c"]


def test_hello_takes_the_last_login_and_all_options_or_none(cluster: Cluster) -> None:
    client = user(cluster, "+@all")
    assert client.ask("HELLO 2 SETNAME n AUTH default x AUTH nobody x").text.startswith("WRONGPASS")
    assert client.ask("HELLO 2 AUTH default x SETNAME n other").text.startswith("ERR Syntax error")
    assert client.pipeline("ACL WHOAMI", "CLIENT GETNAME") == [b"app", None]
    assert client.ask("HELLO 2 AUTH nobody x SETNAME n AUTH default x")[0] == b"server"
    assert client.pipeline("ACL WHOAMI", "CLIENT GETNAME") == [b"default", b"n"]


# ---- counters


def test_info_counts_clients_and_their_keys(three: Cluster) -> None:
    three.connect().ask("XGROUP CREATE s g 0 MKSTREAM")
    for line in ("SUBSCRIBE a", "WATCH a b", "WATCH b", "BLPOP p q 0", "BLMOVE q r LEFT LEFT 0"):
        three.connect().send(line.encode().split())
    three.connect().send(b"XREADGROUP GROUP g c BLOCK 0 STREAMS s >".split())
    found = info(three.connect())
    names = "pubsub_clients watching_clients total_watched_keys total_blocking_keys total_blocking_keys_on_nokey"
    assert [found[name] for name in names.split()] == ["1", "2", "2", "3", "1"]


def test_info_counts_large_values_that_are_freed(cluster: Cluster, client: Client) -> None:
    before = int(info(client)["lazyfreed_objects"])
    client.pipeline("SADD s " + " ".join(f"m{number}" for number in range(5000)), "UNLINK s")
    for _ in range(10):
        client.ask("SET a 1")
    assert int(info(client)["lazyfreed_objects"]) > before
    assert info(client)["lazyfree_pending_objects"].isdigit()


def test_info_counts_the_changes_since_the_last_snapshot(cluster: Cluster, client: Client) -> None:
    cluster.does_jobs = True
    client.pipeline("SET a 1", "SET b 1", "DEL a")
    assert info(client)["rdb_changes_since_last_save"] == "3"
    assert client.ask("SAVE") == OK
    assert info(client)["rdb_changes_since_last_save"] == "0"


def test_a_command_that_may_wait_counts_once_when_it_is_served(three: Cluster) -> None:
    worker, admin = three.connect(), three.connect()
    worker.ask("CLIENT SETNAME worker")
    admin.ask("CONFIG SET slowlog-log-slower-than 0")

    def counted() -> tuple[str, list[bytes]]:
        logged = [entry[5] for entry in admin.ask("SLOWLOG GET 99") if entry[3][0] == b"BLPOP"]
        return info(admin).get("cmdstat_blpop", "").partition(",")[0], logged

    worker.send(b"BLPOP q 0".split())
    assert counted() == ("", [])
    admin.ask("RPUSH q a b")
    assert (worker.receive(), counted()) == ([b"q", b"a"], ("calls=1", [b"worker"]))
    assert (worker.ask("BLPOP q 0"), counted()[0]) == ([b"q", b"b"], "calls=2")


# ---- words and settings


@pytest.mark.parametrize(
    "line",
    [
        "SENTINEL get-master-addr-by-name mymaster",
        "SENTINEL master mymaster",
        "SENTINEL masters",
        "SENTINEL is-master-down-by-addr 127.0.0.1 7001 0 *",
        "CLIENT KILL TYPE master",
        "CLIENT LIST TYPE master",
    ],
)
def test_valkeys_second_names(client: Client, line: str) -> None:
    reply = client.ask(line.replace("masters", "primaries").replace("master", "primary", 1))
    assert not isinstance(reply, Error)
    assert reply == client.ask(line)


@pytest.mark.parametrize(
    ("name", "value"),
    [
        (b"set-max-listpack-entries", b"64"),
        (b"hide-user-data-from-log", b"no"),
        (b"locale-collate", b""),
        (b"availability-zone", b"a1"),
        (b"primaryuser", b"u"),
        (b"server-cpulist", b""),
    ],
)
def test_settings_of_newer_servers(client: Client, name: bytes, value: bytes) -> None:
    assert client.call(b"CONFIG", b"SET", name, value) == OK
    assert client.call(b"CONFIG", b"GET", name) == [name, value]


def test_info_shows_the_availability_zone(client: Client) -> None:
    assert client.ask("CONFIG SET availability-zone a1") == OK
    assert isinstance(client.call(b"CONFIG", b"SET", b"availability-zone", b"a\r\nrole:slave"), Error)
    assert info(client)["availability_zone"] == "a1"


@pytest.mark.long
@pytest.mark.parametrize("text", [b"changes orders:*,users:*", b"changes a, b", b"changes, a", b"changes a:*;b:*"])
def test_only_spaces_separate_the_patterns_of_the_stream(three: Cluster, text: bytes) -> None:
    client = three.connect()
    assert "spaces separate the patterns" in client.call(b"CONFIG", b"SET", b"notify-stream", text).text
    assert client.call(b"CONFIG", b"SET", b"notify-stream", b"changes a,b:* c\\,") == OK


def test_a_subscriber_hears_which_field_has_expired(three: Cluster) -> None:
    client, listener = three.connect(), three.connect()
    listener.ask("SUBSCRIBE __subkeyevent@0__:hexpired")
    assert client.pipeline("CONFIG SET notify-keyspace-events hT", "HSETEX h PX 100 FIELDS 1 f v") == [OK, 1]
    three.advance(500)
    assert listener.receive()[2] == b"1:h|1:f"


def test_a_pause_of_writes_lets_scripts_without_writes_pass(three: Cluster) -> None:
    client, text = three.open_all().connect(), b"#!lua flags=no-writes\nreturn 1"
    function = b"redis.register_function{function_name='f', callback=function() return 1 end, flags={'no-writes'}}"
    assert client.call(b"FUNCTION", b"LOAD", b"#!lua name=l\n" + function) == b"l"
    lines = [[b"EVAL", text, b"0"], [b"EVALSHA", client.call(b"SCRIPT", b"LOAD", text), b"0"], [b"FCALL", b"f", b"0"]]
    assert client.ask("CLIENT PAUSE 100000 WRITE") == OK
    client.send(*lines, [b"MULTI"], lines[0], [b"EXEC"], [b"EVAL", b"return 1", b"0"])
    assert [client.receive() for _ in range(6)] == [1, 1, 1, OK, QUEUED, [1]]
    assert client.is_silent


def test_info_counts_the_passes_of_the_event_loop(client: Client) -> None:
    assert int(info(client)["eventloop_cycles"]) < int(info(client)["eventloop_cycles"])


def test_the_key_of_pfmerge_without_sources(client: Client) -> None:
    assert client.ask("COMMAND GETKEYS PFMERGE p") == [b"p"]


def test_settings_cut_the_entries_of_the_slow_log(client: Client) -> None:
    client.ask("CONFIG SET slowlog-log-slower-than 0 slowlog-entry-max-argc 3 slowlog-entry-max-string-len 5")
    client.ask("RPUSH longlist a b c")
    assert client.ask("SLOWLOG GET 1")[0][3] == [b"RPUSH", b"longl... (3 more bytes)", b"... (3 more arguments)"]
