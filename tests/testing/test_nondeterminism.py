"""The conformance suite passes good extensions, and catches each bug of nondeterministic.py."""

import pytest

from examples.bloom import bloom
from examples.stock import stock
from raftkv.testing.conformance import ConformanceFailed, check
from tests.testing import nondeterministic
from tests.testing.test_conformance import ELSEWHERE, OUTSIDE, SAME, call

pytestmark = pytest.mark.long


@pytest.mark.parametrize("extension", [stock, bloom, nondeterministic.sound], ids=repr)
def test_good_extensions_pass(extension):
    check(extension)


@pytest.mark.parametrize("name", ["ClockInVersion2", "ChanceInSetup", "SetInEffect"])
def test_the_writes_and_reads_of_a_machine_need_not_be_deterministic(name):
    check(getattr(nondeterministic, name), entries=40, processes=1)


@pytest.mark.parametrize(
    ("name", "rule"),
    [
        ("clock", OUTSIDE),
        ("chance", OUTSIDE),
        ("salted", OUTSIDE),
        ("environment", OUTSIDE),
        ("counter", SAME),
        ("set_order", ELSEWHERE),
        ("reading", ELSEWHERE),
        ("encoding", ELSEWHERE),
        ("raising", "a command raises only Refused"),
        ("half_done", "an error leaves the state as it was"),
        ("guarded", "every command is reached"),
        ("ClockInMigration", OUTSIDE),
        ("UndeclaredState", "data stays in fields"),
        ("StateInArray", SAME),
    ],
)
def test_each_bug_is_caught(name, rule):
    with pytest.raises(ConformanceFailed) as caught:
        check(getattr(nondeterministic, name), processes=2 if rule == ELSEWHERE else 0)
    assert caught.value.rule == rule
    assert f"tests.testing.nondeterministic:{name} --seed 1" in str(caught.value)


def test_own_commands_reach_guarded_code():
    with pytest.raises(ConformanceFailed, match=r"time\.time"):
        check(nondeterministic.guarded, commands=lambda random: [b"guarded.stamp", b"key", b"please"])


def test_an_extension_without_a_module_needs_processes_0():
    local = nondeterministic.on_a_field("local", lambda db, key: 1)
    check(local, entries=20, processes=0)
    with pytest.raises(TypeError, match="top of a module"):
        check(local, entries=20)


def test_the_command_line_takes_an_extension():
    done = call("tests.testing.nondeterministic:clock")
    assert done.returncode == 1
    assert "db.date_ms" in done.stdout
