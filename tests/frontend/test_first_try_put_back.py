"""A worker leaves while its blocking pop is in flight as an ordinary write, so it was never blocked."""

import socket
from unittest import mock

import pytest

from raftkv.commands.replies import OK, Push
from raftkv.frontend.parts.blocking import put_backs
from raftkv.frontend.parts.blocking.first_tries import PROBE_BYTES, PROBE_INTERVAL_MS
from raftkv.redis import put_back
from raftkv.redis.engine.versions import ALL_POPS_SINCE
from raftkv.wire.limits import command_bytes
from tests.frontend.test_fast_path import idle
from tests.frontend.test_stopping import acting, pause, stop, words
from tests.support.catching_up import SMALL_LOG, catch_up_from_a_snapshot
from tests.support.leftovers import leftovers
from tests.support.moving import SPREAD
from tests.support.two_groups import groups as groups

PROBE_MS = PROBE_BYTES * PROBE_INTERVAL_MS
LIST = "RPUSH q a b c", "LRANGE q 0 -1"
SORTED_SET = "ZADD q 0.1 a 2 b inf c", "ZRANGE q 0 -1 WITHSCORES"


def submit(cluster, worker, *lines):
    """Let the member read the commands, but commit nothing."""
    worker.post(*words(*lines))
    while not worker.connection.busy:
        cluster.event_loop._pass(0.0)


def half_close_after(cluster, worker, *lines):
    submit(cluster, worker, *lines)
    worker._socket.shutdown(socket.SHUT_WR)
    cluster.run()


@pytest.mark.parametrize("at", [pytest.param(1, marks=pytest.mark.long), 2], ids=["leader", "follower"])
@pytest.mark.parametrize("is_batched", [False, True])
@pytest.mark.parametrize("resp3", [False, True])
def test_the_job_returns(make_cluster, at, is_batched, resp3):
    cluster = make_cluster(voters=3, at=at)
    client = cluster.connect()
    for pop, (push, look) in {
        "BLPOP q 0": LIST,
        "brpop none q 0": LIST,
        "BLMPOP 0 1 q RIGHT COUNT 5": LIST,
        "BZPOPMIN q 0": SORTED_SET,
        "BZMPOP 0 1 q MAX COUNT 2": SORTED_SET,
    }.items():
        *_, jobs = client.pipeline("DEL q", push, look)
        cluster.advance(100)
        [worker] = idle(cluster, 1, resp3) if is_batched else [cluster.connect(resp3)]
        submit(cluster, worker, pop)
        worker.close()
        cluster.run()
        assert client.ask(look) == jobs, pop


@pytest.mark.parametrize("at", [1, 5])
@pytest.mark.parametrize("pop", ["BLPOP {a} 0", "BLPOP {b} {a} 0", "BLMPOP 0 2 {b} {a} LEFT COUNT 2"])
def test_the_job_returns_across_shards(groups, at, pop):
    worker, client = groups.connect(at=at), groups.connect()
    client.ask("RPUSH {a} x y")
    groups.advance(100)
    submit(groups, worker, pop)
    worker.close()
    groups.advance(200)
    assert client.ask("LRANGE {a} 0 -1") == [b"x", b"y"]


@pytest.mark.parametrize("reset_ms", [0, PROBE_MS - PROBE_INTERVAL_MS])
def test_the_job_returns_if_the_probe_resets_the_connection(make_cluster, reset_ms):
    """With TCP, a closed connection looks half-closed until the member sends something."""
    cluster = make_cluster()
    worker, client = cluster.connect(db=3), cluster.connect(db=3)
    client.ask("RPUSH q a")
    half_close_after(cluster, worker, "BLPOP q 0")
    cluster.advance(reset_ms)
    worker.close()
    cluster.run()
    assert client.ask("LRANGE q 0 -1") == [b"a"]


@pytest.mark.parametrize("resp3", [False, True])
def test_a_half_closed_client_gets_all_jobs_after_one_probe(make_cluster, resp3):
    cluster = make_cluster()
    worker, client = idle(cluster, 2, resp3)
    client.ask("RPUSH q a b c d")
    half_close_after(cluster, worker, *["BLPOP q 0"] * 3)
    cluster.advance(PROBE_MS + PROBE_INTERVAL_MS)
    assert worker.connection.closed
    assert [worker.receive()[1] for _ in range(3)] == [b"a", b"b", b"c"]
    assert client.ask("LRANGE q 0 -1") == [b"d"]
    assert leftovers(cluster).keys() == {"connected_clients"}


def test_a_message_does_not_interrupt_the_probe(make_cluster):
    cluster = make_cluster()
    worker, client = cluster.connect(resp3=True), cluster.connect()
    worker.ask("SUBSCRIBE news")
    client.ask("RPUSH q a")
    half_close_after(cluster, worker, "BLPOP q 0")
    client.ask("PUBLISH news text")
    cluster.advance(2 * PROBE_MS)
    assert [worker.receive(), worker.receive()] == [[b"q", b"a"], Push([b"message", b"news", b"text"])]


