"""A subscriber gets every message, in the order of each connection, or loses its own connection."""

from types import SimpleNamespace

import pytest

from raftkv.commands.replies import OK
from raftkv.frontend.parts.pubsub import ordering, publishing, send_queue
from raftkv.settings import DEFAULTS
from raftkv.wire.peer import Publications, PublicationsDelivered
from tests.support.redis_server import RespConnection, start_redis_server

pytestmark = pytest.mark.slow

TELL = "redis.call('PUBLISH','c',ARGV[1])"
EVENTS = "__keyspace@*"
SNAPSHOTS = {"snapshot_log_entries_max": "5", "storage_log_cache_bytes_max": "0"}


@pytest.fixture
def three(make_cluster):
    return make_cluster(voters=3).open_all()


def with_shards(cluster, shards):
    """Members 4 to 6 are the second shard, which has database 1."""
    cluster.does_jobs = True
    if shards == 2:
        cluster.add_group(2, [4, 5, 6])
        assert cluster.connect().ask("RAFT.GROUP MOVE 1 2") == OK
    return cluster.open_all()


@pytest.fixture(params=[1, 2], ids=["one shard", "two shards"])
def members(make_cluster, request):
    return with_shards(make_cluster(voters=3), request.param)


def subscribed(cluster, at, line="SUBSCRIBE c", resp3=False):
    client = cluster.connect(resp3, at=at)
    client.send(line.encode().split())
    for _ in line.split()[1:]:
        client.wait()
    return client


def publisher_at(cluster, at, db=0):
    """Return a client of a member that has noticed that it is linked to all others."""
    client = cluster.connect(at=at, db=db)
    client.ask("PUBLISH other x")
    return client


def received(client, position=-1):
    """Return this part of each message that arrives soon."""
    client._cluster.advance(300)
    assert not client.connection.closed
    found = []
    while not client.is_silent:
        found.append(client.receive()[position].decode())
    return found


def unlink(cluster, first, second):
    """Break the link between two front ends. The log still reaches both."""
    for member, peer in ((first, second), (second, first)):
        for user in cluster._links[member].users:
            user.on_link_down(peer)


def hold_back(cluster, is_held):
    """Hold back the messages for which `is_held(sender, receiver, message)`. Return what delivers them."""
    deliver, held = cluster.deliver, []

    def deliver_others(sender, sends):
        for each in sends:
            held.append((sender, each)) if is_held(sender, *each) else deliver(sender, [each])

    def release():
        cluster.deliver = deliver
        for sender, each in held:
            deliver(sender, [each])

    cluster.deliver = deliver_others
    return release


def log_to(member):
    return lambda _, receiver, message: receiver == member and type(message).__module__ == "raftkv.raft.messages"


def frames_to(member):
    return lambda _, receiver, message: receiver == member and isinstance(message, Publications)


def catch_up_from_snapshot(cluster, member, writer):
    """`member` is cut off, and `writer` is a client of its shard's leader."""
    leader, away = writer.connection.frontend.replica.node.log, cluster.replicas[member].node.log
    for _ in range(100):
        if leader.snapshot_index > away.last_index:
            break
        writer.ask("INCR traffic")
        cluster.advance(50)
    before = away.snapshot_index
    cluster.cut_off_only(set())
    cluster.advance(1000)
    assert away.snapshot_index > before


# ---- every message


def test_messages_are_sent_again_on_a_new_link(members):
    at = len(members.replicas)
    subscriber, publisher = subscribed(members, at), publisher_at(members, 1)
    members.cut_off = {at}
    publisher.ask("PUBLISH c 1")
    unlink(members, 1, at)
    members.advance(500)
    publisher.ask("PUBLISH c 2")
    members.cut_off_only(set())
    publisher.ask("PUBLISH c 3")
    assert received(subscriber) == ["1", "2", "3"]


def test_a_message_whose_confirmation_is_lost_arrives_once(three):
    subscriber, publisher = subscribed(three, 3), publisher_at(three, 1)
    hold_back(three, lambda _sender, _receiver, message: isinstance(message, PublicationsDelivered))
    publisher.ask("PUBLISH c 1")
    three.link(1, 3)
    assert received(subscriber) == ["1"]
    unlink(three, 1, 3)
    three.advance(send_queue.KEPT_MS + 500, step_ms=50)
    three.link(1, 3)
    assert received(subscriber) == []


