"""CLIENT TRACKING: clients hear when a key changes that they have read."""

from collections.abc import Iterator
from typing import Any

import pytest

from raftkv.commands.replies import OK, Push, Simple
from raftkv.frontend.parts import tracking
from raftkv.frontend.parts.stranded import UNREADY_MS
from raftkv.replica.events import KeysChanged
from raftkv.runtime.driver import IDLE_TICK_INTERVAL_MS
from tests.support.cluster import Client, Cluster
from tests.support.limits import use_tables_above


def changed(*keys: str) -> Push:
    return Push([b"invalidate", [key.encode() for key in keys]])


EVERYTHING = Push([b"invalidate", None])


@pytest.fixture(params=[pytest.param(1, marks=pytest.mark.long), 2], ids=["leader", "follower"])
def members(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    """Three members. The clients are connected to the leader or to a follower."""
    cluster = Cluster(voters=3, at=request.param)
    yield cluster
    cluster.close()


def caching(cluster: Cluster, options: str = "") -> Client:
    client = cluster.connect(resp3=True)
    assert client.ask(f"client tracking on {options}") == OK
    return client


def received(cluster: Cluster, client: Client) -> list[Any]:
    """Return the messages that have arrived at `client` without a command."""
    cluster.advance(50)
    client.post([b"PING", b"end"])
    cluster.run()
    messages = []
    while (message := client.receive()) != b"end":
        messages.append(message)
    return messages


def test_a_client_hears_of_the_keys_that_it_has_read_once(members: Cluster) -> None:
    reader, writer = caching(members), members.connect()
    reader.pipeline("get a", "mget b c", "strlen missing")
    writer.pipeline("set a 1", "set a 2", "set c 1", "set other 1", "append missing x")
    assert received(members, reader) == [changed("a"), changed("c"), changed("missing")]
    writer.pipeline("set a 3", "set b 1")
    assert received(members, reader) == [changed("b")]


def test_the_reply_to_a_write_comes_before_its_invalidation(members: Cluster) -> None:
    reader = caching(members)
    reader.send(b"get a".split(), b"set a 1".split(), b"get a".split())
    assert [reader.receive() for _ in range(3)] == [None, OK, b"1"]
    assert received(members, reader) == [changed("a")]


@pytest.mark.slow
def test_a_change_during_a_read_is_reported_after_the_answer(members: Cluster) -> None:
    """Otherwise the client would drop the key first, and put the old value into its cache afterwards."""
    reader, writer = caching(members), members.connect()
    writer.ask("set a old")
    for _ in range(20):
        reader.post(b"get a".split())
        writer.post(b"set a new".split())
        members.run()
        assert reader.receive() in (b"old", b"new")
        assert writer.receive() == OK
        assert received(members, reader) == [changed("a")]


def test_expired_keys_transactions_and_scripts_are_tracked(members: Cluster) -> None:
    reader, writer = caching(members), members.connect()
    writer.ask("set a 1 px 100")
    reader.pipeline("multi", "get a", "get b", "exec")
    reader.call(b"EVAL_RO", b"return redis.call('get', KEYS[1])", b"1", b"c")
    members.advance(200)
    assert reader.ask("exists d") == changed("a")
    assert reader.receive() == 0
    writer.pipeline("multi", "set b 1", "set b 2", "exec")
    writer.call(b"EVAL", b"redis.call('set', 'c', 1) redis.call('set', 'd', 1)", b"0")
    assert received(members, reader) == [changed("b"), changed("c"), changed("d")]


def test_after_a_flush_or_a_swap_everything_is_invalid(members: Cluster) -> None:
    reader, writer = caching(members), members.connect()
    writer.ask("set a 1")
    for command in ("flushall", "flushdb", "swapdb 0 1"):
        reader.ask("get a")
        writer.ask(command)
        assert received(members, reader) == [EVERYTHING]
        writer.ask("set a 1")
        assert received(members, reader) == []


def test_opting_in_and_out(cluster: Cluster) -> None:
    writer = cluster.connect()
    opting_in = caching(cluster, "optin")
    opting_in.pipeline("get a", "client caching yes", "client id", "get b", "get c")
    opting_in.pipeline("client caching yes", "multi", "get d", "get e", "exec", "get f")
    opting_out = caching(cluster, "optout")
    opting_out.pipeline("client caching no", "get a", "get b")
    writer.pipeline(*(f"set {key} 1" for key in "abcdef"))
    assert received(cluster, opting_in) == [changed("b"), changed("d"), changed("e")]
    assert received(cluster, opting_out) == [changed("b")]


def test_broadcast_mode_reports_all_keys_with_a_prefix(members: Cluster) -> None:
    reader, writer = caching(members, "bcast prefix user: prefix item:"), members.connect()
    everything = caching(members, "bcast")
    writer.pipeline("multi", "set user:2 1", "set item:1 1", "set user:1 1", "set user:2 2", "set other 1", "exec")
    assert received(members, reader) == [changed("item:1"), changed("user:1", "user:2")]
    assert received(members, everything) == [changed("item:1", "other", "user:1", "user:2")]


@pytest.mark.slow
@pytest.mark.parametrize("options", ["noloop", "noloop bcast"])
def test_noloop_hides_the_clients_own_changes(members: Cluster, options: str) -> None:
    """The client may have the new value in its cache, so it must still hear when somebody else changes the key next."""
    reader, writer = caching(members, options), members.connect()
    reader.pipeline("select 3", "mget a b c")
    assert reader.pipeline("set a 1", "incr a", "get a") == [OK, 2, b"2"]
    assert reader.pipeline("multi", "set b 1", "ping", "exec")[-1] == [OK, Simple("PONG")]
    assert reader.pipeline("watch c", "multi", "set c 1", "exec")[-1] == [OK]
    assert received(members, reader) == []
    writer.pipeline("select 3", "incr a", "set b 1")
    assert received(members, reader) == ([changed("a"), changed("b")] if options == "noloop" else [changed("a", "b")])
    assert reader.ask("get a") == b"3"


def test_another_client_can_get_the_messages(cluster: Cluster) -> None:
    reader, writer, listener = cluster.connect(), cluster.connect(), cluster.connect()
    reader.ask(f"client tracking on redirect {listener.connection.id}")
    reader.ask("get a")
    writer.ask("set a 1")
    assert received(cluster, listener) == []  # a RESP2 client gets such messages only while it is subscribed
    listener.ask("subscribe +switch-master")
    reader.ask("get a")
    writer.ask("set a 1")
    writer.ask("flushall")
    assert listener.receive() == [b"message", b"__redis__:invalidate", [b"a"]]
    assert listener.receive() == [b"message", b"__redis__:invalidate", None]
    listener.connection.close("test")
    reader.connection.resp3 = True
    reader.ask("get a")
    writer.ask("set a 2")
    assert received(cluster, reader) == [Push([b"tracking-redir-broken", listener.connection.id])]
    assert b"flags=tR " in reader.ask("client info").text


def test_a_full_table_drops_its_oldest_keys(cluster: Cluster) -> None:
    reader = caching(cluster)
    cluster.connect().ask("config set tracking-table-max-keys 3")
    assert reader.ask("mget a b c d e") == [None] * 5
    assert received(cluster, reader) == [changed("a"), changed("b")]
    assert b"tracking_total_keys:3\r\ntracking_total_items:3" in reader.ask("info stats").text


@pytest.mark.long
def test_a_member_without_a_leader_does_not_let_its_clients_trust_their_caches(members: Cluster) -> None:
    reader = caching(members)
    reader.ask("get a")
    members.cut_off = {members.frontend.settings.node.id}
    members.advance(tracking.LAG_MS_MAX + 1000, step_ms=100)
    assert reader.ask("ping") == EVERYTHING
    assert reader.receive().text == "PONG"


@pytest.mark.long
def test_too_many_invalidations_during_a_read_become_one_for_all_keys(
    members: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tracking, "DELAYED_KEYS_MAX", 2)
    reader = caching(members, "bcast")
    reader.send(b"mset a 1 b 1".split(), b"get a".split())
    assert [reader.receive() for _ in range(3)] == [OK, b"1", changed("a", "b")]
    reader.send(b"mset a 1 b 1 c 1".split(), b"get a".split())
    found = [reader.receive() for _ in range(3)]
    assert found[:2] == [OK, b"1"]
    assert found[2] in (EVERYTHING, changed("a", "b", "c")), (
        "the leader answers in the step in which it applies the entry, so no messages wait"
    )


def test_a_transaction_that_changes_the_mode_loses_no_message(members: Cluster) -> None:
    reader, writer = caching(members), members.connect()
    reader.pipeline("multi", "get a", "client tracking on noloop")
    reader.post([b"EXEC"])
    writer.post(b"set a 1".split())
    members.run()
    answer = reader.receive()
    assert answer[1] == OK
    assert received(members, reader) == [changed("a")]


def test_a_client_of_the_previous_incarnation_drops_everything(cluster: Cluster) -> None:
    reader, writer = caching(cluster), cluster.connect()
    cluster.frontend.tracking.adopt(reader.connection, cluster.frontend.tracking)
    cluster.advance(2 * IDLE_TICK_INTERVAL_MS)
    assert received(cluster, reader) == [EVERYTHING]
    reader.ask("get a")
    writer.ask("set a 1")
    assert received(cluster, reader) == [changed("a")]


def test_nothing_is_reported_when_nobody_tracks(cluster: Cluster) -> None:
    databases = cluster.frontend.replica.machine.keyspace.databases  # type: ignore[attr-defined]
    reader = caching(cluster)
    reader.ask("get a")
    assert databases[0].has_observers
    reader.ask("client tracking off")
    assert not databases[0].has_observers
    reader.ask("client tracking on")
    reader.connection.close("test")
    assert not databases[0].has_observers
    assert len(cluster.frontend.tracking) == 0


@pytest.mark.long
def test_an_idle_cluster_leaves_the_caches_alone(members: Cluster) -> None:
    reader = caching(members)
    reader.ask("get a")
    members.advance(3 * tracking.LAG_MS_MAX, step_ms=50)
    assert received(members, reader) == []


@pytest.mark.long
def test_a_member_with_a_full_disk_has_its_clients_drop_everything_again_and_again(make_cluster) -> None:
    """The member has a leader, which answers its reads. But it gets no entries, so it sees no change. It disconnects
    the clients that it had, so this concerns those that come back."""
    cluster = make_cluster(voters=3, at=2)
    earlier, writer = caching(cluster), cluster.connect(at=1)
    cluster.replicas[2].disk_room.on_measured(is_enough=False)
    cluster.advance(1000)
    writer.ask("incr b")
    cluster.advance(UNREADY_MS + 3000, step_ms=50)
    assert earlier.connection.closed
    reader = caching(cluster)
    for value in (None, b"1"):
        assert reader.ask("get a") == value
        writer.ask("incr a")
        cluster.advance(tracking.LAG_MS_MAX + 500, step_ms=50)
        assert received(cluster, reader) == [EVERYTHING]


def test_with_noloop_a_client_hears_of_its_own_write_if_it_has_read_the_old_value_since(make_cluster) -> None:
    cluster = make_cluster(voters=3, at=2)
    reader = caching(cluster, "noloop")
    cluster.replicas[2].disk_room.on_measured(is_enough=False)
    cluster.advance(1000)
    assert reader.ask("set a 1") == OK
    assert reader.ask("dirtyget a") is None
    cluster.replicas[2].disk_room.on_measured(is_enough=True)
    cluster.advance(2000)
    assert received(cluster, reader) == [changed("a")]


@pytest.mark.parametrize(
    "lines", [["xread streams a 0"], ["get a", "xread streams s 0"], ["xread block 0 streams a 0"]]
)
def test_a_command_that_could_block_does_not_let_a_message_overtake_the_reply(make_cluster, lines: list[str]) -> None:
    cluster = make_cluster(voters=3, at=2)
    reader, writer = caching(cluster), cluster.connect(at=1)
    writer.ask("xadd a 1-0 f v")
    reader.post(*(line.encode().split() for line in lines))
    cluster.event_loop._pass(0.0)  # the member has taken the commands, and has not asked the leader yet
    cluster.frontend.on_event(KeysChanged([(b"a", 0)]))
    cluster.run()
    assert not any(isinstance(reader.receive(), Push) for _ in lines)
    assert received(cluster, reader) == [changed("a")]


@pytest.mark.long
@pytest.mark.parametrize("options", ["", "bcast"])
def test_a_blocked_read_gets_messages_at_once_and_those_about_its_keys_again(members: Cluster, options: str) -> None:
    reader, writer = caching(members, options), members.connect()
    reader.ask("get a")
    reader.send(b"xread block 0 streams s 0".split())
    writer.ask("set a 1")
    assert reader.receive() == changed("a")
    writer.ask("xadd s 1-0 f v")
    assert [reader.receive() for _ in range(2)] == [changed("s"), {b"s": [[b"1-0", [b"f", b"v"]]]}]
    assert received(members, reader) == [changed("s")]


def test_a_blocked_pop_gets_each_message_once(members: Cluster) -> None:
    reader, writer = caching(members), members.connect()
    reader.ask("llen q")
    reader.send(b"blpop q 0".split())
    writer.ask("flushall")
    assert reader.receive() == EVERYTHING
    writer.ask("rpush q 1")
    assert reader.receive() == [b"q", b"1"]
    assert received(members, reader) == []


@pytest.mark.parametrize(("before", "inside"), [("off", "tracking on"), ("on optin", "caching yes")])
def test_a_read_whose_transaction_turns_tracking_on_is_not_cached(members: Cluster, before: str, inside: str) -> None:
    reader = members.connect(resp3=True)
    reader.ask(f"client tracking {before}")
    assert reader.pipeline("multi", "get b", f"client {inside}", "get a", "exec")[-1] == [None, OK, None]
    assert received(members, reader) == [changed("a")]


def test_client_caching_in_a_transaction_ends_with_it(cluster: Cluster) -> None:
    reader = caching(cluster, "optout")
    reader.pipeline("multi", "client caching no", "exec", "get a")
    cluster.connect().ask("set a 1")
    assert received(cluster, reader) == [changed("a")]


def test_the_stored_reply_of_a_script_is_not_cached(members: Cluster) -> None:
    reader, writer = caching(members), members.connect()
    once = [b"RAFT.ONCE", b"%d" % reader.ask("raft.session open"), b"1"]
    for _ in range(2):
        assert reader.call(*once, b"EVAL", b"return redis.call('get', KEYS[1])", b"1", b"a") is None
        assert received(members, reader) == [EVERYTHING]
        writer.ask("incr a")


@pytest.mark.long
@pytest.mark.parametrize("others", [0, 100], ids=["few keys", "many keys"])
def test_prefixes_of_many_lengths(members: Cluster, others: int) -> None:
    prefixes = ["a", "ab", "abc", "abd", "b"]
    clients = [caching(members, f"bcast prefix {prefix}") for prefix in prefixes]
    keys = ["a", "abc1", "abc2", "ac"]
    members.connect().ask("mset " + " ".join(f"{key} 1" for key in [*keys, *(f"c{at}" for at in range(others))]))
    both = [changed("abc1", "abc2")]
    assert [received(members, client) for client in clients] == [[changed(*keys)], both, both, [], []]


def test_a_large_table_of_keys_goes_on_reporting(members: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    use_tables_above(monkeypatch, 2)
    client, other = caching(members), members.connect()
    for _ in range(2):
        client.pipeline("mget a b c", "get d")
        other.pipeline("set a 1", "set d 1")
        assert received(members, client) == [changed("a"), changed("d")]
        other.ask("flushall")
        assert received(members, client) == [EVERYTHING]
