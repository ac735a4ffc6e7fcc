"""OK from CLIENT PAUSE means that the earlier writes of all members have ended."""

from contextlib import contextmanager

import pytest

from raftkv.commands.replies import OK
from raftkv.frontend.frontend import MUST_NOT_WAIT
from raftkv.settings import DEFAULTS
from tests.support.moving import SPREAD
from tests.support.replies import says

PAUSE = b"CLIENT PAUSE 60000 WRITE".split()

WRITES = {
    "command": ["RPUSH a 1"],
    "before a read": ["RPUSH a 1", "GET other"],
    "transaction": ["MULTI", "RPUSH a 1", "RPUSH b 1", "EXEC"],
    "transaction with a message": ["MULTI", "PUBLISH c m", "RPUSH a 1", "EXEC"],
    "script": ["EVAL return(redis.call('rpush',KEYS[1],1)) 1 a"],
    "first try": ["BLMOVE full a LEFT LEFT 0"],
}


@pytest.fixture(params=["one shard", pytest.param("two shards", marks=pytest.mark.long)])
def cluster(request, make_cluster):
    cluster = make_cluster(voters=3)
    if request.param == "two shards":
        cluster.add_group(2, [4])
        assert cluster.connect().ask(SPREAD) == OK
    assert cluster.connect().ask("RPUSH full 1") == 1
    return cluster.open_all()


@contextmanager
def slow_disks(cluster):
    """No write ends inside this block."""
    disks, unsynced = [cluster._driver_of(member)._disk for member in cluster.replicas], []
    for disk in disks:
        disk.submit = lambda *write, sync=disk.submit: unsynced.append((sync, write))
    yield
    for disk in disks:
        del disk.submit
    for sync, write in unsynced:
        sync(*write)


def begin_write(cluster, lines, at):
    writer = cluster.connect(at=at)
    writer.ask("GET a")  # its next commands may take the fast path
    return lambda: writer.send(*(line.encode().split() for line in lines)) or writer


@pytest.mark.slow
@pytest.mark.parametrize("leaves", [False, True], ids=["stays", "leaves"])
@pytest.mark.parametrize("at", [1, 2])
@pytest.mark.parametrize("kind", WRITES)
def test_the_reply_waits_for_the_writes_in_flight(cluster, kind, at, leaves):
    operator, write = cluster.connect(), begin_write(cluster, WRITES[kind], at)
    with slow_disks(cluster):
        writer = write()
        if leaves:
            writer.connection.close("reset by client")
        operator.send(PAUSE)
        cluster.advance(100)
        assert operator.is_silent
    assert operator.wait(500) == OK
    assert operator.ask("LLEN a") == 1


def test_a_write_that_follows_in_the_pipeline_is_paused(cluster):
    operator, write = cluster.connect(), begin_write(cluster, ["INCR n", "CLIENT TRACKING OFF", "INCR n"], 2)
    with slow_disks(cluster):
        write()
        operator.send(PAUSE)
    assert operator.wait(500) == OK
    cluster.advance(200)
    assert operator.pipeline("GET n", "CLIENT UNPAUSE") == [b"1", OK]


def test_blocked_clients_and_other_pauses_are_not_waited_for(cluster):
    for line in ("BLPOP q 0", "XREAD BLOCK 0 STREAMS s $", "WAIT 9 0"):
        cluster.connect(at=2).send(line.encode().split())
    operators, write = [cluster.connect(at=at) for at in (1, 2, 2)], begin_write(cluster, ["INCR n"], 3)
    with slow_disks(cluster):
        write()
        for operator in operators:
            operator.post(PAUSE)
        cluster.run()
    assert [operator.wait(100) for operator in operators] == [OK] * 3


@pytest.mark.slow
@pytest.mark.parametrize("at", [1, 2])
def test_writes_that_do_not_end_in_time_give_an_error_and_the_pause_holds(make_cluster, at):
    cluster = make_cluster(voters=3).open_all()
    operator, late, write = cluster.connect(), cluster.connect(), begin_write(cluster, ["INCR n"], at)
    with slow_disks(cluster):
        write()
        operator.send(PAUSE)
        error = operator.wait(DEFAULTS.raft.request_timeout_ms + 100)
        assert says(error, "ERR the pause has begun", f"writes at member {at} have not ended")
    late.send([b"INCR", b"n"])
    cluster.advance(3000, step_ms=50)
    assert late.is_silent
    operator.send(PAUSE)
    assert operator.wait(100) == OK


def test_a_transaction_pauses_only_if_no_write_is_in_flight(make_cluster):
    cluster = make_cluster()
    operator, writer = cluster.connect(), cluster.connect()
    operator.pipeline("MULTI", "CLIENT PAUSE 60000 WRITE")
    with slow_disks(cluster):
        writer.send([b"INCR", b"n"])
        assert operator.ask("EXEC") == [MUST_NOT_WAIT]
    assert [writer.wait(), writer.ask("INCR n")] == [1, 2]
    assert operator.pipeline("MULTI", "INCR n", "CLIENT PAUSE 60000 WRITE", "EXEC")[-1] == [3, OK]


def test_a_closed_writer_is_forgotten(make_cluster):
    cluster = make_cluster()
    for lines in (*WRITES.values(), ["FT.CREATE i SCHEMA n NUMERIC"]):
        write = begin_write(cluster, lines, 1)
        with slow_disks(cluster):
            write().connection.close("reset by client")
    cluster.advance(DEFAULTS.raft.request_timeout_ms + 1000, step_ms=500)
    assert not cluster.frontend.pause.writers
