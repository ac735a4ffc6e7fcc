"""What a row of `table.py` consists of, and what each row has to show."""

import re
from collections.abc import Callable
from typing import Any, NamedTuple

import raftkv

Call = Callable[..., Any]


class Use(NamedTuple):
    """User code, and how a client uses it.

    code: a class or an extension at the top level of a module. All `Machine` classes that load share three members, as
        the bases of one class. So their commands and fields need unique names, and `__init__` must call `super()`.
    write, read: command lines, in which KEY stands for a new lowercase word. The read shows what the write stored.
    refusal: a pattern for the error. Empty: the write succeeds.
    at_load: the code is refused when it is loaded.
    only_before_outcomes: the refusal holds only in data format 12.
    """

    code: type[raftkv.StateMachine] | raftkv.Extension
    write: str = ""
    read: str = ""
    refusal: str = ""
    at_load: bool = False
    only_before_outcomes: bool = False

    @property
    def with_outcomes(self) -> Use:
        return Use(self.code, self.write, self.read) if self.only_before_outcomes else self

    @property
    def shares_members(self) -> bool:
        return isinstance(self.code, type) and issubclass(self.code, raftkv.Machine) and not self.at_load

    def __str__(self) -> str:
        return self.code.name


class Row(NamedTuple):
    """mistake: None if correct code is all that it takes to meet the fault."""

    mistake: Use | None
    twin: Use


class Witness:
    """Writes with one `Use`, and checks that no acknowledged write changes or vanishes, and no refused one appears."""

    def __init__(self, use: Use) -> None:
        self._use = use
        self._stored: dict[str, Any] = {}

    def write(self, call: Call) -> None:
        use, key = self._use, "k" * (len(self._stored) + 1)
        before = self._read(call, key)
        try:
            call(*use.write.replace("KEY", key).split())
        except Exception as error:
            if not use.refusal:
                raise AssertionError(f"{use} is refused") from error
            assert re.search(use.refusal, str(error)), f"{use} is refused for another reason: {error}"  # noqa: PT017
            assert self._read(call, key) == before, f"a refused write of {use} has changed the data"
        else:
            assert not use.refusal, f"{use} is not refused"
            assert self._read(call, key) != before, f"the read of {use} does not show its write"
        self._stored[key] = self._read(call, key)

    def check(self, call: Call) -> None:
        assert {key: self._read(call, key) for key in self._stored} == self._stored, f"{self._use} has other data"

    def _read(self, call: Call, key: str) -> Any:
        return call(*self._use.read.replace("KEY", key).split())
