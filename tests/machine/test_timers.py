"""`@raftkv.timer` without a cluster: which rows fire, in which order, and what a failure does."""

from decimal import Decimal

import pytest

import raftkv
from raftkv.machine.declared.machine import timers_of
from raftkv.machine.declared.migrations import try_migrations
from raftkv.machine.interface import Context
from raftkv.testing import Harness
from raftkv.testing.conformance import check
from tests.support.reminders import Fixed, Migrated, Reminders


def at(time_ms, **more):
    return Context(index=time_ms, term=1, time_ms=time_ms, seed=1, **more)


def entry(machine, time_ms, *lines, **more):
    machine.handle_write(context := at(time_ms, **more), [line.encode().split() for line in lines])
    return context


def test_a_timer_can_be_set_moved_and_cancelled():
    harness = Harness(machine := Reminders())
    for name, after_ms in [("b", 10), ("a", 10), ("moved", 5), ("cancelled", 5), ("moved", 20)]:
        harness.invoke(Reminders.remind, name, after_ms)
    harness.invoke(Reminders.cancel, "cancelled")
    harness.advance(ms=9)
    assert machine.notes() == []
    harness.advance(ms=1)
    assert machine.notes() == ["a", "b"]
    harness.advance(ms=100)
    assert (machine.notes(), len(machine.due)) == (["a", "b", "moved"], 0)


def test_an_entry_fires_500_timers_before_its_commands_however_many_parts_it_has():
    entry(machine := Reminders(), 1, "remind_many 1200 1")
    context = at(2)
    for part in (context.part(0, 1).part(0, 1), context.part(1, 2), context):
        machine.handle_write(part, [[b"note", b"command"]])
    assert machine.notes() == [f"{number:05}" for number in range(500)] + ["command"] * 3


def test_the_order_is_deadline_then_map_then_key_after_on_time():
    class Both(Migrated):
        def setup(self):
            self.due.update(z=1, a=2)
            self.again.update(b=2, late=9)

        def deadline_ms(self):
            return None if self.log else 2

        def on_time(self):
            self.note("on_time")

    (machine := Both()).init()
    entry(machine, 5)
    entry(machine, 9)
    assert [each.split()[0] for each in machine.notes()] == ["on_time", "z", "b", "a", "late"]


def test_a_row_that_a_timer_changes_waits_for_a_later_entry():
    class Restless(Reminders):
        def ring(self, name):
            self.note(name)
            if name == "a":
                self.due.update(a=0, b=0)
                self.due.pop("c", None)

    entry(machine := Restless(), 1, *(f"remind {name} 1" for name in "abcd"))
    entry(machine, 2)
    assert machine.notes() == ["a", "d"]


@pytest.mark.parametrize(("name", "kind"), [("raises", ZeroDivisionError), ("refuses", RuntimeError)])
def test_a_failed_timer_is_undone_and_postponed_and_delays_no_other(name, kind):
    entry(machine := Reminders(), 1, f"remind {name} 1", "remind z 1")
    [(source, error)] = entry(machine, 5).exceptions
    assert (source, type(error), timers_of(machine).failing) == ("timer ring", kind, "ring")
    assert (machine.notes(), dict(machine.due)) == (["z"], {name: 60_005})
    entry(machine, 60_005, version=2)
    assert (machine.notes(), timers_of(machine).failing) == (["z", name], "")


@pytest.mark.parametrize("kind", [MemoryError, RecursionError])
def test_an_error_of_one_member_is_no_replicated_failure(kind):
    class Exhausted(Reminders):
        def ring(self, name):
            raise kind

    entry(machine := Exhausted(), 1, "remind a 1")
    with pytest.raises(kind):
        entry(machine, 2)


def test_a_timer_has_no_session_and_delays_no_reply():
    class Fetching(Reminders):
        def ring(self, name):
            self.fetch(str(self.context.session))

    entry(machine := Fetching(), 1, "remind a 1")
    context = entry(machine, 2, "request b", session=7)
    assert [(each.arguments, each.before_reply) for _, each in context.effects] == [(("0",), False), (("b",), True)]
    assert context.session == 7


def test_the_trial_of_a_migration_fires_nothing_and_leaves_the_index_as_it_was():
    entry(machine := Migrated(), 1, "remind a 1")
    assert try_migrations(machine, at(5), 1, 2) == ""
    assert (machine.notes(), timers_of(machine).deadline_ms) == ([], 2)


def test_a_key_with_several_forms_fires_alike_after_a_restore():
    class Ringing:
        due: raftkv.Map[Decimal, int]
        rung: str = ""

        @raftkv.timer("due")
        def ring(self, key):
            self.rung += str(key)

    class Prices(Ringing, raftkv.Machine):
        def setup(self):
            self.due[Decimal("1.0")] = 9
            self.due[Decimal("1.00")] = 5

    (machine := Prices()).init()
    (restored := Prices()).restore(machine.snapshot())
    assert entry(machine, 5).digests == entry(restored, 5).digests
    assert machine.rung == restored.rung == "1.0"


def test_users_keep_all_ordinary_names():
    class Own(Reminders):
        timers: int = 0
        _timers = "mine"

        @raftkv.read
        def settings(self) -> str:
            return self._timers

    harness = Harness(machine := Own())
    harness.invoke(Own.remind, "a", 5)
    harness.advance(ms=5)
    assert (machine.notes(), harness.invoke(Own.settings)) == (["a"], "mine")


def methods():
    async def waits(self, key): ...
    def other_key(self, key: int): ...

    yield "ring", "missing", lambda self, key: None, "needs a field"
    yield "ring", "log", lambda self, key: None, "needs a field"
    yield "second", "due", lambda self, key: None, "already has the timer ring"
    for method in (lambda self: None, lambda self, key, more: None, lambda self, key: (yield), waits, other_key):
        yield "ring", "due", method, "takes self and a key"
    yield "on_time", "spare", lambda self, key: None, "name is taken"
    yield "ring", "due", raftkv.write(lambda self, key: None), "a method of its own"
    yield "ring", waits, waits, "the name of its Map"


@pytest.mark.parametrize(("name", "field", "method", "error"), list(methods()))
def test_a_wrong_declaration_fails_at_import(name, field, method, error):
    fields = {"spare": raftkv.Map[str, int]}
    with pytest.raises(raftkv.DeclarationError, match=error):
        type("Wrong", (Reminders,), {"__annotations__": fields, name: raftkv.timer(field)(method)})


class Bounded(Fixed):
    remind_many = cancel = None

    def remind(self, name: str, after_ms: int) -> None:
        super().remind(name, after_ms % 1000)


class Forgetful(Bounded):
    def __init__(self):
        self._rung = []

    def ring(self, name):
        self._rung.append(name)
        self.note(str(len(self._rung)))


@pytest.mark.long
def test_the_conformance_check_runs_timers():
    check(Bounded, processes=0)
    with pytest.raises(Exception, match="data stays in fields"):
        check(Forgetful, processes=0)
