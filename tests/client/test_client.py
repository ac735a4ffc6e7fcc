"""The client against members that say anything: what is asked again, and what is certain afterwards."""

import threading
from typing import Any

import pytest
import trio
import trio.testing

import raftkv
from raftkv.client import dialler
from raftkv.client import pool as pool_module
from raftkv.client import session as session_module
from raftkv.commands.failures import LEADERSHIP_LOST, NO_LEADER, NO_SESSION, OUTBOX_FULL, OUTCOME_UNKNOWN, OVERLOADED
from raftkv.commands.replies import Error
from raftkv.errors import CommandError, NoAnswer, NoLeaderFound, NotDone, OutcomeUnknown, Overloaded, RaftkvError
from raftkv.machine.interface import DEFERRED
from tests.client.fake import CLOSE, SILENCE, FakeCluster, in_turn
from tests.support.ports import free_ports
from tests.support.waiting import TIMEOUT_S, let_run_until, wait_until

# ---- values and the command's own errors


async def test_values_and_arguments(one: FakeCluster) -> None:
    one.members[0].answer = lambda argv: [argv[1], 1, None, {b"a": 1.5}]
    async with raftkv.connect(one.addresses) as client:
        assert await client.call("GET", 12) == [b"12", 1, None, {b"a": 1.5}]
        with pytest.raises(TypeError, match="not list"):
            await client.call("GET", [1])  # type: ignore[arg-type]
        assert await client.call("GET", b"x") == [b"x", 1, None, {b"a": 1.5}]


async def test_false_is_a_value(one: FakeCluster) -> None:
    one.members[0].answer = in_turn(False, True, b"after")
    with trio.fail_after(10):
        async with raftkv.connect(one.addresses) as client:
            assert await client.call("GET", "a") is False
            assert await client.call("GET", "a") is True
            assert await client.call("GET", "a") == b"after"


async def test_an_error_reply_is_raised_and_not_asked_again(one: FakeCluster) -> None:
    one.members[0].answer = in_turn(Error("WRONGTYPE no"), Error("NOANSWER none"))
    async with raftkv.connect(one.addresses) as client:
        with pytest.raises(CommandError, match="WRONGTYPE no") as raised:
            await client.call("GET", "a")
        assert raised.value.code == "WRONGTYPE"
        with pytest.raises(NoAnswer):
            await client.call("GET", "a")
    assert len(one.members[0].asked) == 2


async def test_many_in_one_go_have_their_errors_in_place(one: FakeCluster) -> None:
    one.members[0].answer = in_turn(b"1", Error("ERR bad"), NO_LEADER, b"3", b"late")
    async with raftkv.connect(one.addresses) as client:
        outcomes = await client.call_many([("SET", "a", 1)] * 4)
    assert outcomes[0] == b"1"
    assert isinstance(outcomes[1], CommandError)
    assert outcomes[2:] == [b"late", b"3"]


# ---- certainly not done


@pytest.mark.parametrize("error", [NO_LEADER, LEADERSHIP_LOST, OUTBOX_FULL, OVERLOADED.in_group(2)])
async def test_what_is_certainly_not_done_is_tried_again(one: FakeCluster, error: Error) -> None:
    one.members[0].answer = in_turn(error, error, b"done")
    async with raftkv.connect(one.addresses) as client:
        assert await client.call("SET", "a", 1) == b"done"


async def test_in_the_end_it_is_told_that_it_was_not_done(idle_clock, one: FakeCluster) -> None:
    one.members[0].answer = in_turn(OUTBOX_FULL)
    async with raftkv.connect(one.addresses, retry_for_ms=50) as client:
        with pytest.raises(Overloaded, match="BUSY The outbox"):
            await client.call("SET", "a", 1)


