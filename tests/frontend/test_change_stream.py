"""The stream of changes (`notify-stream`), as clients of a cluster see it."""

from collections.abc import Callable

import pytest

from raftkv.commands.replies import OK, Error
from raftkv.runtime.driver import IDLE_TICK_INTERVAL_MS
from tests.support.cluster import Client, Cluster


@pytest.fixture
def three(make_cluster: Callable[..., Cluster]) -> Cluster:
    return make_cluster(voters=3)


@pytest.fixture
def client(three: Cluster) -> Client:
    client = three.connect()
    assert configure(client, "changes o:* exact") == OK
    return client


def configure(client: Client, text: str) -> object:
    return client.call(b"CONFIG", b"SET", b"notify-stream", text.encode())


def lines(entries: list) -> list[str]:
    """Return each entry as "event key db", and the field if it has one."""
    assert all(fields[::2] in ([b"event", b"key", b"db"], [b"event", b"key", b"db", b"field"]) for _, fields in entries)
    return [b" ".join(fields[1::2]).decode() for _, fields in entries]


def recorded(cluster: Cluster) -> list[str]:
    """Return the entries. All members must have the same state, and so must one that applies the log again."""
    cluster.advance(100, step_ms=50)
    machines = [replica.machine for replica in (*cluster.replicas.values(), cluster.replayed(2))]
    assert len({machine.state_hash() for machine in machines}) == 1
    return lines(cluster.connect().ask("XRANGE changes - +"))


def test_the_setting_counts_for_all_members_until_it_is_emptied(three: Cluster, client: Client) -> None:
    other = three.connect(at=2)
    assert other.ask("CONFIG GET notify-stream") == [b"notify-stream", b"changes o:* exact"]
    other.pipeline("SET o:1 a", "SET other a", "SET exact a", "SET exactly a", "SELECT 3", "HSET o:2 f v")
    assert configure(other, "") == OK
    client.ask("SET o:1 b")
    assert client.ask("CONFIG GET notify-stream") == [b"notify-stream", b""]
    assert recorded(three) == ["set o:1 0", "set exact 0", "hset o:2 3"]
    assert not any(each.machine.keyspace.databases[0].has_observers for each in three.replicas.values())


def test_it_does_not_matter_who_listens(three: Cluster, client: Client) -> None:
    listener = three.connect(at=2)
    listener.ask("CONFIG SET notify-keyspace-events KEAn")
    listener.ask("PSUBSCRIBE __keyspace@0__:*")
    client.ask("SET o:1 a")
    three.advance(100, step_ms=50)
    assert [listener.receive()[2:] for _ in range(2)] == [[b"__keyspace@0__:o:1", each] for each in (b"new", b"set")]
    assert listener.is_silent
    listener.ask("PUNSUBSCRIBE")
    client.ask("DEL o:1")
    assert recorded(three) == ["set o:1 0", "del o:1 0"]


def test_what_changes_nothing_adds_nothing(three: Cluster, client: Client) -> None:
    session = client.ask("RAFT.SESSION OPEN")
    assert client.pipeline(*[f"RAFT.ONCE {session} 1 INCR o:1"] * 2) == [1, 1]
    client.pipeline("LPUSH o:1 a", "SET o:1 a NX", "DEL o:2", "FLUSHALL NOW", "SWAPDB 0 0", "SWAPDB 0 99", "WATCH o:1")
    three.connect().ask("APPEND o:1 0")
    client.pipeline("MULTI", "SET o:3 a", "EXEC")
    assert recorded(three) == ["incrby o:1 0", "append o:1 0"]


def test_scripts_and_transactions_add_an_entry_for_each_change(three: Cluster, client: Client) -> None:
    script = b"redis.call('SET', 'o:1', 'a') redis.call('RENAME', 'o:1', 'o:2') return redis.call('INCR', 'o:2')"
    assert isinstance(client.call(b"EVAL", script, b"0"), Error)
    replies = client.pipeline("MULTI", "COPY o:2 o:3 DB 1", "MOVE o:2 2", "XLEN changes", "EXEC")
    assert replies[-1] == [1, 1, 6]
    assert recorded(three) == [
        *("set o:1 0", "rename_from o:1 0", "rename_to o:2 0"),
        *("copy_to o:3 1", "move_from o:2 0", "move_to o:2 2"),
    ]


def test_served_clients_and_expired_keys_add_entries(three: Cluster, client: Client) -> None:
    waiter = three.connect(at=3)
    waiter.send(b"BLPOP o:1 0".split())
    client.pipeline("RPUSH o:1 a", "SET o:2 a PX 20")
    assert waiter.receive() == [b"o:1", b"a"]
    assert recorded(three) == ["rpush o:1 0", "lpop o:1 0", "del o:1 0", "set o:2 0", "expire o:2 0", "expired o:2 0"]


