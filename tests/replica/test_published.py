"""Messages that the state machine publishes while it applies entries. Every member gets them as events."""

import pytest

from raftkv.machine.interface import Context
from raftkv.redis.machine import RedisMachine
from raftkv.replica.events import Published
from tests.replica.alone import Alone

PUBLISH_TWICE = b"redis.call('PUBLISH', 'a', KEYS[1]) return redis.call('SPublish', 'b', 'after')"
AFTER = (b"b", b"after", True)


def messages(member: Alone) -> list[tuple[bytes, bytes, bool]]:
    """Return the messages since the last call."""
    events = [event for event in member.take_events() if isinstance(event, Published)]
    return [message for event in events for message in event.messages]


def test_scripts_publish_in_order_and_always_get_0_subscribers() -> None:
    member = Alone(RedisMachine())
    assert member.write(b"EVAL", PUBLISH_TWICE, b"1", b"one") == 0
    assert member.write(b"EVAL", PUBLISH_TWICE, b"1", b"two") == 0
    assert messages(member) == [(b"a", b"one", False), AFTER, (b"a", b"two", False), AFTER]


@pytest.mark.parametrize("version", [10, 11])
def test_scripts_of_all_releases_know_spublish(version: int) -> None:
    """All members must execute a script in the same way during a rolling upgrade."""
    context = Context(index=1, term=1, time_ms=1, seed=1, version=version)
    script = b"local reply = redis.pcall('SPUBLISH', 'a', 'b') return reply == 0 and 0 or string.sub(reply.err, 5)"
    assert RedisMachine().handle_write(context, [[b"EVAL", script, b"0"]]) == [0]


def test_a_restart_does_not_publish_old_messages_again() -> None:
    member = Alone(RedisMachine())
    member.write(b"EVAL", PUBLISH_TWICE, b"1", b"old")
    member.restart(RedisMachine())
    assert messages(member) == []
    member.write(b"EVAL", PUBLISH_TWICE, b"1", b"new")
    assert messages(member) == [(b"a", b"new", False), AFTER]