async def test_nobody_there(one: FakeCluster) -> None:
    [port] = free_ports(1)
    async with raftkv.connect([f"127.0.0.1:{port}"], retry_for_ms=50) as client:
        with pytest.raises(NoLeaderFound, match="no member could be reached"):
            await client.call("SET", "a", 1)
    async with raftkv.connect([f"127.0.0.1:{port}", *one.addresses]) as client:
        assert await client.call("SET", "a", 1) == b"OK"


async def test_no_addresses() -> None:
    with pytest.raises(ValueError, match="at least one address"):
        async with raftkv.connect([]):
            pass


async def test_a_wrong_password_is_told_at_once(one: FakeCluster) -> None:
    one.members[0].password = b"secret"
    async with raftkv.connect(one.addresses, password="wrong") as client:
        with pytest.raises(CommandError, match="WRONGPASS"):
            await client.call("GET", "a")
    async with raftkv.connect(one.addresses, password="secret") as client:
        assert await client.call("GET", "a") == b"OK"


# ---- in doubt


@pytest.mark.parametrize("answer", [OUTCOME_UNKNOWN, CLOSE, b"raw:what is this\r\n"])
async def test_a_write_in_doubt_is_not_repeated(one: FakeCluster, answer: Any) -> None:
    one.members[0].answer = in_turn(answer, b"done")
    async with raftkv.connect(one.addresses) as client:
        with pytest.raises(OutcomeUnknown):
            await client.call("SET", "a", 1)
    assert len(one.members[0].asked) == 1


@pytest.mark.parametrize("answer", [OUTCOME_UNKNOWN, CLOSE, b"raw:what is this\r\n"])
async def test_a_read_in_doubt_is_asked_again(one: FakeCluster, answer: Any) -> None:
    one.members[0].answer = in_turn(answer, b"value")
    async with raftkv.connect(one.addresses) as client:
        assert await client.call("GET", "a") == b"value"


async def test_a_member_that_falls_silent_counts_as_gone(idle_clock, one: FakeCluster) -> None:
    one.members[0].answer = in_turn(SILENCE, b"value")
    async with raftkv.connect(one.addresses, silence_ms_max=50) as client:
        assert await client.call("GET", "a") == b"value"
    assert one.members[0].connections > 1


# ---- exactly once


async def test_a_write_in_doubt_is_repeated_under_its_number(one: FakeCluster) -> None:
    one.members[0].answer = in_turn(77, CLOSE, OUTCOME_UNKNOWN, b"first reply", b"closed")
    async with raftkv.connect(one.addresses, exactly_once=True) as client:
        assert await client.call("INCR", "a") == b"first reply"
    asked = one.members[0].asked
    assert asked[0][:2] == [b"RAFT.SESSION", b"OPEN"]
    assert asked[1:4] == [[b"RAFT.ONCE", b"77", b"1", b"INCR", b"a"]] * 3
    assert asked[4] == [b"RAFT.SESSION", b"CLOSE", b"77"]


async def test_a_session_that_has_ended_is_replaced_for_what_is_not_in_doubt(one: FakeCluster) -> None:
    one.members[0].answer = in_turn(77, NO_SESSION.format(session=77), 78, b"done", b"closed")
    async with raftkv.connect(one.addresses, exactly_once=True) as client:
        assert await client.call("INCR", "a") == b"done"
    assert one.members[0].asked[3] == [b"RAFT.ONCE", b"78", b"1", b"INCR", b"a"]


async def test_what_was_in_doubt_is_never_sent_in_another_session(one: FakeCluster) -> None:
    one.members[0].answer = in_turn(77, CLOSE, NO_SESSION.format(session=77), b"never")
    async with raftkv.connect(one.addresses, exactly_once=True) as client:
        with pytest.raises(OutcomeUnknown, match="in doubt before"):
            await client.call("INCR", "a")
    assert len(one.members[0].asked) == 3


