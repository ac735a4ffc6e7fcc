"""The options of `@effect` at import and in the harness, and the arguments that each attempt gets."""

from dataclasses import dataclass

import pytest
import trio

import raftkv
from raftkv.errors import CommandError
from raftkv.machine.declared.results import ResultNotRecorded
from raftkv.machine.effect_copies import with_own_arguments
from raftkv.testing import Harness

GIVES_UP = "durable=True, max_attempts=2, on_failure='failed'"


def declared(options=GIVES_UP, effect="async def call(self, key: str)", write="key: str", kind="write"):
    source = f"""
class Caller(raftkv.Machine):
    @raftkv.effect({options})
    {effect}: ...

    @raftkv.{kind}
    def failed(self, {write}) -> int | None: ...

Caller.commands  # an undefined name is reported at the first use
"""
    exec(source, {"raftkv": raftkv, "__name__": __name__})


@pytest.mark.parametrize(
    ("edit", "message"),
    [
        ({"options": "timeout_ms=0"}, "timeout_ms must be a positive"),
        ({"options": "timeout_ms=10**400"}, "timeout_ms must be a positive"),
        ({"options": "durable=True, max_attempts=True"}, "max_attempts must be a positive"),
        ({"options": "timeout_ms=5", "effect": "def call(self)"}, "only cancel an async method"),
        ({"options": "max_attempts=2"}, "needs durable=True"),
        ({"options": "durable=True, on_failure='failed'"}, "needs max_attempts"),
        ({"options": GIVES_UP.replace("'failed'", "'call'")}, "name of a @write method"),
        ({"kind": "read"}, "name of a @write method"),
        ({"kind": "write(wait_until=lambda self: 1)", "write": "timeout_ms: int"}, "without wait_until"),
        ({"write": "other: str = ''"}, "neither a parameter"),
        ({"write": "key: int"}, "must have the type str"),
        ({"write": "error: bytes"}, "must have the type str"),
        ({"write": "*key: str"}, "single argument"),
        ({"effect": "def call(self, error: str)", "write": "error: str"}, "ambiguous"),
        ({"effect": "def call(self, key)"}, "same annotation"),
        ({"effect": "def call(self, key: 'Later')"}, "define its types at module level"),
        ({"effect": "def call(self, key: str | None)"}, "may get None"),
        ({"effect": "def call(self, key: str | None)", "write": "key: str | None = None, error: str = ''"}, "get None"),
    ],
)
def test_a_mistake_is_refused_at_import(edit, message):
    with pytest.raises(raftkv.DeclarationError, match=f"Caller.call: .*{message}"):
        declared(**edit)


@pytest.mark.parametrize(("default", "warns"), [("", True), (" = 'a'", True), (" = None", False)])
def test_a_parameter_that_cannot_get_its_none_causes_a_warning(default, warns, caplog):
    declared("durable=True", write=f"*, text: str | None{default}")
    assert ("Caller.failed: raftkv.then cannot pass None for 'text'" in caplog.text) is warns


@dataclass
class Invoice:
    cents: int


class Biller(raftkv.Machine):
    failure: str = ""
    refuses: bool = False

    def __init__(self):
        self._sent = []

    @raftkv.write
    def request(self, effect: str) -> None:
        getattr(self, effect)(Invoice(1000))

    @raftkv.write
    def refuse(self, refuses: bool) -> None:
        self.refuses = refuses

    @raftkv.effect(durable=True, max_attempts=3, on_failure="failed")
    def bill(self, invoice: Invoice, note: str | None = None, *, effect_id: str) -> None:
        invoice.cents += 490
        self._sent.append((invoice.cents, effect_id))
        raise ConnectionError("with a secret")

    @raftkv.effect(durable=True, timeout_ms=1, max_attempts=2)
    async def hang(self, invoice: Invoice) -> None:
        self._sent.append(invoice)
        await trio.sleep_forever()

    @raftkv.effect(durable=True)
    def forget(self, invoice: Invoice) -> object:
        return [raftkv.then(self.refuse, True)]

    @raftkv.write
    def failed(self, error: str, /, effect_id: str, *, note: str | None = None, invoice: Invoice) -> None:
        if self.refuses:
            raise raftkv.Refused("not now")
        self.failure += f"{error} {effect_id} {note} {invoice.cents}"


def test_the_failure_write_gets_the_original_values_and_is_retried_without_the_call():
    harness = Harness(machine := Biller())
    harness.call("request", "bill")
    harness.call("refuse", 1)
    with pytest.raises(CommandError, match="not now"):
        harness.run_effects()
    harness.call("refuse", 0)
    assert [harness.run_effects(), harness.run_effects()] == [1, 0]
    effect_id = machine._sent[0][1]
    assert machine._sent == [(1490, effect_id)] * 3
    assert machine.failure == f"ConnectionError {effect_id} None 1000"
    assert harness.effects[0].arguments == (Invoice(1000),)


def test_timeouts_count_as_attempts(caplog):
    harness = Harness(machine := Biller())
    harness.call("request", "hang")
    assert harness.run_effects() == 1
    assert machine._sent == [Invoice(1000)] * 2
    assert caplog.text.count("'hang' has failed") == 1


def test_an_effect_that_does_not_return_its_result_fails_and_stays():
    harness = Harness(machine := Biller())
    harness.call("request", "forget")
    for _ in range(2):
        with pytest.raises(ResultNotRecorded, match="has not returned its value"):
            harness.run_effects()
    assert not machine.refuses


def test_an_argument_that_cannot_be_copied_gets_its_stored_form():
    effect = raftkv.Effect(name="a", durable=True, arguments=((1, {2}), [memoryview(b"a")]))
    kept, [stored] = with_own_arguments(effect).arguments
    assert (kept, type(stored)) == ((1, {2}), bytes)