def test_a_member_that_was_never_linked_gets_the_messages(make_cluster, monkeypatch):
    cluster = make_cluster(voters=3)
    cluster.open(3)
    subscriber = subscribed(cluster, 3)
    with monkeypatch.context() as patch:
        patch.setattr(cluster, "link", lambda *_: None)
        cluster.open(2)
    cluster.connect(at=2).ask("PUBLISH c 1")
    cluster.advance(300)
    cluster.link(2, 3)
    assert received(subscriber) == ["1"]


def test_a_newer_connection_gets_no_message_that_is_sent_again(three):
    """Its client may have got it at another member."""
    old, publisher = subscribed(three, 3), publisher_at(three, 1)
    unlink(three, 1, 3)
    publisher.ask("PUBLISH c 1")
    three.advance(500)
    new = subscribed(three, 3)
    publisher.ask("PUBLISH c 2")
    three.advance(500)
    three.link(1, 3)
    assert (received(old), received(new)) == (["1", "2"], ["2"])


def test_subscribers_are_disconnected_if_messages_could_not_be_kept(members):
    at = len(members.replicas)
    subscriber, elsewhere, publisher = subscribed(members, at), subscribed(members, 2), publisher_at(members, 1)
    sentinels = [subscribed(members, at, line) for line in ("SUBSCRIBE +switch-master", "PSUBSCRIBE [-+]sdown +slave")]
    both, other = subscribed(members, at, "SUBSCRIBE +switch-master c"), members.connect(at=at)
    blocked = subscribed(members, at, resp3=True)
    blocked.send(b"BLPOP q 0".split())
    unlink(members, 1, at)
    publisher.ask("PUBLISH c 1")
    members.advance(send_queue.KEPT_MS + 500, step_ms=50)
    newer = subscribed(members, at)
    publisher.ask("PUBLISH c 2")
    members.link(1, at)
    assert (received(elsewhere), received(newer)) == (["1", "2"], ["2"])
    assert [each.is_closed for each in (subscriber, both, blocked)] == [True] * 3
    assert [each.connection.closed for each in (*sentinels, other)] == [False] * 3


def test_a_long_break_without_messages_disconnects_nobody(three):
    subscriber, publisher = subscribed(three, 3), publisher_at(three, 1)
    publisher.ask("PUBLISH c 1")
    unlink(three, 1, 3)
    three.advance(send_queue.KEPT_MS + 500, step_ms=50)
    three.link(1, 3)
    publisher.ask("PUBLISH c 2")
    assert received(subscriber) == ["1", "2"]


def test_the_subscribers_of_a_stalled_member_get_nothing_after_the_gap(three, monkeypatch):
    monkeypatch.setattr(send_queue, "WINDOW_BYTES", 1)
    monkeypatch.setattr(send_queue, "WAITING_BYTES_MAX", 200)
    subscriber, publisher = subscribed(three, 3), publisher_at(three, 1)
    three.advance(300)
    release = hold_back(three, frames_to(3))
    for number in range(10):
        publisher.send([b"PUBLISH", b"c", b"%d" % number])
        publisher.wait()
    release()
    three.advance(1000)
    assert subscriber.receive()[-1] == b"0"
    assert subscriber.is_closed


def test_a_busy_subscriber_gets_its_replies_but_no_message_after_the_gap(three):
    subscriber = subscribed(three, 3, resp3=True)
    release = hold_back(three, log_to(3))
    subscriber.send(b"INCR n".split())
    three.frontend.publishing.broadcast.send_gap_to([3])
    three.connect().ask("PUBLISH c 1")
    three.advance(20)
    release()
    assert subscriber.wait() == 1
    three.advance(300)
    assert subscriber.is_closed