@pytest.mark.parametrize("text", ["NOPERM no", "OOM no", "MISCONF no", "ERR too old; it was not carried out"])
async def test_a_refused_repeat_does_not_deny_the_first_attempt(one: FakeCluster, text: str) -> None:
    one.members[0].answer = in_turn(77, Error(text), CLOSE, Error(text), CLOSE, Error("WRONGTYPE no"))
    async with raftkv.connect(one.addresses, exactly_once=True) as client:
        with pytest.raises(CommandError, match=text):
            await client.call("INCR", "a")
        with pytest.raises(OutcomeUnknown, match="an earlier attempt may have been carried out"):
            await client.call("INCR", "a")
        with pytest.raises(CommandError, match="WRONGTYPE"):
            await client.call("INCR", "a")


async def test_a_session_whose_outcome_is_unknown_is_opened_again(one: FakeCluster) -> None:
    one.members[0].answer = in_turn(OUTCOME_UNKNOWN, 77, b"done")
    async with raftkv.connect(one.addresses, exactly_once=True) as client:
        assert await client.call("INCR", "a") == b"done"


@pytest.mark.parametrize("text", ["BUSY the lock is taken", "TRYAGAIN later"])
async def test_a_script_that_returns_its_own_error_was_executed(one: FakeCluster, text: str) -> None:
    one.members[0].answer = in_turn(NO_LEADER, DEFERRED, Error(text), b"twice")
    async with raftkv.connect(one.addresses) as client:
        with pytest.raises(CommandError, match=text):
            await client.call("EVAL", "...", 0)


async def test_an_unanswered_ping_is_repeated_like_a_read(one: FakeCluster) -> None:
    one.members[0].answer = in_turn(CLOSE, b"PONG")
    async with raftkv.connect(one.addresses) as client:
        assert await client.call("PING") == b"PONG"


async def test_reads_go_without_a_session(one: FakeCluster) -> None:
    async with raftkv.connect(one.addresses, exactly_once=True) as client:
        await client.call("GET", "a")
    assert one.members[0].asked == [[b"GET", b"a"]]


@pytest.mark.long
async def test_numbers_in_use_stay_within_what_members_remember(one: FakeCluster) -> None:
    def numbers() -> set[int]:
        return {int(argv[2]) for argv in one.members[0].asked if argv[0] == b"RAFT.ONCE"}

    one.members[0].answer = lambda argv: 77 if argv[0] == b"RAFT.SESSION" else SILENCE
    async with raftkv.connect(one.addresses, exactly_once=True) as client, trio.open_nursery() as nursery:
        for _ in range(100):
            nursery.start_soon(client.call, "INCR", "a")
        await let_run_until("64 are in flight", lambda: len(numbers()) >= 64)
        await trio.testing.wait_all_tasks_blocked(0.1)
        nursery.cancel_scope.cancel()
    assert numbers() == set(range(1, 65))


# ---- the leader


async def test_it_goes_to_the_leader_and_knows_everybody(three: FakeCluster) -> None:
    leader = three.members[0]
    async with raftkv.connect([three.members[2].address]) as client:
        await client.call("GET", "a")
        assert client.leader == leader.address
        assert set(client.addresses) == set(three.addresses)
    assert leader.asked == [[b"GET", b"a"]]
    assert three.members[2].asked == []


async def test_moved_is_followed(three: FakeCluster) -> None:
    old, new, _ = three.members
    async with raftkv.connect([old.address]) as client:
        await client.call("GET", "a")
        three.leader = new
        old.answer = lambda argv: Error(f"MOVED 1 {new.address}")
        assert await client.call("SET", "a", 1) == b"OK"
        assert client.leader == new.address
    assert new.asked == [[b"SET", b"a", b"1"]]


async def test_a_leader_that_cannot_be_reached_is_asked_through_others(three: FakeCluster) -> None:
    leader, other, _ = three.members
    leader.listening.cancel()
    await trio.testing.wait_all_tasks_blocked()
    async with raftkv.connect([other.address]) as client:
        assert await client.call("SET", "a", 1) == b"OK"
    assert other.asked == [[b"SET", b"a", b"1"]]


