"""MULTI, EXEC, DISCARD, WATCH and UNWATCH through real connections.

Stories of one to three clients, and random sequences of two clients, get the same replies as from a real redis-server.
Other tests show what happens to a transaction when a member or a client is lost.
"""

import re
import shlex
from collections.abc import Callable, Iterator
from random import Random
from typing import Any

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from raftkv.commands.command import Kind
from raftkv.commands.failures import ADDRESS_UNKNOWN, OUTCOME_UNKNOWN, REPLY_TOO_LARGE
from raftkv.commands.replies import NULL_ARRAY, OK, Error, NullArray, Reply, Simple
from raftkv.frontend.access import NOT_ALLOWED_IN_TRANSACTION as NOT_ALLOWED
from raftkv.frontend.frontend import MUST_NOT_WAIT
from raftkv.frontend.handlers import transactions as specs
from raftkv.frontend.transaction import TOO_MANY
from raftkv.machine import internal_commands
from raftkv.machine.envelope import unwrap
from raftkv.replica.request import Request
from tests.frontend.test_connection import Desk, replies, send
from tests.redis_machine.differential import families
from tests.redis_machine.servers import REDIS_7
from tests.redis_machine.side_by_side import QUEUED, Sides, with_preparation
from tests.redis_machine.words import DATABASES, KEYS
from tests.support.cluster import Client, Cluster
from tests.support.current import current
from tests.support.redis_server import RespConnection, start_redis_server

MakeCluster = Callable[..., Cluster]
OOM = Error("OOM command not allowed when used memory > 'maxmemory'.")
ABORTED = Error("EXECABORT Transaction discarded because of previous errors.")


def aborted(reason: str) -> Error:
    return Error(f"EXECABORT Transaction discarded because of: {reason}")


# ---- compared with a real redis-server