@pytest.mark.parametrize("shards", [1, 2])
@pytest.mark.parametrize(
    ("subscription", "write"), [("SUBSCRIBE c", f"EVAL {TELL} 0 1"), (f"PSUBSCRIBE {EVENTS}", "SET k 1")]
)
def test_a_catch_up_from_a_snapshot_disconnects_the_subscribers(make_cluster, shards, subscription, write):
    cluster = with_shards(make_cluster(voters=3, redis_notify_keyspace_events="K$", **SNAPSHOTS), shards)
    subscriber, sentinel = subscribed(cluster, 3, subscription), subscribed(cluster, 3, "SUBSCRIBE +switch-master")
    writer = publisher_at(cluster, 1)
    cluster.cut_off = {3}
    writer.ask(write)
    catch_up_from_snapshot(cluster, 3, writer)
    assert (subscriber.connection.closed, sentinel.connection.closed) == (True, False)
    subscriber = subscribed(cluster, 3)
    writer.pipeline("PUBLISH c 2", f"EVAL {TELL} 0 3", "PUBLISH c 4")
    assert received(subscriber) == ["2", "3", "4"]


def test_notifications_of_another_shard_are_sent_again(make_cluster):
    cluster = with_shards(make_cluster(voters=3, redis_notify_keyspace_events="E$"), 2)
    subscriber, writer = subscribed(cluster, 2, "SUBSCRIBE __keyevent@1__:set"), cluster.connect(at=4, db=1)
    unlink(cluster, 2, 4)
    cluster.replicas[4].on_link_down(2)
    assert writer.ask("SET a 1") == OK
    cluster.relink(2, 4)
    cluster.link(2, 4)
    assert writer.ask("SET b 1") == OK
    assert received(subscriber) == ["a", "b"]


@pytest.mark.parametrize("has_snapshot", [False, True])
def test_a_deposed_leader_tells_the_other_shards_of_its_last_entries(make_cluster, has_snapshot):
    """The next leader commits the entry."""
    flags = SNAPSHOTS if has_snapshot else {}
    cluster = with_shards(make_cluster(voters=3, redis_notify_keyspace_events="E$", **flags), 2)
    subscriber, writer = subscribed(cluster, 2, "SUBSCRIBE __keyevent@1__:set"), cluster.connect(at=4, db=1)
    deliver = cluster.deliver
    hold_back(cluster, log_to(4))
    writer.send(b"SET a 1".split())
    cluster.deliver, cluster.cut_off = deliver, {4}
    cluster.advance(4000)
    assert not cluster.replicas[4].leads
    [leader] = [each for each in (5, 6) if cluster.replicas[each].leads]
    if has_snapshot:
        catch_up_from_snapshot(cluster, 4, cluster.connect(at=leader, db=1))
        assert subscriber.is_closed
    else:
        cluster.cut_off_only(set())
        cluster.advance(1000)
        assert received(subscriber) == ["a"]


def test_entries_that_replace_stored_ones_publish_after_a_restart(three):
    three.cut_off = {1}
    for _ in range(5):
        three.replicas[1].node.propose(b"")
    three.replicas[1].needs_turn = True
    three.advance(4000)
    three.restart(1)
    three.open(1)
    subscriber = subscribed(three, 1)
    three.connect(at=2).ask(f"EVAL {TELL} 0 1")
    assert three.replicas[2].applied <= three.replicas[1].replica_context.stored_index
    three.cut_off_only(set())
    assert received(subscriber) == ["1"]


def test_notifications_begin_with_the_entry_after_the_setting(three):
    subscriber, writer = subscribed(three, 3, "SUBSCRIBE __keyevent@0__:set"), three.connect()
    release = hold_back(three, log_to(3))
    writer.send(b"CONFIG SET notify-keyspace-events E$".split())
    assert writer.wait() == OK
    writer.ask("SET a 1")
    three.advance(200)
    release()
    assert received(subscriber) == ["a"]


def test_a_channel_that_is_too_long_for_the_patterns_disconnects_their_subscribers(make_cluster):
    cluster = make_cluster(redis_notify_keyspace_events="K$")
    by_pattern, by_channel = subscribed(cluster, 1, "PSUBSCRIBE *[ab]x*"), subscribed(cluster, 1)
    cluster.connect().ask(f"SETRANGE {'k' * 100_000} 0 x")
    assert not by_pattern.connection.closed
    for number in range(10):
        subscribed(cluster, 1, f"PSUBSCRIBE *[ab]{number}*")
    cluster.connect().ask(f"SETRANGE {'k' * 100_000} 0 x")
    cluster.advance(300)
    assert (by_pattern.is_closed, by_channel.connection.closed) == (True, False)


