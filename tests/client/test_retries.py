"""Whom the retry loop asks, when it pauses, and when it stops."""

import trio

from raftkv.client.retries import MemberRotation, ToolClock
from tests.support.tool_clock import VirtualClock

ROUNDS = [("a", 0), ("b", 0), ("a", 1), ("b", 1), ("a", 2)]


def test_members_are_asked_in_turn_with_a_pause_after_each_round():
    clock = VirtualClock()
    assert [(address, clock.now_s()) for address in MemberRotation("aba", 1, clock).attempts(2)] == ROUNDS


async def test_the_loop_is_the_same_with_trio(autojump_clock):
    members = MemberRotation("ab", 1, ToolClock(trio.current_time))
    assert [(address, trio.current_time()) async for address in members.attempts(2)] == ROUNDS
    assert [address async for address in MemberRotation([], 1).attempts(2)] == []


def test_members_that_redirect_to_each_other_cause_no_busy_loop():
    clock, asked = VirtualClock(), []
    members = MemberRotation("ac", 1, clock)
    for address in members.attempts(2):
        asked.append((address, clock.now_s()))
        members.prefer("b" if address == "a" else "a")
    assert asked == ROUNDS


def test_the_next_series_begins_at_once_with_the_member_that_answered():
    clock = VirtualClock()
    members = MemberRotation("abc", 1, clock)
    assert "b" in members.attempts()
    assert (list(members.attempts(0)), clock.pauses) == (["b"], [])


def test_progress_extends_the_deadline():
    clock = VirtualClock()
    members = MemberRotation("a", 1, clock)
    for _ in members.attempts(5):
        if clock.now_s() == 4:
            members.note_progress()
    assert clock.now_s() == 9