STORIES = {
    "all is queued and done": "A multi|A set a 1|A incr a|A get a|B get a|A exec|B get a",
    "nothing queued": "A multi|A exec|A exec",
    "discarded": "A multi|A set a 1|A discard|A discard|A get a|A exec",
    "errors within": "A set a x|A multi|A incr a|A set b 1|A exec|A multi|A incr a|A get a|A exec|A get b",
    "an unknown command": "A multi|A nosuch b c|A set a 1|A exec|A get a|A exec",
    "a wrong number of arguments": "A multi|A get|A set a 1|A exec|A multi|A set a 1|A exec",
    "wrong words to the transaction's own": "A multi|A multi x|A exec|A multi|A discard x|A exec",
    "watch without a key": "A watch|A multi|A watch|A exec",
    "unwatch with a word": "A unwatch x|A multi|A unwatch x|A exec",
    "nested": "A multi|A multi|A set a 1|A exec",
    "watch inside": "A multi|A watch a|A set a 1|A exec",
    "unwatch inside": "A watch a|A multi|A unwatch|B set a 1|A exec|A watch a|A multi|A unwatch|A exec",
    "a connection's own commands": "A multi|A ping|A echo x|A ping y|A echo|A exec",
    "own ones between others": "A multi|A echo x|A set a 1|A ping|A get a|A exec",
    "select": "A multi|A set a 0|A select 3|A set a 3|A select 99|A get a|A exec|A get a|A select 0|A get a",
    "select alone": "A multi|A select 3|A exec|A set a 3|B select 3|B get a",
    "select in what fails": "A watch a|B set a 1|A multi|A select 3|A exec|A set here 1|B get here",
    "select in what is discarded": "A multi|A select 3|A discard|A set here 1|B get here",
    "names": "A multi|A client setname me|A client getname|A exec|A client getname",
    "names in what fails": "A watch a|B set a 1|A multi|A client setname me|A set a 2|A exec|A client getname",
    "subcommands are looked up at once": "A multi|A client foo|A exec|A multi|A command foo|A exec",
    "arity of subcommands": "A multi|A command count x|A exec|A multi|A config|A exec|A multi|A client kill|A exec",
    "not allowed": "A multi|A save|A exec",
    "bad arguments show at exec": "A multi|A client reply foo|A auth a|A hello 9|A exec",
    "reset": "A watch a|A multi|A set a 1|A reset|A exec|A get a",
    "reset unwatches": "A watch a|A reset|B set a 1|A multi|A exec",
    "cluster words": "A multi|A readonly|A cluster info|A exec",
    "a watched key is changed": "A watch a|B set a 1|A multi|A set a 2|A exec|A get a",
    "a watched key is not changed": "A watch a|B get a|B set b 1|A multi|A set a 2|A exec|A get a",
    "changed by itself": "A watch a|A set a 1|A multi|A set a 2|A exec|A get a",
    "changed after multi": "A watch a|A multi|A set a 2|B set a 1|A exec|A get a",
    "changed to the same": "A set a 1|A watch a|B set a 1|A multi|A exec",
    "changed and changed back": "A set a 1|A watch a|B set a 2|B set a 1|A multi|A exec",
    "created and deleted": "A watch a|B set a 2|B del a|A multi|A exec",
    "deleted though missing": "A watch a|B del a|A multi|A exec",
    "one of several": "A watch a b c|B set b 1|A multi|A exec",
    "several watches": "A watch a|A watch b|B set a 1|A multi|A exec",
    "watched twice": "A watch a|B set a 1|A watch a|A multi|A exec",
    "the same key twice": "A watch a a|B set a 1|A multi|A exec|A watch a a|A multi|A exec",
    "once failed, watched no more": "A watch a|B set a 1|A multi|A exec|A multi|A set a 2|A exec",
    "once done, watched no more": "A watch a|A multi|A exec|B set a 1|A multi|A set a 2|A exec",
    "aborted, watched no more": "A watch a|A multi|A nosuch|A exec|B set a 1|A multi|A set a 2|A exec",
    "discarded, watched no more": "A watch a|A multi|A discard|B set a 1|A multi|A exec",
    "discard without multi keeps the watch": "A watch a|A discard|A exec|B set a 1|A multi|A exec",
    "unwatched": "A watch a|A unwatch|B set a 1|A multi|A exec",
    "unwatched and watched again": "A watch a|B set a 1|A unwatch|A watch a|A multi|A set a 2|A exec",
    "two watch, both fail": "A watch a|B watch a|C set a 1|A multi|A exec|B multi|B exec",
    "two watch, the first wins": "A watch a|B watch a|A multi|A incr a|A exec|B multi|B incr a|B exec|C get a",
    "another's transaction": "A watch a|B multi|B set a 1|B exec|A multi|A exec",
    "another's transaction that fails": "A watch a|B watch b|C set b 1|B multi|B set a 1|B exec|A multi|A exec",
    "another database": "A watch a|B select 1|B set a 1|A multi|A exec",
    "watched in two databases": "A watch a|A select 1|A watch a|B set a 1|A multi|A exec",
    "watched there, done here": "A select 1|A watch a|A select 0|B select 1|B set a 1|A multi|A exec",
    "flushall": "A set a 1|A watch a|B flushall|A multi|A exec|A watch a|B flushall|A multi|A exec",
    "flushdb of another": "A set a 1|A watch a|B select 1|B set a 1|B flushdb|A multi|A exec",
    "swapdb": "A set a 1|A watch a|B swapdb 0 1|A multi|A exec|A watch a|B swapdb 0 1|A multi|A exec",
    "swapdb of nothing": "A watch a|B swapdb 0 1|A multi|A exec|A watch a|B swapdb 1 2|A multi|A exec",
    "swapdb with itself": "A set a 1|A watch a|B swapdb 0 0|A multi|A exec",
    "swapdb within": "A set a 1|A multi|A get a|A swapdb 0 1|A get a|A select 1|A get a|A exec",
    "move": "A set a 1|A watch a|B move a 1|A multi|A exec",
    "move to": "A select 1|A watch a|B set a 1|B move a 1|A multi|A exec",
    "reads only": "A set a 1|A watch a|A multi|A get a|A strlen a|A exec|A watch a|B set a 2|A multi|A get a|A exec",
    "a deadline": "A set a 1|A watch a|B expire a 100|A multi|A exec|A watch a|B persist a|A multi|A exec",
    "touch is no change": "A set a 1|A watch a|B touch a|B exists a|B type a|A multi|A exec",
    "writing what is there is no change": "A set a 1|A watch a|B bitfield a set u8 0 49|B setbit a 0 0|A multi|A exec",
    "refused is no change": "A set a x|A watch a|B incr a|B setnx a 1|B set a 1 nx|A multi|A exec",
    "the table": "A multi|A command getkeys watch a b|A exec|A command getkeys multi|A command getkeys watch a b",
}


@pytest.fixture(scope="module")
def redis_port() -> Iterator[int]:
    with start_redis_server("--databases", "16") as port:
        yield port


def told(line: str) -> list[bytes]:
    return [word.encode() for word in shlex.split(line)]


@pytest.mark.long
@pytest.mark.redis
@pytest.mark.parametrize("through", ["leader", "follower"])
@pytest.mark.parametrize("protocol", [2, 3])
def test_stories(redis_port: int, protocol: int, through: str) -> None:
    wrong = []
    for name, story in STORIES.items():
        cluster = Cluster(voters=3, at=1 if through == "leader" else 2)
        ours = {who: cluster.connect(protocol == 3) for who in "ABC"}
        theirs = {who: RespConnection(redis_port, protocol=protocol) for who in "ABC"}
        theirs["A"].call(b"FLUSHALL")
        for step in story.split("|"):
            who, _, line = step.partition(" ")
            got, expected = ours[who].call(*told(line)), theirs[who].call(*told(line))
            if got != expected:
                wrong.append((name, step, got, expected))
        for connection in theirs.values():
            connection.close()
        cluster.close()
    assert wrong == []


