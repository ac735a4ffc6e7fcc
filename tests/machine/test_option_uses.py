"""An option is replicated if a write can depend on it, and local if only an effect does."""

import dataclasses
import sys
import textwrap
from importlib.util import module_from_spec, spec_from_file_location

import pytest

import raftkv
from raftkv.machine.options import Options
from raftkv.machine.register import RegisterMachine
from raftkv.redis.machine import RedisMachine

PROGRAM = """
import dataclasses, functools, logging, math, raftkv
import tests.support.pricing
from json import dumps
from tests.support import pricing

log, TABLE, SCALE = logging.getLogger(), dict(), 1

def checked(value):
    if value < 0:
        raise ValueError(value)
    return int(value)

def configure(machine, value):
    machine._ms = value

def fill(table, value):
    table[0] = value

def unwrapped(function):
    return lambda self: function(self)

@dataclasses.dataclass(frozen=True)
class Row:
    number: int

class Policy:
    def __init__(self, machine):
        self.machine = machine

    def due(self):
        return self.machine._minutes

class Base(raftkv.Machine):
    due_at: raftkv.Map[str, int]

    def __init__(self, for_write=0, for_effect=0):
        self._ms, self._text = for_write, for_effect

    def _set(self, value):
        self._ms = value

class Holds(Base):
    def __init__(self, minutes: int = 1, limit: int = 1):
        self._limit = limit
        self._table = dict()
{init}

    @raftkv.effect
    def mail(self):
        return self._minutes, self._text, self.indent, self.shared()

    @raftkv.write
    def hold(self) -> None:
        count = checked(math.ceil(self._limit)) + self._table.count
        log.info(dumps([count, self._ms, self.__ms, self._indirect, TABLE, SCALE]))
        self.mail()

{more}
"""

STORED = "self._minutes = minutes\n"

DERIVED = [
    "self._ms = minutes * 60_000",
    "self._ms: int = self._minutes * 60_000",
    "self.__ms = minutes",
    "seconds = minutes * 60; self._ms = seconds * 1000",
    "self._text, self._ms = divmod(minutes, 60)",
    "self._ms = [minutes * each for each in (1, 2)]",
    "self._ms = lambda: minutes",
    "self._ms = lambda: self._minutes",
    "self._ms = lambda: self._late\nself._late = minutes",
    "def ms(): return minutes\nself._ms = ms",
    "if minutes > 5: self._ms = 1",
    "if minutes > 5: self._set(1)",
    "if minutes > 5: return\nself._ms = 1",
    "if limit: super().__init__(minutes)",
    "self._table[0] = minutes",
    "self._table.setdefault(0, []).append(minutes)",
    "table = self._table; table[0] = minutes",
    "steps = []; self._ms = steps; steps.append(minutes)",
    "fill(self._table, minutes)",
    "TABLE.update(minutes=minutes)",
    "global SCALE; SCALE = minutes",
    "type(self)._ms = minutes",
    "self._set(minutes)",
    "configure(self, minutes)",
    "setattr(self, '_ms', minutes)",
    "super().__init__(minutes * 60_000)",
    "super().__init__(*[minutes])",
    "super().__init__(**dict(for_write=minutes))",
    "Base.__init__(self, for_write=minutes)",
    "self._ms = Policy(self)",
    "self._ms = locals()['minutes']",
]

CHECKED_OR_CONVERTED = [
    STORED + "if minutes > self._limit: raise ValueError('{} > {}'.format(minutes, limit))",
    STORED + "assert minutes <= limit",
    STORED + "checked(minutes)",
    STORED + "log.debug('%d %d', minutes, self._limit)",
    STORED + "self._ms = limit; log.info('%d %d', minutes, self._ms)",
    STORED + "log.log(logging.INFO, '%d %s', minutes, self._table.get(0))",
    STORED + "print(minutes, self._table)",
    STORED + "if not minutes: return\nself._text = 'later'",
    STORED + "self._text = pricing.label(Policy(None), minutes)",  # the write uses another `count`
    "self._minutes = checked(minutes); self._ms = checked(limit)",
    "self._minutes, self._ms = math.ceil(minutes), 2 * limit",
    "self._minutes = min(minutes, self._limit)",
    "self._text = f'{minutes} minutes'",
    "self._text = [minutes * each for each in (1, 2)]; self._ms = [each for each in (1, 2)]",
    "count = minutes or 5; self._minutes = count",
    "type(self).indent = minutes",  # the code of `dumps` has this name
    "super().__init__(limit, minutes)",
    "super().__init__(for_effect=minutes, for_write=limit)",
]

SHARED = [
    "Policy.rate = minutes",
    "type(self).rate = minutes",
    "self.__class__.rate = minutes",
    "pricing.tax_percent = minutes",
    "pricing.DISCOUNTS['all'] = minutes",
    "pricing.update(tax_percent=minutes)",
]

USED_INDIRECTLY = [
    "@functools.cached_property\ndef _indirect(self): return self._minutes",
    "@functools.cache\ndef _indirect(self): return self._minutes",
    "@staticmethod\ndef _indirect(machine): return machine._minutes",
    "@unwrapped\ndef _indirect(self): return self._minutes",
    "def _indirect(self): return getattr(self, '_minutes')",
    "def _indirect(self): return Policy(self).due()",
    "@raftkv.write(name='other')\ndef info(self) -> int: return self._minutes",
    "@raftkv.timer('due_at')\ndef shared(self, key: str): print(self._minutes)",
    "version = 2\n@raftkv.migrate(version=2)\ndef shared(self): print(self._minutes)",
]