@pytest.mark.parametrize("lines", [["BLMOVE q r LEFT LEFT 0"], ["LPOP q"], ["CLIENT REPLY OFF", "BLPOP q 0"]])
def test_other_commands_take_effect(make_cluster, lines):
    cluster = make_cluster()
    worker, client = cluster.connect(), cluster.connect()
    client.ask("RPUSH q a")
    submit(cluster, worker, *lines)
    worker.close()
    cluster.run()
    assert client.ask("LLEN q") == 0


def leave_with_a_small_limit(cluster, monkeypatch, pop):
    """Return the sizes of the commands that put the jobs back."""
    monkeypatch.setattr(put_backs, "command_bytes_max", lambda _: 200)
    worker, part = cluster.connect(), cluster.frontend.waiting.put_backs
    with mock.patch.object(part, "_write", wraps=part._write) as write:
        submit(cluster, worker, pop)
        worker.close()
        cluster.run()
    assert not cluster.frontend.unsettled_pops
    return [command_bytes(call.args[0]) for call in write.call_args_list]


@pytest.mark.parametrize(
    ("push", "pop", "look"),
    [
        ("RPUSH q {0}", "BLMPOP 0 1 q LEFT COUNT 25", LIST[1]),
        ("RPUSH q {0}", "BLMPOP 0 1 q RIGHT COUNT 25", LIST[1]),
        ("ZADD q {0} {0}", "BZMPOP 0 1 q MIN COUNT 25", SORTED_SET[1]),
    ],
)
def test_many_jobs_return_in_commands_that_fit_into_a_frame(make_cluster, monkeypatch, push, pop, look):
    cluster = make_cluster()
    client = cluster.connect()
    *_, jobs = client.pipeline(*map(push.format, range(30)), look)
    assert max(leave_with_a_small_limit(cluster, monkeypatch, pop)) <= 200
    assert client.ask(look) == jobs


def test_a_job_that_fits_into_no_frame_is_reported_and_the_others_return(make_cluster, monkeypatch):
    cluster, warnings = make_cluster(), []
    cluster.frontend.log.warning = lambda event, **_: warnings.append(event)
    client = cluster.connect()
    client.ask(f"RPUSH q a {'x' * 200} b")
    assert max(leave_with_a_small_limit(cluster, monkeypatch, "BLMPOP 0 1 q LEFT COUNT 3")) <= 200
    assert (client.ask("LRANGE q 0 -1"), warnings) == ([b"a", b"b"], ["element_lost"])


def put_back_after(cluster, lines, pop="BLPOP q 0", at=None):
    """Execute `lines` between the pop and its put-back. Return their client."""
    worker, client = cluster.connect(at=at), cluster.connect()
    cluster.advance(100)
    half_close_after(cluster, worker, pop)
    cluster.advance(20)
    assert worker.connection in worker.connection.frontend.first_tries._probes
    for line in filter(None, lines.split("; ")):
        client.ask(line)
    worker.close()
    cluster.advance(100)
    assert not worker.connection.frontend.unsettled_pops
    return client


PURGES = [
    ("RPUSH q a", "", "a"),
    ("RPUSH q a", "DEL q", ""),
    ("RPUSH q a b", "FLUSHDB", ""),
    ("RPUSH q a b", "LPOP q", "a"),
    ("RPUSH q a b", "BLPOP q 0", "a"),
    ("RPUSH q a b", "PEXPIRE q 0", ""),
    ("RPUSH q a b", "DEL q; RPUSH q c d; BLPOP q 0", "d"),
    ("RPUSH q x; BLPOP q 0; DEL q; RPUSH q a b", "", "a b"),
    ("RPUSH q a; BLPOP q 0; DEL q; RPUSH q a b", "BLPOP q 0", "a"),
    ("RPUSH q x; BLPOP q 0; DEL q; RPUSH q a b", "DEL q; RPUSH q c d; BLPOP q 0", "d"),
]


@pytest.mark.parametrize(("before", "lines", "left"), PURGES)
def test_the_job_returns_unless_its_queue_was_purged(make_cluster, before, lines, left):
    cluster = make_cluster()
    for line in before.split("; "):
        cluster.connect().ask(line)
    assert put_back_after(cluster, lines).ask("LRANGE q 0 -1") == left.encode().split()


