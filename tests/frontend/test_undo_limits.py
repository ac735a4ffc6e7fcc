"""Retries of an undone command cannot stop its shard."""

import pytest

from raftkv.commands.replies import OK
from raftkv.replica.undo_limits import COOLDOWN_FACTOR, UNDOS_MAX
from tests.support.replies import says
from tests.support.undos import OVERFLOW, is_undone, stopped, take_snapshots

UNDO_MS = 100
COOLDOWN_MS = COOLDOWN_FACTOR * UNDO_MS
SCRIPT = f"redis.call('INCR', KEYS[1]) if ARGV[1] == 'bad' then {OVERFLOW} end return 'done'".encode()
PLACES = pytest.mark.parametrize(("at", "db"), [(1, 0), (2, 0), (4, 0), (2, 1)])
OTHER = [b"EVAL", b"return redis.call('SET', KEYS[1], 1)", b"1", b"other"]


def call(key: str, argument: str = "bad") -> list[bytes]:
    return [b"EVAL", SCRIPT, b"1", key.encode(), argument.encode()]


def with_new_text(key: str, argument: str = "bad") -> list[bytes]:
    return [b"EVAL", SCRIPT + f" -- {key}".encode(), *call(key, argument)[2:]]


def execute(client, *commands):
    client.send([b"MULTI"], *commands, [b"EXEC"])
    return [client.wait() for _ in range(len(commands) + 2)][-1]


def slow_down_undos(cluster, replica) -> None:
    rewind, spent_ns = replica.state.rewind, [0]

    def slow_rewind(undone):
        spent_ns[0] += UNDO_MS * 1_000_000
        cluster.now_ms += UNDO_MS if replica.leads else 0
        rewind(undone)

    replica.meter._clock_ns, replica.state.rewind = lambda: spent_ns[0], slow_rewind
    replica.state.time.read_clock = lambda: cluster.now_ms


@pytest.fixture
def cluster(make_cluster):
    """Database 1 is in a second shard."""
    cluster = make_cluster(voters=3)
    cluster.add_group(2, [4])
    assert cluster.connect().ask("RAFT.GROUP MOVE 1 2") == OK
    for replica in cluster.replicas.values():
        slow_down_undos(cluster, replica)
    return cluster


def undos(cluster) -> int:
    return sum(cluster.replicas[leader].meter.partial_writes for leader in (1, 4))


def test_the_same_call_is_refused_for_a_while_at_any_member(cluster):
    assert is_undone(cluster.connect().call(*call("k")))
    sha = cluster.connect().call(b"SCRIPT", b"LOAD", SCRIPT)
    for at in cluster.replicas:
        assert says(cluster.connect(at=at).call(*call("k")), "with the same keys; it was not executed")
    assert says(cluster.connect().call(b"EVALSHA", sha, *call("k")[2:]), "with the same keys")
    assert undos(cluster) == 1
    cluster.advance(COOLDOWN_MS + 600)
    assert not any(replica.admission.undo_limits.is_active for replica in cluster.replicas.values())
    assert cluster.connect().call(*call("k", "good")) == b"done"


def test_other_keys_databases_and_commands_go_on(cluster):
    client = cluster.connect()
    client.send(call("k"), call("other", "good"), call("k"), [b"INCR", b"k"])
    first, second, third, fourth = (client.wait() for _ in range(4))
    assert is_undone(first)
    assert says(third, "with the same keys")
    assert (second, fourth) == (b"done", 1)
    assert cluster.connect(db=2).call(*call("k", "good")) == b"done"


def test_a_transaction_is_refused_whole(cluster):
    client = cluster.connect()
    assert is_undone(execute(client, [b"INCR", b"n"], call("k")))
    refusal = execute(client, [b"INCR", b"n"], call("k"))
    assert refusal.text.startswith("EXECABORT")
    assert says(refusal, "with the same keys")
    assert execute(client, [b"INCR", b"n"]) == [1]


def test_a_new_leader_refuses_it_too(cluster):
    assert is_undone(cluster.connect().call(*call("k")))
    assert cluster.connect().ask("RAFT.TRANSFER_LEADER 2") == OK
    assert says(cluster.connect(at=4).call(*call("k")), "with the same keys")


@PLACES
@pytest.mark.parametrize("is_pipeline", [False, True])
def test_a_script_with_other_keys_and_connections_each_time_is_limited(cluster, at, db, is_pipeline):
    client, calls = cluster.connect(at=at, db=db), [call(f"k{number}") for number in range(UNDOS_MAX + 3)]
    if is_pipeline:
        client.send(*calls)
    replies = [client.wait() if is_pipeline else cluster.connect(at=at, db=db).call(*each) for each in calls]
    assert all(map(is_undone, replies[:UNDOS_MAX]))
    assert undos(cluster) == UNDOS_MAX
    assert all(says(reply, "Too many calls of this script") for reply in replies[UNDOS_MAX:])
    assert client.ask("SET a 1") == OK
    assert client.call(*OTHER) == OK
    assert cluster.connect(at=at, db=1 - db).call(*call("other shard", "good")) == b"done"
    cluster.advance(COOLDOWN_MS, 50)
    assert client.call(*call("free", "good")) == b"done"