# ---- many tasks


@pytest.mark.slow
async def test_everybody_gets_their_own_reply_also_when_some_are_cancelled(one: FakeCluster) -> None:
    one.members[0].answer = lambda argv: argv[1]
    got: dict[int, Any] = {}

    async def ask(number: int) -> None:
        with trio.CancelScope() as scope:
            if number % 3 == 0:
                scope.cancel()
            got[number] = await client.call("GET", number)

    async with raftkv.connect(one.addresses) as client:
        await client.call("GET", "first")
        for _ in range(20):
            got.clear()
            async with trio.open_nursery() as nursery:
                for number in range(30):
                    nursery.start_soon(ask, number)
            assert got == {number: b"%d" % number for number in range(30) if number % 3}


@pytest.mark.parametrize("exactly_once", [False, True])
async def test_concurrent_calls_share_a_packet(one: FakeCluster, exactly_once: bool) -> None:
    [member] = one.members
    member.answer = lambda argv: 1
    async with raftkv.connect(one.addresses, exactly_once=exactly_once) as client:
        await client.call("INCR", "a")
        member.packets = 0
        async with trio.open_nursery() as nursery:
            for _ in range(50):
                nursery.start_soon(client.call, "INCR", "a")
        assert member.packets < 10  # with checks of the leader on a busy machine


@pytest.mark.parametrize("has_numbers", [False, True])
async def test_a_cancelled_wait_for_numbers_holds_up_nobody(has_numbers: bool) -> None:
    session, scope = session_module.OnceSession(1), trio.CancelScope()

    async def take_all() -> None:
        with scope:
            await session.take_numbers(session_module.NUMBERS_MAX)

    first = await session.take_numbers(1)
    with trio.fail_after(TIMEOUT_S):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(take_all)
            await trio.testing.wait_all_tasks_blocked()
            nursery.start_soon(session.take_numbers, 1)
            await trio.testing.wait_all_tasks_blocked()
            assert len(nursery.child_tasks) == 2  # the second does not overtake the first
            scope.cancel()
            if has_numbers:
                session.give_back(*first)


async def test_a_pool_has_no_more_connections_than_said(one: FakeCluster) -> None:
    async with raftkv.connect(one.addresses, pool_size=3, requests_max=2) as client, trio.open_nursery() as nursery:
        for _ in range(50):
            nursery.start_soon(client.call, "GET", "a")
    assert one.members[0].connections <= 3


async def test_the_certain_and_the_uncertain_of_one_pipeline(one: FakeCluster) -> None:
    one.members[0].answer = in_turn(b"1", CLOSE, b"again")
    async with raftkv.connect(one.addresses) as client:
        outcomes = await client.call_many([("SET", "a", 1), ("SET", "b", 1), ("GET", "a")])
    assert outcomes[0] == b"1"
    assert isinstance(outcomes[1], OutcomeUnknown)
    assert outcomes[2] == b"again"


# ---- threads


async def test_threads_call_at_the_same_time(one: FakeCluster) -> None:
    one.members[0].answer = lambda argv: argv[1]

    def work() -> list[Any]:
        with raftkv.connect_sync(one.addresses) as client:
            assert client.call_many([("GET", 1), ("GET", 2)]) == [b"1", b"2"]
            return [client.call("GET", number) for number in range(20)]

    results: list[list[Any]] = []

    async def in_thread() -> None:
        results.append(await trio.to_thread.run_sync(work))

    async with trio.open_nursery() as nursery:
        for _ in range(3):
            nursery.start_soon(in_thread)
    assert results == [[b"%d" % number for number in range(20)]] * 3


def test_a_wrong_use_is_told_where_it_is_made() -> None:
    with pytest.raises(ValueError, match="at least one address"), raftkv.connect_sync([]):
        pass