@pytest.mark.slow
@pytest.mark.redis
def test_a_key_that_expires_meanwhile(redis_port: int, cluster: Cluster) -> None:
    """EXEC fails if the key expires between WATCH and EXEC. It succeeds if the key has expired before WATCH, even if
    the server has not removed it yet."""

    def ask(ours: Client, theirs: RespConnection, *lines: str) -> list[Any]:
        both = [(ours.call(*told(line)), theirs.call(*told(line))) for line in lines]
        assert [one for one, _ in both] == [other for _, other in both]
        return [one for one, _ in both]

    def let_expire() -> None:
        cluster.advance(220)
        while theirs.call(b"EXISTS", b"witness"):
            pass

    with RespConnection(redis_port) as theirs:
        ours = cluster.connect()
        theirs.call(b"DEBUG", b"SET-ACTIVE-EXPIRE", b"0")
        ask(ours, theirs, "set a 1 px 200", "watch a", "set witness 1 px 210")
        let_expire()
        assert ask(ours, theirs, "multi", "ping", "exec")[-1] == NULL_ARRAY
        ask(ours, theirs, "set a 1 px 200", "set witness 1 px 210")
        let_expire()
        assert ask(ours, theirs, "watch a", "get a", "multi", "ping", "exec")[-1] == [Simple("PONG")]
        ask(ours, theirs, "set a 1 px 200", "watch a", "set witness 1 px 210")
        let_expire()
        assert ask(ours, theirs, "multi", "get a", "exec")[-1] == NULL_ARRAY
        theirs.call(b"DEBUG", b"SET-ACTIVE-EXPIRE", b"1")


ACTIONS = st.sampled_from(
    [["WATCH", "a"], ["WATCH", "key:1"], ["WATCH", "b", "c"], ["UNWATCH"]]
    + [["MULTI"]] * 4
    + [["EXEC"]] * 5
    + [["DISCARD"], ["SELECT", "0"], ["SELECT", "1"], ["SWAPDB", "0", "1"], ["NOSUCH"], ["PING"]]
).map(lambda line: [word.encode() for word in line])


CHOICES = st.lists(st.tuples(st.integers(0, 1), st.booleans(), ACTIONS), min_size=40, max_size=90)


@pytest.mark.long
@pytest.mark.redis
@settings(max_examples=150, suppress_health_check=list(HealthCheck))
@given(lines=st.one_of(*families(REDIS_7).values()), choices=CHOICES)
def test_random_sequences_of_two_clients(redis_port: int, lines: Any, choices: Any) -> None:
    """Commands of all families, alone and in transactions. Each reply inside an EXEC is compared."""
    with Sides(redis_port) as sides:
        clients = [sides.pair(), sides.pair()]
        rest = iter(lines)
        for who, is_action, action in choices:
            argv = action if is_action else next(rest, (0, action))[1]
            for words in with_preparation(argv):
                clients[who].call(*words)
        sides.compare_remaining_keys()


PIPELINED = (
    "watch a|watch a b|unwatch|set a 1|incr a|get a|mget a b|incr b|lpush b x|select 0|select 1|ping|nosuch|set a|"
    "client getname|client setname x|discard|" + "multi|exec|" * 4
).split("|")[:-1]


@pytest.mark.long
@pytest.mark.redis
@pytest.mark.parametrize("at", [1, 2])
def test_random_pipelines(redis_port: int, make_cluster: MakeCluster, at: int) -> None:
    """Transactions, watches and other commands, all sent at once, to a leader and to a follower."""
    chance = Random(at)
    ours = make_cluster(voters=3, at=at).connect()
    with RespConnection(redis_port) as theirs:
        theirs.call(b"FLUSHALL")
        done = nothing = 0
        for _ in range(400):
            pipeline = [told(line) for line in chance.choices(PIPELINED, k=chance.choice([3, 30]))]
            ours.send(*pipeline)
            expected = theirs.pipeline(pipeline)
            assert [ours.receive() for _ in pipeline] == expected, pipeline
            done += sum(isinstance(reply, list) for reply in expected)
            nothing += expected.count(NULL_ARRAY)
        assert min(done, nothing) > 20


# ---- transactions as requests to the replica


def unpacked(argv: list[bytes]) -> internal_commands.WatchedTransaction:
    assert argv[0] == b"EXEC"
    return internal_commands.decode_transaction(argv[1])


class Packed(Desk):
    """Keeps all words of the first command, and the names of the others."""

    def _submit(self, request: Request) -> None:
        super()._submit(replace(request, commands=[argv[:1] for argv in request.commands]))
        self.argv = request.commands[0]