HIDDEN_USES = [
    "def _indirect(self, unit='minutes'): return getattr(self, f'_{unit}')",
    "def _indirect(self): return [getattr(self, each) for each in TABLE]",
    "def _indirect(self): return vars(self)['_minutes']",
    "def _indirect(self): return self.__dict__['_minutes']",
    "def _indirect(self): return '{0._minutes}'.format(self)",
    "def _indirect(self): return self._policy.due_of(self)",
]


def recorded(machine):
    options = Options(machine)
    return [*options.to_record(options.in_use)]


@pytest.fixture
def holds(tmp_path, monkeypatch):
    def create(init, more="", *, has_source=True):
        text = PROGRAM.format(init=textwrap.indent(init, " " * 8), more=textwrap.indent(more, " " * 4))
        path = tmp_path / "holds.py"
        module = module_from_spec(spec_from_file_location("holds", path))
        if has_source:
            path.write_text(text)
        monkeypatch.setitem(sys.modules, "holds", module)
        exec(compile(text, path, "exec"), vars(module))
        return module.Holds()

    return create


@pytest.mark.parametrize("has_source", [True, False])
@pytest.mark.parametrize("statements", DERIVED)
def test_it_is_replicated_if_a_write_uses_a_derived_value(holds, statements, has_source):
    assert recorded(holds(STORED + statements, has_source=has_source)) == ["limit", "minutes"]


@pytest.mark.parametrize("method", USED_INDIRECTLY)
def test_it_is_replicated_if_a_write_uses_it_indirectly(holds, method):
    assert recorded(holds(STORED, method)) == ["limit", "minutes"]


@pytest.mark.parametrize("method", HIDDEN_USES)
def test_a_write_that_may_hide_a_use_causes_a_warning(holds, method):
    assert Options(holds(STORED, method)).undecided == ["minutes"]
    assert Options(holds(STORED, method + "\nreplicated_options = ('limit',)")).undecided == []


def test_a_recorded_option_stays_replicated_without_a_warning(holds):
    options = Options(holds(STORED))
    assert options.undecided == ["minutes"]
    options.use(options.in_use, keeps_state=False)
    assert ([*options.to_record(options.in_use)], options.undecided) == (["limit", "minutes"], [])


@pytest.mark.parametrize("module", ["pricing", "tests.support.pricing"])
def test_functions_are_followed_into_other_modules(holds, module):
    machine = holds(f"{STORED}{module}.configure(minutes)", f"def _indirect(self): return {module}.gross(1)")
    assert recorded(machine) == ["limit", "minutes"]


@pytest.mark.parametrize("statement", SHARED)
@pytest.mark.parametrize(("attribute", "expected"), [("_shown", ["limit", "minutes"]), ("_minutes", ["limit"])])
def test_an_attribute_of_a_class_or_module_is_replicated_unless_an_effect_uses_it(
    holds, statement, attribute, expected
):
    read = "@raftkv.read\ndef show(self) -> int: return self._shown"
    assert recorded(holds(f"self.{attribute} = minutes\n{statement}", read)) == expected


@pytest.mark.parametrize("statements", CHECKED_OR_CONVERTED)
def test_it_stays_local_if_it_is_checked_or_converted_for_an_effect(holds, statements):
    assert recorded(holds(statements)) == ["limit"]


@pytest.mark.parametrize(
    ("statements", "is_local"),
    [
        (STORED, True),
        ("self._ms, self._minutes = limit, minutes", True),
        ("self._minutes, self._ms, self._a, self._b = minutes, limit, 1, 2", True),
        (STORED + "self._ms = dict(minutes=1)", True),
        (STORED + "self._ms = [self._limit for _ in (1, 2)]", True),
        (STORED + "super().__init__(limit)", True),
        ("self._minutes = self._ms = minutes", False),
        ("self._minutes = minutes or 5", False),
        ("other = minutes; self._minutes = other; self._ms = other", False),
    ],
)
def test_without_the_source_it_is_local_if_it_is_only_stored(holds, statements, is_local):
    assert ("minutes" not in recorded(holds(statements, has_source=False))) == is_local


def test_the_generated_constructor_of_a_dataclass_only_stores():
    @dataclasses.dataclass(eq=False, repr=False)
    class Mailer(RegisterMachine):
        worker: int = 0
        limit: int = 0

        def handle_write(self, context, commands):
            return [self.limit]

        def run_effect(self, effect, effect_id):
            return self.worker, self.limit

    assert recorded(Mailer()) == ["limit"]


def test_the_code_of_the_redis_machine_uses_no_option_of_a_subclass():
    class Mailer(RedisMachine):
        def __init__(self, worker: int = 0):
            self._worker = worker
            super().__init__()

        def run_effect(self, effect, effect_id):
            return self._worker

    assert recorded(Mailer()) == []


def test_every_text_causes_a_warning():
    class Greeter(raftkv.Machine):
        def __init__(self, greeting: str = "hello", host: str = "mail"):
            self._greeting, self._loud, self._url = greeting, greeting.upper(), f"smtp://{host}"

        @raftkv.write
        def greet(self) -> str:
            return self._loud

        @raftkv.effect
        def mail(self):
            return self._greeting, self._url

    assert Options(Greeter()).undecided == ["greeting", "host"]
