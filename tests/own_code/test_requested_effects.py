"""A requested effect runs with its arguments, or the class or the write is refused."""

import pytest

import raftkv
from raftkv.commands.replies import OK
from raftkv.testing import Harness
from tests.support.code_as_text import edited, imported
from tests.support.previous_format import previous_format

SHOP = """
from collections.abc import Sequence
import raftkv

SENT = []

class Shop(raftkv.Machine):
    @raftkv.write
    def order(self) -> None:
        self.mail(("ann", "EUR"))

    @raftkv.write
    def mailed(self) -> None:
        self.context.publish("done", "ann")

    def helper(self) -> None:
        self.context.publish("done", "ann")

    @raftkv.effect(durable=True)
    async def mail(self, to: tuple[str, str]):
        SENT.append(to)
        return raftkv.then(self.mailed)
"""
EFFECT = "    @raftkv.effect(durable=True)\n    async def mail(self, "
OF_MODULE = "\n@raftkv.effect(durable=True)\ndef send(to): SENT.append(to)\n"
MISPLACED = {
    "staticmethod": edited(SHOP, {EFFECT: "    @staticmethod\n" + EFFECT.removesuffix("self, ")}),
    "classmethod": edited(SHOP, {EFFECT: "    @classmethod\n" + EFFECT}),
    "function": edited(SHOP, {"self.mail((": "send(("}) + OF_MODULE,
}
UNTYPED = edited(SHOP, {": tuple[str, str]": ""})


@pytest.mark.parametrize(("annotation", "sent"), [("tuple[str, str]", tuple), ("Sequence[str]", list)])
def test_a_plain_method_gets_its_annotated_arguments(tmp_path, annotation, sent):
    module = imported(tmp_path, edited(SHOP, {"tuple[str, str]": annotation}))
    harness = Harness(module.Shop)
    harness.call("ORDER")
    harness.run_effects()
    assert (module.SENT, harness.messages) == ([sent(["ann", "EUR"])], [(b"done", b"ann")])


@pytest.mark.parametrize("place", MISPLACED)
def test_a_write_that_calls_any_other_effect_fails(tmp_path, place):
    module = imported(tmp_path, MISPLACED[place])
    with pytest.raises(raftkv.StateError, match="is an effect, but no plain method"):
        Harness(module.Shop).call("ORDER")
    assert not module.SENT


@pytest.mark.parametrize("source", [UNTYPED, edited(SHOP, {"tuple[str, str]": "object"})], ids=["none", "object"])
def test_a_tuple_that_would_become_a_list_fails_the_write(tmp_path, source):
    with pytest.raises(TypeError, match="turn a tuple into a list"):
        Harness(imported(tmp_path, source).Shop).call("ORDER")


@pytest.mark.parametrize("line", ['self.context.publish("done", to)', "self.helper()", "lambda: self.context.date"])
def test_an_effect_that_uses_the_context_is_refused(tmp_path, line):
    with pytest.raises(raftkv.DeclarationError, match=r"Shop\.mail uses self\.context.*publish in the write"):
        imported(tmp_path, edited(SHOP, {"SENT.append(to)": line}))


@pytest.mark.parametrize("source", [UNTYPED, MISPLACED["function"]], ids=["tuple", "function"])
@previous_format()
def test_entries_in_data_format_12_keep_their_results(make_cluster, tmp_path, source):
    module = imported(tmp_path, edited(source, {"SENT.append(to)": "pass"}))
    assert make_cluster(machine_class=f"{module.__name__}:Shop").connect().ask("ORDER") in (OK, b"OK")