@PLACES
@pytest.mark.parametrize("how", ["EVAL", "EVALSHA", "MULTI"])
def test_scripts_with_a_new_text_each_time_are_limited(cluster, at, db, how):
    def send(argv):
        own = cluster.connect(at=at, db=db)
        if how == "EVALSHA":
            argv = [b"EVALSHA", own.call(b"SCRIPT", b"LOAD", argv[1]), *argv[2:]]
        return execute(own, argv) if how == "MULTI" else own.call(*argv)

    client = cluster.connect(at=at, db=db)
    assert client.call(*OTHER) == OK
    replies = [send(with_new_text(f"k{number}")) for number in range(UNDOS_MAX + 3)]
    assert undos(cluster) == UNDOS_MAX
    assert all(says(reply, "Too many new scripts") for reply in replies[UNDOS_MAX:])
    assert client.call(*OTHER) == OK
    assert execute(client, [b"INCR", b"n"], OTHER) == [1, OK]
    cluster.advance(COOLDOWN_MS, 50)
    assert client.call(*with_new_text("free", "good")) == b"done"


def test_a_script_that_has_finished_before_a_restart_is_not_new(cluster):
    cluster.does_jobs = True
    assert cluster.connect().call(*OTHER) == OK
    take_snapshots(cluster)
    cluster.restart(2)
    slow_down_undos(cluster, cluster.replicas[2])
    cluster.advance(500)
    assert cluster.connect().ask("RAFT.TRANSFER_LEADER 2") == OK
    client = cluster.connect(at=2)
    replies = [client.call(*with_new_text(f"k{number}")) for number in range(UNDOS_MAX + 1)]
    assert says(replies[-1], "Too many new scripts")
    assert client.call(*OTHER) == OK


def test_a_script_that_was_only_loaded_stays_new_after_a_rewind(cluster):
    cluster.does_jobs, client = True, cluster.connect()
    shas = [client.call(b"SCRIPT", b"LOAD", with_new_text(f"k{number}")[1]) for number in range(UNDOS_MAX + 3)]
    take_snapshots(cluster)
    for sha in shas:
        assert says(client.call(b"EVALSHA", sha, *call("k")[2:]))
    assert undos(cluster) == UNDOS_MAX


def test_transactions_of_any_length_count_as_one_script(cluster):
    for length in range(1, UNDOS_MAX + 3):
        assert says(execute(cluster.connect(), *[[b"INCR", b"n"]] * length, call("k")))
    assert undos(cluster) == UNDOS_MAX


def test_calls_in_flight_get_their_cooldowns_one_after_another(cluster):
    limits, began_ms = cluster.replicas[1].admission.undo_limits, cluster.now_ms
    for number in range(3 * UNDOS_MAX):
        limits.begin_cooldown([call(f"k{number}")], {}, UNDO_MS)
    wait_ms = began_ms + (2 * UNDOS_MAX + 1) * COOLDOWN_MS - cluster.now_ms
    assert says(cluster.connect().call(*call("free")), f"Try again in {wait_ms} ms")


def test_raising_the_limit_ends_the_refusal(cluster):
    client = cluster.connect()
    script = stopped()
    script[1] = b"redis.call('INCR', KEYS[1]) for _ = 1, 20000 do end return 'done'"
    assert client.ask("CONFIG SET script-steps-max 10000") == OK
    assert is_undone(client.call(*script))
    assert client.ask("CONFIG SET script-steps-max 1000000") == OK
    assert client.call(*script) == b"done"


def test_a_session_repeats_its_first_reply(cluster):
    def once(number: int, argument: str):
        return client.call(b"RAFT.ONCE", b"%d" % session, b"%d" % number, *call("k", argument))

    client = cluster.connect()
    session = client.ask("RAFT.SESSION OPEN")
    assert once(1, "good") == b"done"
    assert is_undone(once(2, "bad"))
    assert once(1, "good") == b"done"
    assert is_undone(once(2, "bad"))
    assert says(once(3, "bad"), "with the same keys")
    assert (client.ask("GET k"), undos(cluster)) == (b"1", 1)


def test_a_system_command_in_the_same_entry_does_not_take_the_cooldown(make_cluster):
    cluster = make_cluster()
    slow_down_undos(cluster, cluster.replicas[1])
    client = cluster.connect()
    session = b"%d" % client.ask("RAFT.SESSION OPEN")
    assert client.call(*call("k", "good")) == b"done"  # a new script gets an entry of its own
    client.send(call("k"), [b"RAFT.SESSION", b"KEEPALIVE", session])
    assert is_undone(client.receive())
    assert client.receive() == OK
    assert says(client.call(*call("k")), "with the same keys")
