"""`invoke` passes arguments and results as a direct call of the method would."""

import enum
from collections.abc import Generator, Mapping, Sequence
from typing import Annotated, Any, Literal, NamedTuple, NewType, TypedDict

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

import raftkv
from examples.locks import Locks
from raftkv.commands.replies import Error, Reply, SetReply, Simple, Verbatim
from raftkv.errors import CommandError
from raftkv.machine.declared.typed_calls import TypedCall
from raftkv.testing import Harness


class Color(enum.StrEnum):
    RED = "red"


class Level(enum.IntEnum):
    HIGH = 2


class Row(NamedTuple):
    name: str
    size: int


class Totals(TypedDict):
    name: str
    rows: list[Row]


class Mirror(raftkv.Machine):
    @raftkv.read
    def show(
        self,
        raw: bytes,
        text: str = "t",
        ratio: float = 0.5,
        *,
        force: bool = False,
        on: bool = True,
        command: int | None = None,
    ) -> str:
        return repr((raw, text, ratio, force, on, command))

    @raftkv.read
    def many(self, first: int | None = None, *rest: str) -> str:
        return repr((first, rest))


OPTIONS = {
    "text": st.text() | st.just("FORCE"),
    "ratio": st.floats(allow_nan=False),
    "force": st.booleans(),
    "on": st.booleans(),
    "command": st.none() | st.integers(-(2**63), 2**63 - 1),
}


@pytest.mark.long
@settings(suppress_health_check=[HealthCheck.too_slow])
@given(st.binary(), st.fixed_dictionaries({}, optional=OPTIONS))
def test_arguments_arrive_unchanged(raw, options):
    assert Harness(Mirror).invoke(Mirror.show, raw, **options) == Mirror().show(raw, **options)


def test_variable_arguments_and_subclasses_of_plain_types():
    harness = Harness(Mirror)
    assert harness.invoke(Mirror.many, Level.HIGH, Color.RED, "b") == "(2, ('red', 'b'))"
    assert harness.invoke(Mirror.many, None) == "(None, ())"


@pytest.mark.parametrize(
    ("command", "arguments", "message"),
    [
        (Mirror.show, (), "Mirror.show.*missing.*'raw'"),
        (Mirror.show, ("text",), "'raw' must be bytes, not str"),
        (Mirror.show, (b"", None), "'text' must be str, not NoneType"),
        (Mirror.many, (None, "a"), "'first' needs a value if 'rest' has one"),
        (Mirror.setup, (), "is not a command"),
        (Mirror().many, (), "is not a command"),
        ("many", (), "is not a command"),
    ],
)
def test_wrong_calls_are_not_sent(command, arguments, message):
    with pytest.raises(TypeError, match=message):
        TypedCall(command, arguments, {})


def returned(annotation, value):
    class Returning(raftkv.Machine):
        @raftkv.write
        def give(self) -> annotation:
            return value

    return Harness(Returning).invoke(Returning.give)


@pytest.mark.parametrize(
    ("annotation", "value"),
    [
        (None, None),
        (str, "OK"),
        (bytes, b"\xff"),
        (bool, False),
        (float, 2.0),
        (str | None, None),
        (int | str, "1"),
        (str | bytes, b"a"),
        (str | bytes, b"\xff"),
        (bytes | str, b"a"),
        (int | Error, 1),
        (tuple[str, int] | None, ("é", 1)),
        (tuple[str, ...], ("a", "b")),
        (Sequence[str], ["a"]),
        (Mapping[str, list[tuple[bytes, str]]], {"a": [(b"b", "c")]}),
        (dict[int, str], {1: "a"}),
        (Literal["a", 1], "a"),
        (Color, Color.RED),
        (Level, Level.HIGH),
        (Totals, {"name": "a", "rows": [Row("b", 1)]}),
        (NewType("Name", str), "a"),
        (Annotated[str, "name"], "a"),
        (list[object], [b"a", 1]),
        (Any, b"a"),
        (Reply, [b"a", {b"b": 1}]),
        (Simple, Simple("FINE")),
        (Verbatim, Verbatim(b"text")),
    ],
)
def test_results_have_the_declared_type(annotation, value):
    assert repr(returned(annotation, value)) == repr(value)


@pytest.mark.parametrize(("annotation", "value"), [(int, "a"), (str, None), (tuple[int, int], (1,)), (Totals, {})])
def test_a_reply_of_another_type_says_that_the_command_was_executed(annotation, value):
    with pytest.raises(TypeError, match="'give' was executed, but its reply"):
        returned(annotation, value)


def test_a_reply_of_a_recursive_type_is_not_converted():
    assert returned(SetReply, SetReply(["a"])) == [b"a"]


def test_an_override_keeps_the_name_of_its_command():
    class Closed(Locks):
        def acquire(self, key: str, owner: str, *, ttl_ms: int) -> int:
            raise raftkv.Refused("closed")

    for command in (Closed.acquire, Locks.acquire):
        with pytest.raises(CommandError, match="closed"):
            Harness(Closed).invoke(command, "a", "b", ttl_ms=1)


def test_the_result_of_a_procedure_has_the_type_that_its_generator_returns():
    names = raftkv.Extension("names")

    @names.procedure
    def listed(client: raftkv.ClientHandle) -> Generator[None, None, list[str]]:
        yield
        return ["ann"]

    assert Harness(extensions=[names]).invoke(listed) == ["ann"]
