"""`redis.log` writes to the log of the one member that answers the script."""

import logging
import re

import pytest

from raftkv.commands.replies import OK
from raftkv.runtime.reporting import logs
from raftkv.runtime.reporting.script_log import LINES_PER_S_MAX
from tests.support.moving import SPREAD
from tests.support.redis_server import redis_log_after

LIBRARY = b"""#!lua name=l
redis.log(redis.LOG_WARNING, 'loading')
redis.register_function('f', function() redis.log(redis.LOG_WARNING, 'called') return 1 end)"""


@pytest.fixture
def logged(caplog):
    """Returns the records of `redis.log` since the last call."""
    caplog.set_level(logging.INFO, logs.LIBRARY_LOGGER)

    def take():
        records = [each for each in caplog.records if getattr(each.msg, "name", "") == "script_log"]
        caplog.clear()
        return records

    return take


def texts(records):
    return [each.msg.fields["text"] for each in records]


def run(client, script, *arguments, name=b"EVAL"):
    return client.call(name, script.encode(), b"0", *arguments)


@pytest.mark.parametrize(
    "at", [1, 2, pytest.param(4, marks=pytest.mark.slow)], ids=["leader", "follower", "other shard"]
)
def test_each_message_is_logged_once_in_the_cluster(make_cluster, logged, at):
    cluster = make_cluster(voters=3)
    if at == 4:
        cluster.add_group(2, [4])
    client, log = cluster.open_all().connect(at=at), "redis.log(redis.LOG_WARNING, ARGV[1]) "
    for _ in range(2):  # a known script is first tried as a read
        assert run(client, f"{log} return redis.call('SET', 'a', 1)", b"write") == OK
        assert run(client, f"{log} return 1", b"read") == 1
    assert run(client, f"{log} return 1", b"read only", name=b"EVAL_RO") == 1
    assert "failed" in run(client, f"{log} error('failed')", b"error").text
    assert client.pipeline("MULTI", "EVAL redis.log(3,'queued') 0", "SET a 2", "EXEC")[-1] == [None, OK]
    assert [client.call(b"FUNCTION", b"LOAD", LIBRARY), client.ask("FCALL f 0")] == [b"l", 1]
    cluster.advance(300)
    assert texts(logged()) == ["write", "read", "write", "read", "read only", "error", "queued", "called"]


@pytest.mark.slow
def test_cross_shard_scripts_are_logged_once(make_cluster, logged):
    cluster = make_cluster(voters=3)
    cluster.add_group(2, [4])
    client, script = cluster.open_all().connect(at=2), "redis.log(3,ARGV[1]);return(redis.call('INCR',KEYS[1]))"
    assert client.ask(SPREAD) == OK
    assert client.ask(f"EVAL {script} 2 a b copies") == 1
    assert client.pipeline("MULTI", f"EVAL {script} 1 a first", f"EVAL {script} 1 b second", "EXEC")[-1] == [2, 1]
    cluster.advance(300)
    assert sorted(texts(logged())) == ["copies", "first", "second"]


def test_an_undo_repeats_no_message(make_cluster, logged):
    client = make_cluster(voters=3).open_all().connect()
    assert client.ask("CONFIG SET script-steps-max 10000") == OK
    write = b"redis.log(3, ARGV[1]) redis.call('INCR', 'a') while not ARGV[1]:find('e') do end"
    assert client.call(b"EVAL", write, b"0", b"earlier") is None
    client.send([b"EVAL", write, b"0", b"same entry"], [b"EVAL", write, b"0", b"stuck"])
    assert (client.wait(), "the script was ended" in client.wait().text) == (None, True)
    assert texts(logged()) == ["earlier", "same entry"]


def test_a_replay_logs_nothing(make_cluster, logged):
    cluster = make_cluster(voters=3)
    assert run(cluster.connect(), "redis.log(3, 'once') return redis.call('INCR', 'a')") == 1
    assert texts(logged()) == ["once"]
    cluster.restart(1)
    cluster.open(1)
    cluster.advance(2000, step_ms=50)
    assert (cluster.keys_at(1, 0), logged()) == ([b"a"], [])


def test_a_flood_is_cut_and_hides_no_warning(cluster, client, logged):
    run(client, "for i = 1, 1000 do redis.log(2, i) redis.log(0, 'debug') end redis.log(3, 'warning')")
    first, *_, last = records = logged()
    assert texts(records) == [*map(str, range(1, LINES_PER_S_MAX + 1)), "warning"]
    assert (first.levelname, last.levelname) == ("INFO", "WARNING")
    assert sum(each.msg.fields.get("left_out", 0) for each in records) == 1000 - LINES_PER_S_MAX
    cluster.advance(1000, step_ms=100)
    run(client, "redis.log(2, ARGV[1], ARGV[1])", b"x" * 5000)
    assert texts(logged()) == ["x" * 1024]


@pytest.mark.parametrize("text", [b"a\nlevel=error", b"\x1b[2J", b"\x0b", "\u2028".encode(), b"%s\xff\0"])
def test_a_message_stays_text_in_one_line(client, logged, text):
    run(client, "redis.log(3, ARGV[1])", text)
    [record] = logged()
    for line in (
        record.getMessage(),
        logs._JsonFormat().format(record),
        logs._PlainFormat(has_colours=False).format(record),
    ):
        assert line.isprintable()


@pytest.mark.slow
@pytest.mark.redis
def test_redis_logs_the_same_texts(client, logged):
    script = "for level = 0, 3 do redis.log(level, 'said:', level, 1.5, true, {}, 'end') end"
    run(client, script)
    assert texts(logged()) == re.findall("said:.*", redis_log_after(b"EVAL", script.encode(), b"0")) != []