async def test_closing_ends_the_calls_of_other_threads(one: FakeCluster) -> None:
    one.members[0].answer = lambda argv: SILENCE
    ends: list[str] = []

    def ask(client: raftkv.SyncClient) -> None:
        for _ in range(2):
            try:
                client.call("SET", "a", 1)
            except RaftkvError as error:
                ends.append(type(error).__name__)

    def work() -> None:
        with raftkv.connect_sync(one.addresses, silence_ms_max=3_600_000) as client:
            thread = threading.Thread(target=ask, args=(client,))
            thread.start()
            wait_until("the call is in flight", lambda: one.members[0].asked)
        thread.join()

    with trio.fail_after(TIMEOUT_S):
        await trio.to_thread.run_sync(work)
    assert ends == ["OutcomeUnknown", "NotDone"]


# ---- faults that were there once


async def cancel_soon(scope: trio.CancelScope) -> None:
    for _ in range(20):
        await trio.lowlevel.checkpoint()
    scope.cancel()


@pytest.mark.long
async def test_one_callers_time_limit_does_not_put_others_in_doubt(one: FakeCluster) -> None:
    """Once, a caller that was cancelled while it wrote closed the connection of all."""
    async with raftkv.connect(one.addresses) as client:
        await client.call("GET", "first")
        async with trio.open_nursery() as nursery:
            with trio.CancelScope() as scope:
                nursery.start_soon(cancel_soon, scope)
                await client.call("SET", "large", b"x" * 100_000_000)
            assert await client.call("SET", "after") == b"OK"
    assert one.members[0].connections == 1


async def test_more_numbered_writes_than_a_session_has_room_for(one: FakeCluster) -> None:
    """Once, a call waited for numbers that it held itself. So did two calls that each held a part."""
    one.members[0].answer = lambda argv: 77 if argv[0] == b"RAFT.SESSION" else argv[2]
    async with raftkv.connect(one.addresses, exactly_once=True) as client:
        with trio.fail_after(TIMEOUT_S):
            async with trio.open_nursery() as nursery:
                for _ in range(3):
                    nursery.start_soon(client.call_many, [("INCR", "a")] * 100)
    numbers = [int(argv[2]) for argv in one.members[0].asked if argv[0] == b"RAFT.ONCE"]
    assert sorted(numbers) == list(range(1, 301))


