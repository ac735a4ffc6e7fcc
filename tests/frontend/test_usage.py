"""COMMANDLOG and HOTKEYS: what single commands cost. CLUSTER SLOT-STATS is in test_commands_cluster.py."""

from collections.abc import Callable
from itertools import count

import pytest

from raftkv.commands.replies import OK, Error, Excerpt, LazyItems, Pairs, Reply, SetReply, Verbatim
from raftkv.frontend.parts import usage
from raftkv.wire.resp_encode import encode
from tests.support.cluster import Client, Cluster


def logged(client: Client, kind: str) -> list[tuple[int, list[bytes]]]:
    return [(entry[2], entry[3]) for entry in client.ask(f"commandlog get -1 {kind}")]


@pytest.mark.parametrize("member", [1, 2])
def test_large_requests_and_replies_are_logged(make_cluster: Callable[..., Cluster], member: int) -> None:
    client = make_cluster(voters=3).connect(at=member)
    value = "x" * 100
    assert client.ask("config set commandlog-request-larger-than 100 commandlog-reply-larger-than 108") == OK
    client.pipeline(f"set a {value}", "get a", "get b", f"auth {value}", f"echo {value}", "multi", "get a", "exec")
    client.pipeline(f"rpush q {value}", "blpop q 0")
    replies = [(119, [b"blpop", b"q", b"0"]), (112, [b"exec"]), (108, [b"echo", value.encode()])]
    assert [each for each in logged(client, "large-reply") if each[1][0] != b"auth"] == [
        *replies,
        (108, [b"get", b"a"]),
    ]
    assert logged(client, "LARGE-REQUEST")[2:4] == [
        (122, [b"auth", b"(redacted)"]),
        (128, [b"set", b"a", value.encode()]),
    ]
    assert client.ask("config set commandlog-large-request-max-len 1") == OK
    assert client.pipeline(*(f"commandlog {each} large-request" for each in ("len", "reset", "len"))) == [1, OK, 0]


def test_the_slow_log_has_two_names(client: Client) -> None:
    client.pipeline("config set commandlog-execution-slower-than 0", "set a 1", "config set slowlog-log-slower-than -1")
    assert client.ask("commandlog get 10 slow") == client.ask("slowlog get") != []
    assert (
        client.ask("commandlog len x").text
        == "ERR type should be one of the following: slow, large-request, large-reply"
    )
    assert "for 'gEt'" in client.ask("slowlog gEt 1 2").text


MANY = [b"0123456789"] * 50_000


@pytest.mark.parametrize(
    "reply",
    [
        MANY,
        [MANY, 1],
        SetReply(LazyItems(len(MANY), lambda: MANY)),
        Pairs([(each, 1) for each in MANY]),
        Excerpt(b"x" * 5_000_000, 0, 5_000_000),
        Verbatim(b"x" * 5_000_000),
    ],
    ids=lambda reply: type(reply).__name__,
)
def test_the_size_of_a_huge_reply_is_estimated(reply: Reply) -> None:
    assert usage._reply_bytes(reply, True) == pytest.approx(len(encode(reply, True)), rel=0.01)


def test_hot_keys_by_time_and_by_bytes(cluster: Cluster) -> None:
    cluster.frontend.meter._clock_ns = count(0, 50_000).__next__
    client = cluster.connect(resp3=True)
    assert client.pipeline("hotkeys get", "hotkeys stop", "hotkeys start metrics 2 cpu net count 2") == [None, None, OK]
    assert client.ask("hotkeys reset").text == "ERR hotkey tracking session in progress, stop tracking first"
    client.ask("set large " + "x" * 1000)
    client.ask("get rare")
    for _ in range(10):
        client.ask("get often")
    assert client.ask("hotkeys stop") == OK
    client.ask("get large")
    [shown] = client.ask("hotkeys get")
    assert shown[b"by-net-bytes"] == [b"large", 1038, b"often", 270]
    assert shown[b"by-cpu-time-us"][0] == b"often"
    assert (shown[b"tracking-active"], shown[b"selected-slots"]) == (0, [[0, 16383]])
    assert client.pipeline("hotkeys reset", "hotkeys get") == [OK, None]


