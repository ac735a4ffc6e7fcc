"""The leader looks up the answers to reads while their read round is still in flight. Each request must get its own
answers."""

from raftkv.commands.command import Kind
from raftkv.machine.interface import IN_DATABASE_0
from raftkv.redis.machine import RedisMachine
from raftkv.replica.reads import ROUND_WEIGHT_MAX
from raftkv.replica.request import INTERNAL, Request
from tests.replica.alone import Alone, Catch


def hold_back(lone: Alone) -> None:
    """Do not confirm any read round until `let_go`."""
    node = lone.replica.node
    node.begin_read_round = lambda: node.confirmed_round + 1  # type: ignore[method-assign]


def let_go(lone: Alone) -> None:
    lone.replica.node.confirmed_round += 1
    lone.replica.reads.serve()


def send(lone: Alone, *argv: bytes, size_bytes: int = 1) -> Catch:
    responder = Catch()
    lone.replica.submit(Request(Kind.READ, [list(argv)], IN_DATABASE_0, size_bytes, responder, INTERNAL))
    return responder


def test_the_answer_is_looked_up_before_the_round_is_confirmed() -> None:
    lone = Alone(RedisMachine())
    lone.write(b"SET", b"a", b"1")
    hold_back(lone)
    read = send(lone, b"GET", b"a")
    lone.run()
    assert read.replies is None, "the read round is not confirmed yet"
    assert not lone.replica.can_answer, "the answer has been looked up, so there is nothing more to do"
    let_go(lone)
    assert read.replies == [b"1"]


def test_after_a_read_times_out_the_other_answers_are_looked_up_again() -> None:
    """Otherwise each of the other reads would get the answer of the read before it."""
    lone = Alone(RedisMachine())
    lone.write(b"SET", b"a", b"1")
    lone.write(b"SET", b"b", b"2")
    hold_back(lone)
    late = send(lone, b"GET", b"a")
    lone.now_ms += 50
    lone.replica.on_clock(lone.now_ms)
    other = send(lone, b"GET", b"b")
    lone.replica.on_quiet()
    lone.run()
    assert [request.responder for request in lone.replica.reads.give_up_older_than(lone.now_ms)] == [late]
    let_go(lone)
    assert (late.replies, other.replies) == (None, [b"2"])


def test_long_reads_of_many_clients_are_not_answered_together() -> None:
    """Otherwise sixty clients that sort a long list would hold up everybody for seconds, and some would get an error,
    because the reads of a round share the limits of work."""
    lone = Alone(RedisMachine())
    hold_back(lone)
    long = [send(lone, b"GET", b"a", size_bytes=ROUND_WEIGHT_MAX + 1) for _ in range(3)]
    short = send(lone, b"GET", b"a")
    lone.run()
    let_go(lone)
    assert [read.replies is not None for read in (*long, short)] == [False, False, False, True]
    lone.replica.on_quiet()
    lone.run()
    let_go(lone)
    assert [read.replies is not None for read in long] == [True, False, False]


def test_a_very_long_read_does_not_use_up_the_work_that_others_may_do() -> None:
    """Once, a client that repeated such a DUMP was refused at once, but nearly all reads of others got -BUSY."""
    lone = Alone(RedisMachine())
    lone.write(b"SETRANGE", b"long", b"536870911", b"x")
    lone.write(b"SET", b"a", b"text")
    command = [b"DUMP", b"long"]
    send(lone, *command, size_bytes=lone.replica.machine.steps_of(command, 0))
    other = send(lone, b"GETRANGE", b"a", b"0", b"1")
    lone.run()
    assert other.replies == [b"te"]
