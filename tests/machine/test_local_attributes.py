"""A write cannot assign to an attribute that is no field. `tests/own_code/` has the changes in place."""

import pytest

import raftkv
from raftkv.errors import MigrationFailed
from raftkv.testing import Harness


class Assigning(raftkv.Machine):
    def __init__(self):
        self.__total = 0

    @raftkv.write
    def add(self) -> None:
        self.__total += 1

    @raftkv.write
    def begin(self) -> None:
        self.data = {}

    @raftkv.write
    def caught(self) -> str:
        try:
            self.__total += 1
        except raftkv.StateError as error:
            return repr(error)
        return ""


def test_an_assignment_in_a_write_names_the_field_to_declare():
    with pytest.raises(raftkv.StateError, match=r"^Assigning\.__total is private, .* such as total: int = 0$"):
        Harness(Assigning).call("add")
    with pytest.raises(raftkv.StateError, match=r"such as data: raftkv\.Map\[str, int\]") as raised:
        Harness(Assigning).call("begin")
    assert "underscore" not in str(raised.value)


def assign(self):
    self.data = {}


@pytest.mark.parametrize(
    "body",
    [
        {"__init__": assign},
        {"setup": assign},
        {"version": 2, "fill": raftkv.migrate(version=2)(lambda self: assign(self))},
    ],
)
def test_no_error_advises_an_underscore(body):
    with pytest.raises(Exception, match=r"Shop\.data is not declared\. Keep data in a field") as raised:
        Harness(type("Shop", (Assigning,), body))
    assert raised.type in (raftkv.StateError, MigrationFailed)
    assert "underscore" not in str(raised.value)


def test_a_write_that_catches_the_error_gets_the_text_of_its_old_entries():
    assert Harness(Assigning).call("caught") == (
        b"StateError('Assigning._Assigning__total is not declared. If it is part of the state, annotate it in the class"
        b" body (_Assigning__total: int = 0). If not, give it a name with an underscore and set it in __init__')"
    )
