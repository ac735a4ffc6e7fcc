"""What a trial finds and leaves behind, and when the leader runs one."""

from __future__ import annotations

import ast
import importlib
import logging
import re
import threading
import uuid
from contextlib import suppress
from pathlib import Path
from typing import Annotated

import msgspec
import pytest

import raftkv
from raftkv.errors import CommandError
from raftkv.machine.determinism.load_check import refusals_at_load
from raftkv.machine.determinism.trial import Trials, is_in_trial
from raftkv.redis.machine import RedisMachine
from raftkv.replica.write_trials import Sampling
from raftkv.server.machine_loading import ready
from raftkv.settings import Settings
from raftkv.testing import Harness
from tests.own_code import determinism
from tests.support.code_as_text import imported
from tests.support.embedding import FAST
from tests.support.waiting import let_run_until

ROOT = Path(__file__).parents[2]


class Door(raftkv.Machine):
    opened: int = 0
    guests: raftkv.Map[str, str]

    @raftkv.write
    def open(self) -> int:
        self.opened += 1
        return self.opened

    @raftkv.write
    def enter(self, name: str) -> None:
        self.guests[name] = str(uuid.uuid4()) if self.opened % 2 else "waits"

    @raftkv.write
    def repeat(self, times: Annotated[int, msgspec.Meta(le=3)]) -> None:
        if times > 3:
            raise KeyboardInterrupt  # it ends the test, also in a trial

    @raftkv.read
    def guest(self, name: str) -> str | None:
        return self.guests.get(name)


def is_refusal(reply):
    return "'enter' is refused, and nothing was changed" in str(reply)


@pytest.fixture
def doors(make_cluster):
    return make_cluster(voters=3, machine=f"{__name__}:Door")


@pytest.mark.parametrize("member", [1, 2])
def test_a_write_is_tried_after_those_before_it_in_its_entry(doors, member):
    client = doors.connect(at=member)
    replies = client.pipeline("enter a", "open", "enter b", "open", "enter c", "guest b", "guest c")
    assert list(map(is_refusal, replies[:5])) == [False, False, True, False, False]
    assert (replies[3], replies[5:]) == (2, [None, b"waits"])
    doors.advance(100)
    assert len({replica.machine.state_hash() for replica in doors.replicas.values()}) == 1


def test_a_write_is_tried_after_the_entries_in_flight(make_cluster):
    doors = make_cluster(voters=3, machine=f"{__name__}:Door", raft_proposals_inflight_max="4")
    first, second = doors.connect(), doors.connect()
    doors.cut_off_only({2, 3})
    first.send([b"open"])
    assert is_refusal(second.ask("enter a"))
    assert doors.replicas[1].machine.opened == 0


def test_a_transaction_is_refused_as_a_whole(doors):
    client = doors.connect()
    assert is_refusal(client.pipeline("multi", "open", "enter a", "exec")[-1])
    assert client.ask("open") == 1


def test_a_repeat_in_a_session_gets_its_first_reply(doors):
    client = doors.connect()
    session = client.ask("RAFT.SESSION OPEN")
    assert client.ask(f"RAFT.ONCE {session} 1 enter a") == raftkv.OK
    client.ask("open")
    assert client.ask(f"RAFT.ONCE {session} 1 enter a") == raftkv.OK
    assert is_refusal(client.ask(f"RAFT.ONCE {session} 2 enter b"))


def test_a_command_that_violates_a_constraint_is_not_tried(doors):
    assert "times must be" in str(doors.connect().ask("repeat 4"))


@pytest.mark.slow
async def test_the_write_that_an_effect_returns_is_tried(tmp_path, caplog):
    class Invites(Door):
        @raftkv.write
        def invite(self) -> None:
            self.opened = 1
            self.send()

        @raftkv.effect(durable=True)
        def send(self) -> raftkv.Then:
            return raftkv.then(self.enter, "a")

    async with raftkv.open_server(Invites, data=tmp_path, settings=FAST) as server:
        await server.write("invite")
        await let_run_until("it is refused", lambda: is_refusal(caplog.text))
        assert await server.read("guest", "a") is None


def test_a_refusal_is_logged_once(doors, caplog):
    client = doors.connect()
    client.pipeline("open", "enter a", "enter b")
    assert list(map(is_refusal, caplog.messages)) == [True]


def test_a_write_logs_only_its_real_execution(caplog):
    Harness(determinism.Logs).call("logs", "a")
    assert caplog.messages == ["storing a"]


def test_other_threads_log_during_a_trial(caplog):
    class Waits(raftkv.Machine):
        @raftkv.write
        def pause(self) -> None:
            if is_in_trial.get():
                thread = threading.Thread(target=logging.getLogger("other").warning, args=("heard",))
                thread.start()
                thread.join()

    Harness(Waits).call("pause")
    assert set(caplog.messages) == {"heard"}


OUTSIDE = """
import collections, types, raftkv

class Slotted:
    __slots__ = ("value",)

class Plain:
    total = 0

class Own(dict):
    pass

def counter():
    count = 0
    def step():
        nonlocal count
        count += 1
    return step

def remember(name, seen=[]):
    seen.append(name)

def same(value):
    return value

data = {data}

class Shop(raftkv.Machine):
    @raftkv.write
    def change(self) -> None:
        alias = same(data)
        {change}
"""