@pytest.fixture
def desk(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> Packed:
    return Packed(cluster, monkeypatch)


def test_commands_are_submitted_together_at_exec(desk: Packed, client: Client) -> None:
    send(client, "multi", "set a 1", "select 2", "get b", "ping")
    assert replies(client, 5) == [OK, *[QUEUED] * 4]
    assert desk.submitted == []
    send(client, "exec")
    request = desk.take()
    assert (request.kind, request.databases) == (Kind.WRITE, {})
    found = unpacked(desk.argv)
    assert (found.commands, found.databases, found.watched) == ([[b"set", b"a", b"1"], [b"get", b"b"]], {1: 2}, [])
    assert client.connection.db == 0
    request.answer([OK, b"there"])
    assert replies(client, 1) == [[OK, OK, b"there", Simple("PONG")]]
    assert client.connection.db == 2


def test_transactions_of_one_pipeline_become_one_request(desk: Packed, client: Client) -> None:
    """Each EXEC once had a log entry of its own. A pipeline of transactions took thirty times as long as a pipeline of
    SETs."""
    send(client, "multi", "set a 1", "exec", "ping", "incr b", "multi", "get a", "exec")
    request = desk.take()
    assert request.kind is Kind.WRITE
    assert request.commands == ["EXEC", "incr", "EXEC"]
    request.answer([OK], 5, Error("ERR x"))
    assert replies(client, 8) == [OK, QUEUED, [OK], Simple("PONG"), 5, OK, QUEUED, aborted("x")]


def test_transactions_that_only_read_need_no_log_entry(desk: Packed, client: Client) -> None:
    send(client, "multi", "get a", "exec", "get b", "multi", "get c", "exec")
    request = desk.take()
    assert request.kind is Kind.READ
    request.responder.on_encoded([b"*1\r\n$1\r\n1\r\n", b"$-1\r\n", b"-" + REPLY_TOO_LARGE.text.encode() + b"\r\n"])
    assert replies(client, 7) == [OK, QUEUED, [b"1"], None, OK, QUEUED, REPLY_TOO_LARGE]


def test_long_transactions_of_a_pipeline_become_several_requests(
    desk: Packed, client: Client, cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(cluster.frontend.replica.keys, "cost_of", lambda argv, scope: 60_000)
    send(client, *["multi", "sunionstore a b", "exec"] * 5)
    counts = []
    result: Reply = [1]
    for _ in range(3):
        request = desk.take()
        counts.append(len(request.commands))
        request.answer(*[result] * len(request.commands))
        client._cluster.run()
    assert counts == [2, 2, 1]


def test_a_large_transaction_is_a_request_of_its_own(
    make_cluster: MakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Together, the commands queued earlier and those that arrive with EXEC may be too long for one frame."""
    cluster = make_cluster(peer_frame_bytes_max="1048576", raft_append_bytes_max="524288")
    client, text = cluster.connect(), b"x" * 150_000
    desk = Packed(cluster, monkeypatch)
    assert client.ask("MULTI") == OK
    assert [client.call(b"SET", b"a", text) for _ in range(6)] == [QUEUED] * 6
    client.send([b"EXEC"], [b"SET", b"b", text])
    request = desk.take()
    assert request.commands == ["EXEC"]
    request.answer([OK] * 6)
    cluster.run()
    assert desk.take().commands == ["SET"]


def test_a_whole_transaction_is_one_request(desk: Packed, client: Client) -> None:
    """This holds if no other command comes before it in the pipeline. All its replies leave together."""
    send(client, "multi", "set a 1", "exec")
    assert client.is_silent
    desk.take().answer([OK])
    assert replies(client, 3) == [OK, QUEUED, [OK]]


WHOLE = {
    "short commands": "MULTI|INCR a|GET a|EXEC|MULTI|GET a|EXEC",
    "another database": "SELECT 1|MULTI|INCR a|EXEC|SELECT 0|GET a",
    "lower case": "multi|incr a|exec",
    "errors": "SET a x|MULTI|INCR a|GET a|EXEC|MULTI|GET|EXEC|MULTI|NOSUCH|EXEC",
    "long commands": "MULTI|KEYS x*|SINTERSTORE a b c|EXEC",
    "subcommands are looked up at once": "MULTI|OBJECT NOSUCH a|EXEC|MULTI|OBJECT FREQ a|EXEC",
    "no end": "MULTI|INCR a|DISCARD|MULTI|INCR a",
    "a user's rights": "ACL SETUSER u on nopass ~a +@all -get|AUTH u x|MULTI|SET a 1|EXEC|MULTI|GET a|EXEC",
}


@pytest.mark.parametrize("story", WHOLE)
def test_a_whole_transaction_is_like_its_commands_one_by_one(make_cluster: MakeCluster, story: str) -> None:
    """Most transactions come as a whole, and their commands are not looked at one by one. Nobody may notice."""
    lines = WHOLE[story].split("|")
    outcomes = []
    for comes_whole in (True, False):
        cluster = make_cluster()
        client, server = cluster.connect(), cluster.frontend
        got = client.pipeline(*lines) if comes_whole else [client.ask(line) for line in lines]
        calls = {
            name: (each.durations.count, each.failed, each.rejected) for name, each in server.meter.commands.items()
        }
        outcomes.append((got, calls, server.meter.errors, server.stats.commands, client.connection.last_command))
    assert outcomes[0] == outcomes[1]


def test_exec_waits_for_the_stamps_of_watches(desk: Packed, client: Client) -> None:
    send(client, "set a 1", "watch a", "get b", "watch a b", "get a", "multi", "set a 2", "exec", "get a")
    desk.take().answer(OK, 17, None, 18, b"1")
    client._cluster.run()
    assert unpacked(desk.argv).watched == [(0, b"a", 17), (0, b"b", 18)]
    desk.take().answer(NullArray(), b"1")
    assert replies(client, 9) == [OK, OK, None, OK, b"1", OK, QUEUED, NULL_ARRAY, b"1"]
    assert client.connection.watched == {}


def test_exec_with_a_command_of_the_connection_goes_alone(desk: Packed, client: Client) -> None:
    send(client, "set a 1", "multi", "set a 2", "echo x", "exec", "set a 3")
    desk.take().answer(OK)
    client._cluster.run()
    assert unpacked(desk.argv).commands == [[b"set", b"a", b"2"]]
    desk.take().answer([OK])
    client._cluster.run()
    desk.take().answer(OK)
    assert replies(client, 6) == [OK, OK, QUEUED, QUEUED, [OK, b"x"], OK]


def test_an_unwatched_key_stays_unwatched_when_its_stamp_arrives(desk: Packed, client: Client) -> None:
    send(client, "watch a", "unwatch", "watch b")
    desk.take().answer(1, 2)
    assert replies(client, 3) == [OK, OK, OK]
    assert client.connection.watched == {(0, b"b"): 2}


def test_a_failure_of_several_transactions(desk: Packed, client: Client) -> None:
    send(client, "watch x", "multi", "set a 1", "set b 1", "exec", "set a 2")
    desk.take().answer(3)
    client._cluster.run()
    desk.take().responder.on_unknown(OUTCOME_UNKNOWN)
    assert replies(client, 6) == [OK, OK, QUEUED, QUEUED, OUTCOME_UNKNOWN, OUTCOME_UNKNOWN]


def test_a_watched_key_is_asked_for_even_when_nothing_is_queued(desk: Packed, client: Client) -> None:
    send(client, "select 1", "watch a b a")
    assert unwrap(desk.argv) == [b"WATCH", b"a", b"b"]
    request = desk.take()
    assert request.databases == {0: 1}
    request.answer(5)
    send(client, "watch b", "multi", "ping", "exec")
    request = desk.take()
    assert request.kind is Kind.READ
    assert unpacked(desk.argv).watched == [(1, b"a", -5), (1, b"b", -5)], "a read keeps its watches"
    request.answer(NullArray())
    assert replies(client, 6) == [OK, OK, OK, OK, QUEUED, NULL_ARRAY]


@pytest.mark.parametrize("resp3", [False, True])
def test_replies_that_the_leader_has_encoded(cluster: Cluster, desk: Packed, resp3: bool) -> None:
    client = cluster.connect(resp3)
    encoded = b"*4\r\n+OK\r\n$-1\r\n*2\r\n$4\r\na\r\nb\r\n%1\r\n+k\r\n,1.5\r\n-ERR x\r\n"
    lines = ["multi", "set a 1", "echo 1", "get a", "time x", "echo 2", "mget a", "get b", "echo 3", "exec"]
    send(client, *(line for line in lines if line != "time x"))
    desk.take().responder.on_encoded([encoded])
    assert not client.connection.busy
    assert replies(client, 9)[-1] == [OK, b"1", None, b"2", [b"a\r\nb", {Simple("k"): 1.5}], Error("ERR x"), b"3"]
    send(client, "multi", "set a 1", "exec")
    desk.take().responder.on_encoded([b"*1\r\n+OK\r\n"])
    assert replies(client, 3)[-1] == [OK]
    for nothing in (b"*-1\r\n", b"_\r\n"):
        send(client, "multi", "set a 1", "echo x", "select 3", "exec")
        desk.take().responder.on_encoded([nothing])
        assert replies(client, 5)[-1] == (None if nothing == b"_\r\n" else NULL_ARRAY)
    assert client.connection.db == 0
    send(client, "watch a")
    desk.take().responder.on_encoded([b":12\r\n"])
    assert replies(client, 1) == [OK]
    assert client.connection.watched == {(0, b"a"): 12}
    send(client, "multi", "select 3", "get a", "exec")
    desk.take().responder.on_encoded([b"-" + REPLY_TOO_LARGE.text.encode() + b"\r\n"])
    assert replies(client, 4)[-1] == REPLY_TOO_LARGE
    assert client.connection.db == 3  # the transaction was executed; only its reply is too large


# ---- when a request, a client or a leader is lost


@pytest.mark.parametrize("call", ["on_not_done", "on_unknown"])
def test_certain_and_uncertain_failures(desk: Packed, client: Client, cluster: Cluster, call: str) -> None:
    send(client, "multi", "select 3", "set a 1", "client setname x", "exec")
    getattr(desk.take().responder, call)(OUTCOME_UNKNOWN)
    assert replies(client, 5)[-1] == OUTCOME_UNKNOWN
    assert (client.connection.db, client.connection.name, client.connection.transaction) == (0, b"", None)
    assert cluster.frontend.stats.commands_not_done + cluster.frontend.stats.commands_unknown == 1
    send(client, "exec")
    assert replies(client, 1) == [Error("ERR EXEC without MULTI")]


@pytest.mark.parametrize("line", ["set a 1", "ping"])
def test_a_failover_can_close_connections_instead_of_sending_errors(desk: Packed, client: Client, line: str) -> None:
    """Set by `client.failover_reply`. Tested with and without a connection command in the transaction."""
    client.ask("config set client-failover-reply disconnect")
    send(client, "multi", "set a 1", line)
    assert replies(client, 3) == [OK, QUEUED, QUEUED]
    send(client, "exec")
    desk.take().responder.on_unknown(OUTCOME_UNKNOWN)
    client._cluster.run()
    assert client.is_closed


def test_a_watch_with_an_unknown_outcome_aborts_the_transaction(desk: Packed, client: Client) -> None:
    send(client, "watch a")
    desk.take().responder.on_unknown(OUTCOME_UNKNOWN)
    [reply] = replies(client, 1)
    assert reply.text.startswith("TRYAGAIN")
    send(client, "watch a")
    desk.take().responder.on_not_done(Error("CLUSTERDOWN x"))
    send(client, "multi", "set a 1", "exec")
    assert replies(client, 4) == [Error("CLUSTERDOWN x"), OK, QUEUED, NULL_ARRAY]
    send(client, "multi", "set a 1", "exec")
    assert unpacked(desk.argv).watched == []
    desk.take().answer([OK])
    assert replies(client, 3) == [OK, QUEUED, [OK]]


def test_the_client_goes_away_meanwhile(desk: Packed, client: Client, cluster: Cluster) -> None:
    send(client, "multi", "set a 1", "config set timeout 77", "exec")
    client.connection.close("test")
    desk.take().answer([OK])
    cluster.run()
    assert cluster.frontend.settings.client.idle_timeout_ms == 0
    other = cluster.connect()
    send(other, "watch a")
    other.connection.close("test")
    desk.take().answer(1)
    assert cluster.frontend.clients == {}


def test_a_connection_lost_before_exec_changes_nothing(cluster: Cluster, client: Client) -> None:
    assert client.pipeline("WATCH a", "MULTI", "SET a 1") == [OK, OK, QUEUED]
    last = cluster.replicas[1].node.log.last_index
    client.connection.close("test")
    assert cluster.connect().ask("get a") is None
    assert cluster.replicas[1].node.log.last_index == last


def test_the_leader_changes_between_watch_and_exec(make_cluster: MakeCluster) -> None:
    """The versions of keys are part of the replicated state, so the new leader decides as the old one would have."""
    three = make_cluster(voters=3, at=3)
    one, two, other = three.connect(), three.connect(), three.connect()
    assert one.pipeline("SET a 1", "WATCH a", "MULTI", "INCR a") == [OK, OK, OK, QUEUED]
    assert two.pipeline("WATCH b a", "MULTI", "SET b 1") == [OK, OK, QUEUED]
    three.replicas[2].trigger_election()
    three.advance(300)
    assert three.replicas[2].node.leads_and_is_ready
    assert one.ask("EXEC") == [2]
    assert two.ask("EXEC") == NULL_ARRAY
    assert other.pipeline("MGET a b") == [[b"2", None]]
    hashes = {replica.machine.state_hash() for replica in three.replicas.values()}
    assert len(hashes) == 1


@pytest.mark.slow
def test_exec_without_a_leader_fails_after_a_while(make_cluster: MakeCluster) -> None:
    three = make_cluster(voters=3, at=3)
    client = three.connect()
    assert client.pipeline("MULTI", "SET a 1") == [OK, QUEUED]
    three.cut_off |= {1, 2}
    three.advance(2000)
    client.send([b"EXEC"])
    assert client.is_silent
    three.advance(4000)
    assert client.receive().text.startswith(("CLUSTERDOWN", "UNKNOWN"))
    assert client.ask("EXEC") == Error("ERR EXEC without MULTI")


# ---- refused


def test_raftkvs_own_commands_are_not_allowed(client: Client) -> None:
    for line in ("RAFT.NODE LIST", "RAFT.SESSION OPEN", "RAFT.ONCE 1 1 SET a 1", "RAFT.STATUS"):
        assert client.pipeline("MULTI", line, "SET a 1", "EXEC", "GET a") == [OK, NOT_ALLOWED, QUEUED, ABORTED, None]


def test_no_command_waits_inside_a_transaction(
    cluster: Cluster, client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert client.pipeline("MULTI", "SET a 1", "WAIT 5 0", "EXEC")[-1] == [OK, 0]
    monkeypatch.setattr(cluster.frontend, "reachable_leader", lambda: None)
    assert client.pipeline("MULTI", "SENTINEL MASTERS", "SET a 1", "EXEC")[-1] == [MUST_NOT_WAIT, OK]
    assert cluster.frontend.polling.clients == {}


def test_the_internal_commands_are_not_for_clients(cluster: Cluster, client: Client) -> None:
    packed = internal_commands.exec_command([[b"SET", b"a", b"1"]], {}, [])
    assert client.call(*packed) == specs.EXEC_WITHOUT_MULTI
    assert (client.ask("MULTI"), client.call(*packed)) == (OK, aborted("invalid check condition syntax"))
    session = client.ask("RAFT.SESSION OPEN")
    once = client.call(b"RAFT.ONCE", b"%d" % session, b"1", *packed)
    assert once.text.startswith("ERR unknown command 'EXEC'")
    assert client.ask("GET a") is None
    assert b"EXEC" not in cluster.frontend.replica.machine.commands


def test_too_many_commands(make_cluster: MakeCluster) -> None:
    client = make_cluster(client_transaction_commands_max="3").connect()
    lines = ["MULTI", *["INCR a"] * 4, "EXEC", "GET a"]
    assert client.pipeline(*lines) == [OK, QUEUED, QUEUED, QUEUED, TOO_MANY, ABORTED, None]
    assert client.pipeline("MULTI", *["INCR a"] * 3, "EXEC")[-1] == [1, 2, 3]


@pytest.mark.long
def test_the_number_of_commands_has_no_default_limit(make_cluster: MakeCluster) -> None:
    client = make_cluster().connect()
    client.ask("MULTI")
    for _ in range(101):
        assert client.pipeline(*["INCR a"] * 1000) == [QUEUED] * 1000


@pytest.mark.long
def test_short_queued_commands_count_with_their_real_memory(make_cluster: MakeCluster) -> None:
    cluster = make_cluster()
    client = cluster.connect()
    client.pipeline("MULTI", *["PING"] * 2000)
    info = cluster.connect().ask("CLIENT LIST")
    assert max(map(int, re.findall(r"tot-mem=(\d+)", str(info)))) > 2000 * 150


def test_too_many_bytes(make_cluster: MakeCluster) -> None:
    client = make_cluster(peer_frame_bytes_max="200000", raft_append_bytes_max="65536").connect()
    value = b"x" * 50_000
    assert client.ask("MULTI") == OK
    assert [client.call(b"SET", b"a", value) for _ in range(2)] == [QUEUED, QUEUED]
    assert client.call(b"SET", b"a", value).text.startswith("ERR the transaction is too large")
    assert client.connection.transaction is not None
    assert client.pipeline("EXEC", "GET a", "SET b 1") == [ABORTED, None, OK]
    assert client.ask("MULTI") == OK
    assert [client.call(b"SET", b"a", value) for _ in range(2)] == [QUEUED, QUEUED]
    assert client.pipeline("EXEC", "STRLEN a") == [[OK, OK], 50_000]
    client.send([b"MULTI"], [b"SET", b"a", value], [b"SET", b"a", value], [b"EXEC"])
    assert [client.receive() for _ in range(4)] == [OK, QUEUED, QUEUED, [OK, OK]]
    assert client.call(b"SET", b"b", value) == OK  # bytes of earlier commands are not counted again
    assert client.call(b"WATCH", b"x" * 60_000) == client.call(b"WATCH", b"y" * 60_000) == OK
    assert [client.ask("MULTI"), client.call(b"SET", b"a", value)] == [OK, QUEUED]
    assert client.ask("EXEC").text.startswith("EXECABORT Transaction discarded because of: the command is too large")
    assert client.pipeline("MULTI", "EXEC") == [OK, []]


def test_the_number_of_watched_keys_is_limited(client: Client, monkeypatch: pytest.MonkeyPatch) -> None:

    monkeypatch.setattr(specs, "WATCHED_KEYS_MAX", 3)
    assert client.pipeline("WATCH a b", "WATCH b c", "WATCH d") == [OK, OK, specs.TOO_MANY_WATCHED]
    assert sum(stamp is not None for stamp in client.connection.watched.values()) == 3
    monkeypatch.setattr(specs, "WATCHED_BYTES_MAX", 5)
    assert client.pipeline("UNWATCH", "WATCH 12345", "WATCH 6") == [OK, OK, specs.TOO_MANY_WATCHED]
    assert sum(stamp is not None for stamp in client.connection.watched.values()) == 1
    assert internal_commands.WATCHED_KEYS_MAX > 1000


def test_transactions_when_memory_is_full(make_cluster: MakeCluster) -> None:
    """A member that knows that memory is full refuses the command while it is queued. If only the leader knows, it
    refuses the whole EXEC if any command may need memory."""
    three = make_cluster(voters=3, at=2, redis_memory_bytes_max=1 << 40)
    client = three.connect()
    three.replicas[1].admission.memory_is_full = True
    assert client.pipeline("MULTI", "DEL a", "SET a 1", "EXEC")[-1] == aborted(OOM.text)
    assert client.pipeline("MULTI", "DEL a", "EXEC")[-1] == [0]
    three.replicas[2].admission.memory_is_full = True
    assert client.pipeline("MULTI", "GET a", "EXEC") == [OK, OOM, ABORTED]
    assert client.pipeline("MULTI", "EXEC", "MULTI", "DISCARD") == [OK, [], OK, OK]


def test_authentication(make_cluster: MakeCluster) -> None:
    client = make_cluster(client_requirepass="x").connect()
    no = "NOAUTH Authentication required."
    assert client.pipeline("MULTI", "EXEC", "WATCH a") == [Error(no), aborted(no), Error(no)]
    assert client.pipeline("AUTH x", "MULTI", "SET a 1", "RESET")[2:] == [QUEUED, Simple("RESET")]
    assert client.ask("GET a") == Error(no)


def test_hidden_replies(client: Client) -> None:
    client.send(*([b"CLIENT", b"REPLY", b"OFF"], [b"MULTI"], [b"SET", b"a", b"1"], [b"EXEC"]))
    assert client.is_silent
    assert client.pipeline("CLIENT REPLY ON", "GET a") == [OK, b"1"]
    client.send([b"CLIENT", b"REPLY", b"SKIP"], [b"MULTI"], [b"INCR", b"a"], [b"EXEC"])
    assert [client.receive(), client.receive()] == [QUEUED, [2]]


# ---- redirects, and CLIENT LIST


def test_a_key_of_another_member_is_refused_while_it_is_queued(make_cluster: MakeCluster) -> None:
    """A node of Redis Cluster does the same."""
    three = make_cluster(voters=3, at=2, client_routing="redirect")
    client = three.connect()
    moved = Error("MOVED 15495 127.0.0.1:7001")
    assert client.ask("WATCH a") == moved
    assert client.pipeline("MULTI", "SET a 1", "PING", "EXEC") == [OK, moved, QUEUED, ABORTED]
    assert client.pipeline("MULTI", "GET a", "EXEC") == [OK, moved, ABORTED]
    assert client.pipeline("MULTI", "PING", "EXEC") == [OK, QUEUED, [Simple("PONG")]]
    assert client.pipeline("MULTI", "DBSIZE", "EXEC") == [OK, QUEUED, [0]]
    assert client.ask("EXEC") == Error("ERR EXEC without MULTI")
    assert client.pipeline("READONLY", "MULTI", "GET a", "EXEC") == [OK, OK, QUEUED, [None]]
    assert client.pipeline("MULTI", "GET a", "SET a 1", "EXEC") == [OK, QUEUED, moved, ABORTED]
    assert client.pipeline("MULTI", "GET a") == [OK, QUEUED]
    assert client.ask("READWRITE") == QUEUED
    assert client.ask("EXEC") == [None, OK]


def test_the_leader_is_lost_between_queueing_and_exec_where_clients_are_redirected(make_cluster: MakeCluster) -> None:
    three = make_cluster(voters=3, at=1, client_routing="redirect")
    client = three.connect()
    assert client.pipeline("MULTI", "SET foo 1") == [OK, QUEUED]
    three.replicas[2].trigger_election()
    three.advance(300)
    assert client.ask("EXEC") == Error("MOVED 12182 127.0.0.1:7002")
    three.frontend.links.client_addresses.clear()
    assert client.pipeline("MULTI", "SET foo 1", "EXEC") == [OK, ADDRESS_UNKNOWN, ABORTED]


def test_client_list_shows_transactions(cluster: Cluster, client: Client) -> None:
    other = cluster.connect()

    def fields() -> tuple[bytes, bytes]:
        [line] = [line for line in other.ask("CLIENT LIST").splitlines() if b"id=%d " % client.connection.id in line]
        shown = dict(part.split(b"=", 1) for part in line.split())
        return shown[b"flags"], shown[b"multi"]

    assert fields() == (b"N", b"-1")
    client.ask("MULTI")
    assert fields() == (b"x", b"0")
    client.ask("SET a 1")
    assert fields() == (b"x", b"1")
    client.ask("NOSUCH")
    client.ask("SET a 2")
    assert fields() == (b"x", b"1")  # after an error, EXEC will fail, so later commands are not stored
    client.ask("DISCARD")
    assert fields() == (b"N", b"-1")


def test_the_fast_path_is_taken_again_after_a_transaction(client: Client) -> None:
    """A client without a pipeline takes the fast path, but not while it queues commands after MULTI."""
    client.ask("SET a 1")
    assert client.connection.can_take_fast_path
    client.ask("MULTI")
    assert not current(client.connection.can_take_fast_path)
    assert client.ask("SET a 2") == QUEUED
    assert client.ask("EXEC") == [OK]
    assert client.connection.can_take_fast_path
    client.ask("WATCH a")
    assert client.connection.can_take_fast_path
    assert client.ask("GET a") == b"2"


def test_random_commands_use_the_watched_keys() -> None:
    assert {b"a", b"b", b"c", b"key:1"} <= set(KEYS)
    assert DATABASES >= 2


def test_hello_changes_the_protocol_of_the_replies_after_it(client: Client) -> None:
    lines = ["multi", "config get hz", "hello 3", "config get hz", "exec"]
    [before, hello, after] = [client.call(*line.encode().split()) for line in lines][-1]
    assert (before, type(hello), after) == ([b"hz", b"10"], dict, {b"hz": b"10"})


@pytest.mark.slow
@pytest.mark.parametrize("at", [1, 2])
@pytest.mark.parametrize("first", ["ping", "set a 1"])
def test_hello_changes_the_protocol_of_replies_about_data(
    make_cluster: Callable[..., Cluster], at: int, first: str
) -> None:
    client = make_cluster(voters=3, at=at).connect()
    client.ask("hset h a 1")
    lines = ["multi", first, "hgetall h", "hello 3", "hgetall h", "hello 2", "hgetall h", "hello 3", "exec"]
    assert client.pipeline(*lines)[-1][1::2] == [[b"a", b"1"], {b"a": b"1"}, [b"a", b"1"]]
    assert client.pipeline("multi", "hello 2", "hgetall h", "exec")[-1][1] == [b"a", b"1"]
