"""`raftkv check-code` compares the pending effects with edited parameters."""

import os

import pytest

import raftkv
from raftkv.archive.pending_effects import PendingEffects
from raftkv.machine.interface import Effect
from raftkv.machine.register import RegisterMachine
from raftkv.testing import check_code
from tests.support.code_as_text import edited, imported
from tests.support.embedding import FAST
from tests.support.forked import run_raftkv

PARAMETERS = "to: str, cents: int"
SHOP = f"""
from decimal import Decimal
import raftkv

class Shop(raftkv.Machine):
    @raftkv.write
    def order(self) -> None:
        self.pay("ann", 1999)

    @raftkv.effect(durable=True)
    def pay(self, {PARAMETERS}) -> None:
        pass
"""
CALLS = [Effect(name="pay", arguments=each, durable=True) for each in (("ann", 1999), (None, 5))]


def pending(directory, edits):
    return PendingEffects(imported(directory, edited(SHOP, edits)).Shop(), CALLS)


@pytest.mark.parametrize(
    ("parameters", "listed"),
    [
        ("to: str, euros: Decimal", "to (str) gets None or str, euros (Decimal) gets int"),
        ("cents, to: str | None, lang='en', *, effect_id", "cents gets None or str, to (str | None) gets int"),
        ("to: 'Later', cents, effect_id", "to (Later) gets None or str, cents gets int"),
        ("to, *rest", "to gets None or str, argument 2 gets int"),
    ],
)
def test_each_parameter_is_listed_with_its_stored_types(tmp_path, parameters, listed):
    found = pending(tmp_path, {PARAMETERS: parameters})
    assert (found.listed, found.problems) == ([f"2 calls of pay: {listed}"], [])


@pytest.mark.parametrize(
    "parameters", ["to", "to, cents, lang", "to, cents, *, lang", "to, *, cents=0", "to, effect_id"]
)
def test_a_wrong_number_of_arguments_is_a_problem(tmp_path, parameters):
    [problem] = pending(tmp_path, {PARAMETERS: parameters}).problems
    assert problem.startswith("2 pending calls of pay with 2 arguments would fail")


@pytest.mark.parametrize(
    ("declaration", "outcome", "problems"),
    [('@raftkv.renamed("pay", to="send")', "gets int", 0), ('@raftkv.removed("pay")', "discards", 0), ("", "lacks", 1)],
)
def test_an_effect_whose_name_is_gone(tmp_path, declaration, outcome, problems):
    found = pending(tmp_path, {"pay(": "send(", "class Shop": f"{declaration}\nclass Shop"})
    [line] = found.listed + found.problems
    assert outcome in line
    assert len(found.problems) == problems


def test_a_low_level_machine_has_only_positions():
    found = PendingEffects(RegisterMachine(), CALLS[:1])
    assert found.listed == ["1 call of pay: argument 1 gets str, argument 2 gets int"]


@pytest.mark.processes
@pytest.mark.long
async def test_the_check_of_a_stopped_member(tmp_path):
    data, shop = tmp_path / "data", imported(tmp_path, SHOP).Shop
    async with raftkv.open_server(shop, data=data, settings=FAST | {"effects.paused": True}) as server:
        await server.write("ORDER")
    assert check_code(data, shop) == []
    for parameters, exit_code in (("to, euros: Decimal", 0), ("to, euros: Decimal, lang", 1)):
        machine = f"{imported(tmp_path, edited(SHOP, {PARAMETERS: parameters})).__name__}:Shop"
        status, output = run_raftkv(
            "check-code", data, "--machine", machine, env=os.environ | {"PYTHONPATH": str(tmp_path)}
        )
        assert status == exit_code, output
        assert "pending: 1 call of pay: to gets str, euros (Decimal) gets int" in output
