"""Data outside of fields is refused, and so is what would make a decoded value differ between members."""

import ast
import importlib
import re
import threading
from contextlib import suppress
from pathlib import Path

import pytest

import raftkv
from raftkv.errors import CommandError
from raftkv.machine.declared.declaration_error import DeclarationError
from raftkv.machine.determinism.data_guard import suspected_changes
from raftkv.machine.determinism.load_check import refusals_at_load
from raftkv.machine.determinism.watched_writes import Sampling
from raftkv.redis.machine import RedisMachine
from raftkv.server.machine_loading import ready
from raftkv.settings import Settings
from raftkv.testing import Harness
from tests.support.code_as_text import imported

ROOT = Path(__file__).parents[2]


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
    module = imported(directory, "import pydantic, raftkv\nfrom dataclasses import dataclass, field\n")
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
    return [*refusals_at_load(machine), *(suspected_changes(machine) if isinstance(machine, raftkv.Machine) else ())]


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


CACHED = """
import functools, raftkv

@functools.cache
def rate_of(machine):
    return machine.rate

class Shop(raftkv.Machine):
    rate: int = 1

    def _plain(self):
        return self.rate

    {decorator}
    def _rate(self):
        return {result}
"""


@pytest.mark.parametrize(
    ("decorator", "result"),
    [
        ("@functools.cache", "self.rate"),
        ("@functools.lru_cache(5)", "self._plain()"),
        ("@functools.cached_property", "self.rate"),
        ("", "rate_of(self)"),
    ],
)
def test_a_cache_of_the_state_is_refused_at_import(tmp_path, decorator, result):
    imported(tmp_path, CACHED.format(decorator=decorator, result="7"))
    with pytest.raises(DeclarationError, match="is cached, but uses the field rate"):
        imported(tmp_path, CACHED.format(decorator=decorator, result=result))


NAMESAKE = """
import threading, raftkv

sent = []

def deliver():
    sent.append(1)

class Mail(raftkv.Machine):
    sent: int = 0

    @raftkv.write
    def mark(self) -> None:
        self.sent += 1
        thread = threading.Thread(target=threading.deliver)  # as if an effect ran meanwhile
        thread.start()
        thread.join()
"""


def test_a_variable_with_the_name_of_an_attribute_is_left_alone(tmp_path, monkeypatch):
    module = imported(tmp_path, NAMESAKE)
    monkeypatch.setattr(threading, "deliver", module.deliver, raising=False)
    Harness(module.Mail).call("mark")
    assert module.sent == [1]


POST_INIT = """
import dataclasses, itertools, time, uuid, raftkv

@dataclasses.dataclass(frozen={frozen})
class Row:
    id: str = ""

    def __post_init__(self):
        object.__setattr__(self, "id", {value})

class Shop(raftkv.Machine):
    rows: raftkv.Map[str, Row]

    @raftkv.write
    def put(self) -> str:
        self.rows["a"] = Row()
        return self.rows["a"].id

    @raftkv.read
    def get(self) -> str:
        return self.rows["a"].id
"""


@pytest.mark.parametrize("frozen", [True, False])
def test_post_init_may_draw_only_in_a_fallback(tmp_path, frozen):
    def harness_of(value):
        return Harness(imported(tmp_path, POST_INIT.format(frozen=frozen, value=value)).Shop)

    harness = harness_of("self.id or str(uuid.uuid4())")
    assert harness.call("put") == harness.call("get")
    for value in ("time.strftime('%Y')", "str(time.time() > 0)"):
        with pytest.raises(CommandError, match=r"calls time\..*Every member runs __post_init__"):
            harness_of(value).call("put")
    with pytest.raises(Exception, match="would change at each restart" if frozen else "would be read as"):
        harness_of("self.id + 'x'").call("put")