@pytest.mark.parametrize(
    ("data", "change", "shown"),
    [
        ("{'a': 1}", "alias['a'] = 2", "data"),
        ("Own(a=1)", "alias.clear()", "data"),
        ("collections.OrderedDict(a=1, b=2)", "alias.move_to_end('a')", "data"),
        ("collections.Counter('aab')", "alias.update('a')", "data"),
        ("collections.defaultdict(list, a=[])", "alias['a'].append(1)", "data"),
        ("collections.deque([1], maxlen=1)", "alias.append(2)", "data"),
        ("({1},)", "alias[0].add(2)", "data"),
        ("bytearray(1)", "alias[0] = 1", "data"),
        ("[[1]]", "alias[0].pop(); raise raftkv.Refused('no')", "data"),
        ("types.SimpleNamespace(value=1)", "alias.value = 2", "data"),
        ("Slotted()", "alias.value = 1", "hasattr(data, 'value')"),
        ("Plain()", "alias.total += 1", "vars(data).copy()"),
        ("Plain", "alias.total += 1", "data.total"),
        ("counter()", "alias()", "data.__closure__[0].cell_contents"),
        ("remember", "alias('a')", "data.__defaults__"),
    ],
)
def test_a_change_through_an_alias_is_refused_and_undone(tmp_path, data, change, shown):
    module = imported(tmp_path, OUTSIDE.format(data=data, change=change))
    before = repr(eval(shown, vars(module)))
    with pytest.raises(CommandError, match="which no snapshot holds"):
        Harness(module.Shop).call("change")
    assert repr(eval(shown, vars(module))) == before


def test_an_exception_that_would_stop_a_member_leaves_nothing_of_a_trial():
    class Deep(Door):
        @raftkv.write
        def dive(self) -> None:
            self.guests["a"] = "dives"
            raise RecursionError

    trials = Trials(machine := Deep())
    context = raftkv.Context(index=1, term=1, time_ms=5, seed=1)
    assert trials.mistake_in(trials.writes[b"dive"], [b"dive"], lambda: context) is None
    assert (dict(machine.guests), machine.time_ms) == ({}, 0)


def sampled_share(duration_ms, interval_ms, calls=10_000):
    sampling, count = Sampling(), 0
    for call in range(calls):
        if sampling.takes_call(now_ms := int(call * interval_ms)):
            sampling.on_sampled(now_ms, duration_ms, methods=1)
            count += 1
    return count / calls


def test_samples_take_all_calls_at_a_low_rate_and_few_otherwise():
    assert sampled_share(0.2, interval_ms=100) == 1
    assert 0.01 < sampled_share(0.2, interval_ms=0.5) < 0.04
    assert sampled_share(100, interval_ms=60_000) <= 0.01


def test_a_uuid_and_the_date_come_from_the_entry():
    first, second, third = (raftkv.Context(index=index, term=1, time_ms=1500, seed=7) for index in (1, 1, 2))
    assert first.uuid4() == second.uuid4() != third.uuid4()
    assert first.uuid4().version == 4
    assert str(first.date) == str(raftkv.ReadContext(1500).date) == "1970-01-01 00:00:01.500000+00:00"


def code_of_page(page: Path, directory: Path):
    """Run the imports and definitions of a page, and yield its machines and extensions. Fragments are left out."""
    blocks = re.findall(r"(?ms)^```python\n(.*?)^```", page.read_text("utf-8"))
    module = imported(directory, "import raftkv\nfrom dataclasses import dataclass, field\n")
    for number, block in enumerate(blocks):
        path = directory / f"{page.stem}-{number}.txt"
        path.write_text(block, "utf-8")
        with suppress(SyntaxError):
            for node in ast.parse(block).body:
                is_definition = isinstance(node, ast.Import | ast.ImportFrom | ast.ClassDef | ast.FunctionDef)
                if is_definition or re.match(r"\w+ = (raftkv\.Extension\(|[\[{\d])", ast.unparse(node)):
                    with suppress(Exception):
                        exec(compile(ast.Module([node], []), path, "exec"), vars(module))
                    yield from declared_in(module)


def declared_in(module):
    for value in vars(module).values():
        is_machine = isinstance(value, type) and issubclass(value, raftkv.StateMachine)
        if isinstance(value, raftkv.Extension) or (is_machine and value.__module__ == module.__name__):
            yield value


def findings_in(code):
    if isinstance(code, raftkv.Extension):
        return refusals_at_load(ready(RedisMachine(), Settings(), [code]))
    machine = code.__new__(code)
    with suppress(TypeError):  # it needs options
        machine.__init__()
    writes = Trials(machine).writes.values() if isinstance(machine, raftkv.Machine) else ()
    return [*refusals_at_load(machine), *(each for write in writes for each in write.suspected)]


LAZY = """
__lazy_modules__ = ["lazy_prices"]
import raftkv
from lazy_prices import price

class Shop(raftkv.Machine):
    total: int = 0

    @raftkv.write
    def buy(self) -> int:
        self.total += price()
        return self.total
"""


def test_a_write_may_be_the_first_use_of_a_lazy_import(tmp_path, monkeypatch):
    (tmp_path / "lazy_prices.py").write_text("def price(): return 7")
    monkeypatch.syspath_prepend(tmp_path)
    assert Harness(imported(tmp_path, LAZY).Shop).call("BUY") == 7


@pytest.mark.slow
def test_no_example_and_no_class_of_the_manual_has_a_finding(tmp_path):
    paths = (
        path
        for path in (ROOT / "examples").rglob("*.py")
        if re.search(r"Machine\)|Extension\(", path.read_text("utf-8"))
    )
    names = (".".join(path.relative_to(ROOT).with_suffix("").parts) for path in paths)
    examples = {code for name in names for code in declared_in(importlib.import_module(name))}
    pages = [ROOT / "README.md", *(ROOT / "docs").glob("[gor]*/*.md")]
    of_manual = {code for page in pages for code in code_of_page(page, tmp_path)}
    assert len(examples) >= 9
    assert len(of_manual) >= 15
    assert [finding for code in examples | of_manual for finding in findings_in(code)] == []