async def test_another_member_is_asked_when_the_leader_hangs(
    idle_clock, three: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A machine without power closes no connection. To find that out may take longer than `retry_for_ms`."""
    monkeypatch.setattr(dialler, "CONNECT_S_MAX", 0.2)
    leader, other, _ = three.members
    async with raftkv.connect([leader.address], silence_ms_max=100, retry_for_ms=50) as client:
        await client.call("GET", "a")
        assert client.leader == leader.address
        leader.answer, leader.login_delay_s = lambda argv: SILENCE, 1000
        three.leader = other
        assert await client.call("GET", "a") == b"OK"
        assert client.leader == other.address


async def test_a_leader_that_cannot_be_reached_does_not_slow_each_call(
    idle_clock, three: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As from outside of a container network, where the leader's address leads nowhere. An attempt takes 0.2 s, so the
    next one is due only after 2 s."""
    monkeypatch.setattr(dialler, "CONNECT_S_MAX", 0.2)
    monkeypatch.setattr(pool_module, "LOOK_FOR_LEADER_S", 0)
    leader, other, _ = three.members
    leader.login_delay_s = 1000
    async with raftkv.connect([other.address]) as client:
        await client.call("GET", "a")
        for _ in range(10):
            await client.call("GET", "a")
    assert 1 <= leader.connections < 5


async def test_a_new_leader_is_found_while_the_old_one_still_forwards(
    three: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(pool_module, "CHECK_LEADER_S", 0.0)
    async with raftkv.connect(three.addresses) as client:
        await client.call("GET", "a")
        three.leader = three.members[1]

        async def is_found() -> bool:
            await client.call("GET", "a")
            return client.leader == three.members[1].address

        await let_run_until("the new leader is found", is_found)


async def test_a_member_that_is_full_is_passed_over(three: FakeCluster) -> None:
    full, *_ = three.members
    three.leader = three.members[1]
    full.refusal = Error("ERR max number of clients reached")
    async with raftkv.connect([full.address], retry_for_ms=20) as client:
        with pytest.raises(NoLeaderFound, match="max number of clients"):
            await client.call("SET", "a", 1)
    for _ in range(5):
        async with raftkv.connect(three.addresses) as client:
            assert await client.call("SET", "a", 1) == b"OK"


async def test_the_client_survives_a_changed_password(one: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """Once, the task that keeps the session open failed, and took the program's own tasks with it."""

    def answer(argv: list[bytes]) -> Any:
        if argv[0] == b"RAFT.ONCE":
            return b"OK"
        return 77 if argv[1] == b"OPEN" else CLOSE

    monkeypatch.setattr(session_module, "TTL_MS", 30)
    one.members[0].answer = answer
    async with raftkv.connect(one.addresses, exactly_once=True) as client:
        await client.call("SET", "a", 1)
        one.members[0].password = b"new"
        await let_run_until("the task was refused", lambda: one.members[0].wrong_passwords)
        with pytest.raises(CommandError, match="WRONGPASS"):
            await client.call("SET", "a", 1)


async def test_a_read_without_an_answer_is_certainly_not_done(idle_clock, one: FakeCluster) -> None:
    one.members[0].answer = lambda argv: CLOSE
    async with raftkv.connect(one.addresses, retry_for_ms=20) as client:
        with pytest.raises(NotDone, match="no answer"):
            await client.call("GET", "a")


async def test_only_what_surely_reads_is_repeated(one: FakeCluster) -> None:
    """A command that is not in the table may be a write of newer members, and one without flags may change something:
    RAFT.NODE REMOVE, done twice, says that there is no such member."""
    one.members[0].answer = lambda argv: CLOSE
    async with raftkv.connect(one.addresses) as client:
        for name in ("NEWER", "RAFT.NODE"):
            with pytest.raises(OutcomeUnknown):
                await client.call(name, "a")
    assert len(one.members[0].asked) == 2


@pytest.mark.parametrize(
    "words",
    [
        (),
        ("MULTI",),
        ("select", 1),
        ("CLIENT", "REPLY", "OFF"),
    ],
)
async def test_commands_that_would_disturb_other_tasks_are_refused(one: FakeCluster, words: tuple[Any, ...]) -> None:
    async with raftkv.connect(one.addresses) as client:
        with pytest.raises(ValueError, match=r"changes the connection|needs a name"):
            await client.call_many([("SET", "a", 1), words])
        assert await client.call("CLIENT", "LIST") == b"OK"
    assert one.members[0].asked == [[b"CLIENT", b"LIST"]]


@pytest.mark.parametrize("address", ["localhost", "host:port", "127.0.0.1:0", "http://127.0.0.1:7001"])
async def test_a_wrong_address_is_told_at_once(address: str) -> None:
    with pytest.raises(ValueError, match=r"is not|is neither|brackets"):
        async with raftkv.connect([address]):
            pass


async def test_a_closed_client_says_so(one: FakeCluster) -> None:
    async with raftkv.connect(one.addresses) as client:
        pass
    with pytest.raises(NotDone, match="the client is closed"):
        await client.call("GET", "a")
    assert one.members[0].connections == 0


async def test_a_member_killed_in_the_middle_of_a_huge_reply(one: FakeCluster) -> None:
    huge = b"x" * 10_000_000
    one.members[0].answer = in_turn(b"raw:$10000000\r\n" + huge[:5_000_000], huge)
    one.members[0].closes_after_raw = True
    async with raftkv.connect(one.addresses) as client:
        assert await client.call("GET", "a") == huge
    assert one.members[0].connections == 2
