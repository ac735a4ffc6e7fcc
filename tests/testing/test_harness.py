"""The harness for users' unit tests."""

import pytest

import raftkv
from examples.bloom import add, bloom, exists
from raftkv.errors import CommandError, ConfigError
from raftkv.testing import Harness


class Alarm(raftkv.Machine):
    next_ms: int | None = None

    def __init__(self, every_ms: int = 100) -> None:
        self._every_ms = every_ms

    @raftkv.write
    def arm(self) -> float:
        self.next_ms = self.time_ms + self._every_ms
        return self.context.random.random()

    @raftkv.write
    def fail(self, on_purpose: bool) -> None:
        self.arm()
        self.ring(0)
        raise raftkv.Refused("NOPE no") if on_purpose else KeyError("bug")

    @raftkv.read
    def now(self) -> int:
        return self.context.date_ms

    @raftkv.effect
    def ring(self, at_ms: int) -> None:
        raise AssertionError("effects are only recorded")

    def deadline_ms(self):
        return self.next_ms

    def on_time(self):
        self.ring(self.time_ms)
        self.arm()


def test_timers_fire_at_their_own_times():
    harness = Harness(Alarm, time_ms=1000)
    harness.invoke(Alarm.arm)
    harness.advance(ms=350)
    assert [effect.arguments for effect in harness.effects] == [(1100,), (1200,), (1300,)]
    assert harness.invoke(Alarm.now) == harness.time_ms == 1350


def test_a_timer_that_stays_due_is_reported():
    harness = Harness(Alarm(every_ms=0))
    harness.invoke(Alarm.arm)
    with pytest.raises(raftkv.StateError, match="on_time must remove"):
        harness.advance(ms=1)


@pytest.mark.parametrize(("on_purpose", "error"), [(True, CommandError), (False, KeyError)])
def test_a_failed_command_is_rolled_back(on_purpose, error):
    alarm = Alarm()
    harness = Harness(alarm)
    with pytest.raises(error):
        harness.invoke(Alarm.fail, on_purpose)
    assert (alarm.next_ms, harness.effects) == (None, [])


def test_the_seed_determines_random_numbers():
    first, again, other = (Harness(Alarm, seed=seed).call("ARM") for seed in (1, 1, 2))
    assert first == again != other


def test_extensions_work_with_the_newest_redis_commands_and_ttls():
    harness = Harness(extensions=[bloom, "examples.stock:stock"])
    harness.call("HSETEX", "shop", "PX", 50, "FIELDS", 1, "pen", 3)
    assert harness.call("EVAL", "return redis.call('STOCK.RESERVE', KEYS[1], 'pen', 1)", 1, "shop") == 2
    assert harness.invoke(add, b"seen", b"a") is True
    harness.call("PEXPIRE", "seen", 100)
    harness.advance(ms=60)
    assert harness.call("PTTL", "seen") == 40
    harness.advance(ms=41)
    assert harness.invoke(exists, b"seen", b"a") is False
    assert harness.call("BLPOP", "nothing", 0) is None


def test_misuse_gets_clear_errors():
    harness = Harness(Alarm)
    with pytest.raises(CommandError, match="unknown command"):
        harness.call("NONSENSE")
    with pytest.raises(CommandError, match="wrong number"):
        harness.call("ARM", 1)
    with pytest.raises(ValueError, match="at least 0"):
        harness.advance(ms=-1)
    with pytest.raises(ConfigError, match="extensions add to the Redis commands"):
        Harness(Alarm, extensions=[bloom])
    with pytest.raises(ConfigError, match="extensions="):
        Harness(bloom)