def test_hot_keys_of_some_slots_are_sampled(make_cluster: Callable[..., Cluster]) -> None:
    client = make_cluster(client_routing="redirect").connect(resp3=True)
    assert client.ask("hotkeys start metrics 1 net sample 4 slots 3 15495 1 2") == OK
    client.pipeline(*["get a", "get b"] * 400)
    [shown] = client.ask("hotkeys get")
    assert shown[b"selected-slots"] == [[1, 2], [15495]]
    assert shown[b"net-bytes-all-commands-selected-slots"] == 400 * 23
    assert shown[b"by-net-bytes"] == [b"a", pytest.approx(100 * 23, rel=0.3)]
    assert b"by-cpu-time-us" not in shown


def test_the_first_wrong_slot_is_named(make_cluster: Callable[..., Cluster]) -> None:
    client = make_cluster(client_routing="redirect").connect()
    assert client.ask("hotkeys start metrics 1 net slots 3 1 1 x") == Error("ERR duplicate slot number")
    assert client.ask("hotkeys start metrics 1 net slots 3 1 x 1") == Error("ERR Invalid or out of range slot")


def test_hot_keys_take_bounded_memory_and_cost_nothing_after_their_duration(
    cluster: Cluster, client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(usage, "COUNTED_KEYS_MAX", 20)
    slow_ns_min = cluster.frontend.meter.slow_ns_min
    assert not cluster.frontend.watching
    client.ask("hotkeys start metrics 1 net duration 1")
    client.pipeline(*(f"get {number if number % 3 else 'hot'}" for number in range(300)))
    counted = cluster.frontend.usage.hot_keys.net_bytes.by_key
    assert len(counted) < 20
    assert counted.most_common(1) == [(b"hot", 100 * 27)]
    cluster.advance(1000, 250)
    assert not cluster.frontend.watching
    assert cluster.frontend.meter.slow_ns_min == slow_ns_min


def test_a_duration_of_0_is_no_limit(cluster: Cluster) -> None:
    client = cluster.connect(resp3=True)
    assert client.ask("hotkeys start metrics 1 net duration 0") == OK
    cluster.advance(1000, 250)
    assert client.ask("hotkeys get")[0][b"tracking-active"] == 1


@pytest.mark.parametrize(("rules", "keys"), [("~app:*", [b"app:1"]), ("%W~*", []), ("~* db=1", [])])
def test_users_see_only_keys_that_they_may_read(
    cluster: Cluster, client: Client, rules: str, keys: list[bytes]
) -> None:
    client.pipeline(f"acl setuser u on nopass +@all {rules}", "config set commandlog-request-larger-than 0")
    client.pipeline("hotkeys start metrics 1 net", "set app:1 1", "set secret 1")
    user = cluster.connect(resp3=True)
    user.ask("auth u x")
    assert user.ask("hotkeys get")[0][b"by-net-bytes"][::2] == keys
    assert {len(args) for _, args in logged(user, "large-request")} == {1}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("options", "error"),
    [
        ("", "METRICS parameter is required"),
        ("metrics 3 cpu", "METRICS count must be > 0 and <= 2"),
        ("metrics 2 cpu", "METRICS count does not match number of metric types provided"),
        ("metrics 1 x", "METRICS no valid metrics passed. Supported: CPU|NET"),
        ("metrics 2 net net", "METRICS NET defined more than once!"),
        ("metrics 1 cpu count 65", "COUNT must be between 1 and 64"),
        ("metrics 1 cpu duration -1", "DURATION must be between 0 and 1000000"),
        ("metrics 1 cpu slots 1 1", "SLOTS parameter cannot be used in non-cluster mode"),
        ("metrics 1 cpu count", "syntax error"),
    ],
)
def test_wrong_options_start_nothing(client: Client, options: str, error: str) -> None:
    assert client.pipeline(f"hotkeys start {options}", "hotkeys get") == [Error(f"ERR {error}"), None]