def test_a_subscriber_stays_through_a_failover_and_the_restarts_of_the_others(members):
    subscriber, numbers = subscribed(members, 3), iter(range(100))
    for victim in members.replicas.keys() - {3}:
        publisher = publisher_at(members, victim)
        publisher.pipeline(*(line % next(numbers) for line in ("PUBLISH c %d", f"EVAL {TELL} 0 %d", "PUBLISH c %d")))
        members.kill(victim)
        members.advance(3000, step_ms=50)
        members.revive(victim)
        members.open(victim)
    assert received(subscriber) == [str(number) for number in range(next(numbers))]


def test_a_member_that_stops_waits_until_its_messages_are_confirmed(three):
    release = hold_back(three, frames_to(3))
    three.connect().ask("PUBLISH c 1")
    three.advance(500)
    assert three.frontend.has_work_in_flight
    release()
    three.advance(500)
    assert not three.frontend.has_work_in_flight


# ---- in order


@pytest.mark.parametrize("at", [1, 2])
def test_publish_does_not_overtake_a_script(members, at):
    subscribers, publisher = [subscribed(members, each) for each in members.replicas], publisher_at(members, at)
    release = hold_back(members, log_to(3))
    publisher.pipeline(f"EVAL {TELL} 0 1", "PUBLISH c 2")
    members.advance(100)
    release()
    assert [received(each) for each in subscribers] == [["1", "2"]] * len(subscribers)


@pytest.mark.parametrize("at", [1, 2])
def test_a_script_does_not_overtake_publish(members, at):
    subscriber, publisher = subscribed(members, 3), publisher_at(members, at)
    release = hold_back(members, frames_to(3))
    publisher.pipeline("PUBLISH c 1", f"EVAL {TELL} 0 2")
    members.advance(300)
    release()
    assert received(subscriber) == ["1", "2"]


def test_publish_does_not_overtake_a_script_whose_reply_the_leader_has_sent(three):
    subscribers, publisher = [subscribed(three, at) for at in (2, 3)], publisher_at(three, 2)
    three.replicas[2]._router._has_effects = True
    release = hold_back(three, log_to(2))
    publisher.pipeline(f"EVAL {TELL} 0 1", "PUBLISH c 2")
    release()
    assert [received(each) for each in subscribers] == [["1", "2"]] * 2


def test_publish_does_not_overtake_a_notification(make_cluster):
    cluster = make_cluster(voters=3, redis_notify_keyspace_events="K$").open_all()
    subscriber, plain = subscribed(cluster, 3, f"PSUBSCRIBE c {EVENTS}"), subscribed(cluster, 2)
    release = hold_back(cluster, log_to(3))
    cluster.connect().pipeline("SET k 1", "PUBLISH c 2")
    assert plain.receive()[-1] == b"2"
    release()
    assert received(subscriber) == ["set", "2"]


def test_publish_does_not_overtake_a_notification_whose_reply_the_leader_has_sent(make_cluster):
    """The leader has no subscriber, so it makes no notification."""
    cluster = make_cluster(voters=3, redis_notify_keyspace_events="K$").open_all()
    subscriber, publisher = subscribed(cluster, 2, f"PSUBSCRIBE c {EVENTS}"), publisher_at(cluster, 2)
    cluster.replicas[2]._router._has_effects = True
    release = hold_back(cluster, log_to(2))
    assert publisher.pipeline("SET k 1", "PUBLISH c 2") == [OK, 1]
    release()
    assert received(subscriber) == ["set", "2"]


def test_publish_precedes_a_later_script_of_its_transaction_for_a_user_without_eval(members):
    admin = members.connect()
    sha = admin.ask(f"SCRIPT LOAD {TELL}").decode()
    assert admin.ask("ACL SETUSER bob on nopass ~* &* +@all -eval") == OK
    subscriber, publisher = subscribed(members, 1), publisher_at(members, 1)
    assert publisher.ask("AUTH bob any") == OK
    assert publisher.pipeline("MULTI", "PUBLISH c 1", f"EVALSHA {sha} 0 2", "EXEC")[-1] == [1, None]
    assert received(subscriber) == ["1", "2"]