@pytest.mark.parametrize("was_purged", [False, True])
@pytest.mark.parametrize(
    ("push", "pop", "look"),
    [
        ("RPUSH q a", "BRPOP q 0", LIST[1]),
        (LIST[0], "BLMPOP 0 1 q RIGHT COUNT 5", LIST[1]),
        ("ZADD q 1 a", "BZPOPMIN q 0", SORTED_SET[1]),
        (SORTED_SET[0], "BZMPOP 0 1 q MAX COUNT 3", SORTED_SET[1]),
    ],
)
def test_a_queue_returns_with_its_ttl_or_stays_deleted(make_cluster, push, pop, look, was_purged):
    cluster = make_cluster()
    client = cluster.connect()
    for line in (push, pop, "DEL q") if was_purged else ():
        client.ask(line)
    *_, jobs = client.pipeline(push, "EXPIRE q 100", look)
    assert put_back_after(cluster, "", pop).pipeline(look, "TTL q") == [jobs, 100]
    assert put_back_after(cluster, "DEL q", pop).ask("EXISTS q") == 0


@pytest.mark.parametrize("pop", ["BRPOP q 0", "BLMPOP 0 1 q RIGHT COUNT 2", "BZPOPMAX q 0", "BZMPOP 0 1 q MIN COUNT 2"])
@pytest.mark.parametrize("jobs_max", [1, 1000])
def test_jobs_from_either_end_return_after_an_earlier_purge(make_cluster, monkeypatch, pop, jobs_max):
    monkeypatch.setattr(put_back, "JOBS_MAX", jobs_max)
    cluster, (push, look) = make_cluster(), SORTED_SET if "BZ" in pop else LIST
    client = cluster.connect()
    *_, jobs = [client.ask(line) for line in (push, pop, "DEL q", push, look)]
    assert put_back_after(cluster, "", pop).ask(look) == jobs


@pytest.mark.long
@pytest.mark.parametrize("at", [1, 2, 5])
@pytest.mark.parametrize("pop", ["BLPOP q 0", "BLPOP b q 0"], ids=["one shard", "both"])
def test_ttls_and_purges_with_two_shards(groups, at, pop):
    client = groups.connect()
    assert client.ask(SPREAD) == OK
    client.pipeline("RPUSH q a", "EXPIRE q 100")
    assert 90 < put_back_after(groups, "", pop, at).ask("TTL q") <= 100
    assert put_back_after(groups, "DEL q", pop, at).ask("EXISTS q") == 0
    client.ask("RPUSH q new")
    assert put_back_after(groups, "", pop, at).pipeline("LRANGE q 0 -1", "TTL q") == [[b"new"], -1]


@pytest.mark.slow
def test_a_member_that_catches_up_from_a_snapshot_knows_the_purge(make_cluster, monkeypatch):
    monkeypatch.setattr("raftkv.frontend.parts.blocking.first_tries.PROBE_INTERVAL_MS", 60_000)
    cluster = make_cluster(voters=3, **SMALL_LOG)
    worker, client = cluster.connect(), cluster.connect()
    cluster.kill(3)
    client.ask("RPUSH q a")
    half_close_after(cluster, worker, "BLPOP q 0")
    client.ask("DEL q")
    catch_up_from_a_snapshot(cluster, 3)
    worker.close()
    cluster.advance(100)
    assert [cluster.keys_at(member, 0) for member in (1, 2, 3)] == [[b"n"]] * 3
    assert len({replica.machine.state_hash() for replica in cluster.replicas.values()}) == 1


def test_entries_of_older_versions_record_nothing(make_cluster, any_machine_version):
    cluster = make_cluster(voters=3, version=ALL_POPS_SINCE - 1)
    cluster.connect().pipeline("RPUSH q a", "EXPIRE q 100")
    assert put_back_after(cluster, "DEL q").pipeline("LRANGE q 0 -1", "TTL q") == [[b"a"], -1]
    assert not cluster.replicas[1].machine.keyspace.deliveries.records()


def test_a_busy_queue_has_one_record(make_cluster):
    cluster = make_cluster()
    client = cluster.connect()
    client.pipeline("RPUSH q a b c", *["BLPOP q 0"] * 3)
    assert len(cluster.replicas[1].machine.keyspace.deliveries.records()) == 1
    client.ask("DEL q")
    assert [each.key for each in cluster.replicas[1].machine.keyspace.deliveries.records()] == [b""]


def test_a_stop_waits_for_the_put_back(make_cluster):
    cluster = make_cluster(voters=3)
    worker, client = cluster.connect(at=2), cluster.connect()
    client.ask("RPUSH q a")
    cluster.advance(100)
    submit(cluster, worker, "BLPOP q 0")
    cluster.turn(2, quiet=True)
    cluster.cut_off_only({2})
    worker.close()
    cluster.advance(50)
    assert client.ask("LLEN q") == 0

    def heal():
        yield from pause(cluster, 100)
        cluster.cut_off_only(set())

    assert stop(cluster, 2, acting(cluster, heal())).replies_given_up == 0
    assert client.ask("LRANGE q 0 -1") == [b"a"]