def test_fields_that_expire_add_entries(three: Cluster, client: Client) -> None:
    client.pipeline("HSET o:1 a 1 b 1", "HPEXPIRE o:1 20 FIELDS 1 a", "HPEXPIRE o:1 90 FIELDS 1 b")
    three.advance(IDLE_TICK_INTERVAL_MS)
    first = ["hset o:1 0", "hexpire o:1 0", "hexpire o:1 0"]
    assert recorded(three) == [*first, "hexpired o:1 0 a", "hexpired o:1 0 b", "del o:1 0"]


@pytest.mark.slow
@pytest.mark.parametrize("member", [1, 2])
@pytest.mark.parametrize("read", ["XREAD BLOCK 0 STREAMS changes $", "XREADGROUP GROUP g c BLOCK 0 STREAMS changes >"])
def test_waiting_readers_are_woken(three: Cluster, client: Client, member: int, read: str) -> None:
    client.pipeline("SET o:2 a PX 500", "XGROUP CREATE changes g $")
    reader = three.connect(at=member)
    for command, entry in (("SET o:1 a", "set o:1 0"), ("PING", "expired o:2 0"), ("FLUSHALL", "flushall  -1")):
        reader.send(read.encode().split())
        assert reader.is_silent
        client.ask(command)
        assert reader.is_silent == (command == "PING")
        [[_, entries]] = reader.wait()
        assert lines(entries) == [entry]


def test_the_stream_and_its_groups_stay_when_databases_are_flushed_or_swapped(three: Cluster, client: Client) -> None:
    client.pipeline("XGROUP CREATE changes g $ MKSTREAM", "SET o:1 a", "XREADGROUP GROUP g c STREAMS changes >")
    client.pipeline("FLUSHALL", "SET o:2 a", "FLUSHDB", "SELECT 1", "FLUSHDB", "MSET changes mine x 1", "SWAPDB 1 0")
    assert client.pipeline("GET changes", "GET x", "SELECT 0", "GET x", "DBSIZE") == [b"mine", None, OK, b"1", 2]
    assert client.ask("XPENDING changes g")[0] == 1
    [[_, entries]] = client.ask("XREADGROUP GROUP g c STREAMS changes >")
    assert lines(entries) == ["flushall  -1", "set o:2 0", "flushdb  0", "flushdb  1", "swapdb  1", "swapdb  0"]
    assert len(recorded(three)) == 7


def test_the_stream_never_reports_itself(three: Cluster, client: Client) -> None:
    configure(client, "changes *")
    client.pipeline("SET a 1", "XGROUP CREATE changes g 0", "XTRIM changes MAXLEN 0", "DEL changes")
    assert client.ask("EXISTS changes") == 0
    client.pipeline("SELECT 1", "SET changes 1")
    client.call(b"SET", b"", b"1")
    assert recorded(three) == ["set changes 1", "set  1"]


def test_the_oldest_entries_go_at_the_limit(three: Cluster, client: Client) -> None:
    assert client.ask("CONFIG SET notify-stream-max-len 2") == OK
    client.ask("MSET o:1 a o:2 a o:3 a")
    assert recorded(three) == ["set o:2 0", "set o:3 0"]


@pytest.mark.slow
@pytest.mark.parametrize("spoil", ["SET changes mine", f"XADD changes {2**64 - 1}-{2**64 - 1} a b"])
def test_entries_that_cannot_be_added_are_counted(three: Cluster, client: Client, spoil: str) -> None:
    client.ask(spoil)
    before = client.ask("DUMP changes")
    assert client.ask("MSET o:1 a o:2 a") == OK
    assert client.ask("DUMP changes") == before
    assert b"notify_stream_lost:2\r\n" in three.connect(at=2).ask("INFO stats")
    client.pipeline("DEL changes", "DEL o:1")
    assert recorded(three) == ["del o:1 0"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("changes", "at least one pattern"),
        ("changes" + " a" * 33, "at most"),
        ("changes " + "a" * 1024, "at most"),
        ("changes *a?", "only at its end"),
        ("taken *", "another type"),
    ],
)
def test_wrong_values_are_refused(client: Client, text: str, reason: str) -> None:
    client.ask("SET taken 1")
    assert reason in configure(client, text).text
    assert client.ask("CONFIG GET notify-stream")[1] == b"changes o:* exact"


def test_a_user_needs_the_rights_for_the_stream_and_for_the_keys(three: Cluster) -> None:
    admin, user = three.connect(), three.connect()
    assert admin.ask("ACL SETUSER u on nopass +@all ~mine %R~o:* %W~blind:*") == OK
    assert user.ask("AUTH u x") == OK
    for text in ("theirs o:*", "mine *", "mine o:* blind:*", "mine o?*", "o:1 o:*"):
        assert "must have the rights" in configure(user, text).text
    assert configure(user, "mine o:1* o:2") == OK
    assert configure(admin, "theirs *") == OK
    assert "must have the rights" in configure(user, "").text
    assert "must have the rights" in user.ask("CONFIG SET notify-stream-max-len 1").text