@pytest.mark.parametrize("late", [log_to, frames_to])
@pytest.mark.parametrize("limit", ["time", "memory"])
def test_messages_are_not_held_without_limit(three, monkeypatch, late, limit):
    """New subscribers get nothing of what arrives afterwards, because they would get it out of order."""
    monkeypatch.setattr(*((ordering, "HELD_MS_MAX", 200) if limit == "time" else (publishing, "LOST_FROM", 0)))
    at = 3 if (late, limit) == (log_to, "memory") else 1
    subscriber, publisher = subscribed(three, 3), publisher_at(three, at)
    three.replicas[3]._router._has_effects = True
    release = hold_back(three, late(3))
    first, second = (f"EVAL {TELL} 0", "PUBLISH c")[:: 1 if late is log_to else -1]
    publisher.pipeline(f"{first} 1", f"{second} 2")
    three.advance(400)
    assert subscriber.is_closed
    subscriber = subscribed(three, 3)
    release()
    three.advance(100)
    publisher.ask("PUBLISH c 3")
    assert received(subscriber) == ["3"]


def test_entries_name_no_messages_once_these_are_confirmed(three):
    client = three.connect(at=2)

    def size_of_entry():
        client.ask("SET a 1")
        log = three.replicas[1].node.log
        return len(log.slice(log.last_index, log.last_index, 1, 1000)[0].data)

    plain = size_of_entry()
    release = hold_back(three, frames_to(3))
    client.ask("PUBLISH c 1")
    assert size_of_entry() > plain
    release()
    three.advance(1000)
    assert size_of_entry() == plain


# ---- beside Redis

SESSIONS = {
    "scripts": [line % number for number in range(5) for line in (f"EVAL {TELL} 0 a%d", "PUBLISH c b%d")],
    "notifications": ["SET k 1", "PUBLISH c 1", "SET k 2", "PUBLISH c 2"],
    "misses": ["GET absent", "PUBLISH c 1", "MGET gone lost", "PUBLISH c 2"],
    "a transaction": [
        "MULTI",
        "PUBLISH c 1",
        f"EVAL {TELL} 0 2",
        "PUBLISH c 3",
        f"EVAL {TELL} 0 4",
        "PUBLISH c 5",
        "EXEC",
    ],
    "a long key": [f"SET {'k' * 2000} 1"],
}


@pytest.fixture(scope="module")
def redis_port():
    with start_redis_server("--notify-keyspace-events", "K$m") as port:
        yield port


@pytest.mark.redis
@pytest.mark.parametrize("session", SESSIONS)
@pytest.mark.parametrize("shards", [1, pytest.param(2, marks=pytest.mark.long)])
def test_every_member_delivers_what_redis_delivers(make_cluster, redis_port, shards, session):
    lines, subscription = [*SESSIONS[session], "PUBLISH c end"], f"PSUBSCRIBE c {EVENTS}"
    with RespConnection(redis_port) as listener, RespConnection(redis_port) as theirs:
        listener.call(*subscription.encode().split())
        listener.receive()
        replies = theirs.pipeline([line.encode().split() for line in lines])
        expected = [listener.receive()]
        while expected[-1][-1] != b"end":
            expected.append(listener.receive())
    cluster = with_shards(make_cluster(voters=3, redis_notify_keyspace_events="K$m"), shards)
    for at in cluster.replicas:
        subscriber = subscribed(cluster, at, subscription)
        assert cluster.connect(at=2).pipeline(*lines) == replies
        found = [subscriber.wait() for _ in expected]
        # The notifications of another shard do not come from the client's member.
        is_ordered = at <= 3 or session in ("scripts", "misses", "a transaction")
        assert found == expected if is_ordered else sorted(found) == sorted(expected)
        assert received(subscriber) == []
        subscriber.connection.close("test is over")
        cluster.run()


def test_giving_up_on_a_restarted_member_does_not_end_its_new_stream():
    delivered = []
    member = SimpleNamespace(settings=DEFAULTS, now_ms=lambda: 0)
    order = ordering.Ordering(member, delivered.append, ordering.do_nothing)
    order.add(ordering.MessageRange((), position=(5, 100, 1)))
    order.add(ordering.MessageRange((), position=(ordering.LOG, 0, 1), after=[(5, 200, 1)]))
    order.drop_held()
    assert order.has_reached((5, 200, 1))
    assert not order.has_reached((5, 200, 2))
    order.add(ordering.MessageRange((), position=(5, 200, 2)))
    assert order.has_reached((5, 100, 2))
