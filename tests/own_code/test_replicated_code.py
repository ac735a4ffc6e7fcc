"""Code that every member executes: lazy imports, the environment, the order of sets, and edits."""

import os
import subprocess
import sys

import pytest

import raftkv
from raftkv.errors import CommandError, ConfigError
from raftkv.machine.options import Options
from raftkv.server.embed import machine_factory
from raftkv.settings import Settings
from raftkv.testing import Harness
from tests.integration.deployment import Deployment
from tests.support.code_as_text import COUNTER, LOW_LEVEL_COUNTER, RECORDING_COUNTER, edited, imported, migrating
from tests.support.embedding import FAST

EXTENSION = """
import raftkv

STEP = 1
counter = raftkv.Extension("counter")

@counter.write
def add(db: raftkv.DatabaseHandle, key: str) -> int:
    return db.call("INCRBY", key, STEP)
"""
WRITES = {
    "StateMachine": (LOW_LEVEL_COUNTER, "        before = self.total\n"),
    "extension": (EXTENSION, '    return db.call("INCRBY", key, STEP)\n'),
    "migration": (migrating("pass"), "        pass\n"),
}
each_kind = pytest.mark.parametrize("kind", WRITES)


def code_with(directory, kind, head, line):
    """Return the arguments that load code whose write begins with `line`."""
    source, first = WRITES[kind]
    indentation = first[: -len(first.lstrip())]
    module = imported(directory, f"{head}\n{edited(source, {first: f'{indentation}{line}\n{first}'})}")
    return {"extensions": [module.counter]} if kind == "extension" else {"machine": module.Counter}


@pytest.fixture
def new_module(tmp_path, monkeypatch):
    """Write a module that can be imported, and return its name."""
    monkeypatch.syspath_prepend(tmp_path)

    def write(source):
        name = f"helper_{tmp_path.name}"
        (tmp_path / name).mkdir()
        (tmp_path / name / "__init__.py").write_text("")
        (tmp_path / name / "inner.py").write_text(source)
        return f"{name}.inner"

    return write


# ---- lazy imports and the environment


@each_kind
@pytest.mark.parametrize(
    ("head", "line", "text"),
    [
        ("lazy import uuid", "uuid.uuid7()", r"calls uuid\.uuid7"),
        ("lazy from HELPER import stamp", "stamp()", r"calls time\.time"),
        ("lazy import HELPER", "HELPER.remember()", "changes SEEN"),
        ("import os", "os.environ['REGION']", r"reads os\.environ"),
        ("lazy from os import getenv", "getenv('REGION')", r"reads os\.environ"),
    ],
)
def test_a_mistake_is_refused_at_the_load(tmp_path, new_module, kind, head, line, text):
    name = new_module("lazy import time\nSEEN = []\ndef stamp(): return time.time()\ndef remember(): SEEN.append(1)")
    with pytest.raises(ConfigError, match=text):
        Harness(**code_with(tmp_path, kind, head.replace("HELPER", name), line.replace("HELPER", name)))


@each_kind
@pytest.mark.parametrize(
    ("head", "line"),
    [("lazy import zlib\nlazy import not_installed", "zlib.crc32(b'')"), ("import os", "open(os.devnull).close()")],
)
def test_correct_code_loads(tmp_path, kind, head, line):
    harness = Harness(**code_with(tmp_path, kind, head, line))
    assert harness.call(*(("COUNTER.ADD", "n") if kind == "extension" else ("ADD",))) == 1


def test_an_option_that_a_lazy_helper_uses_is_replicated(tmp_path, new_module):
    name = new_module("def fee(machine): return machine._step")
    source = edited(
        COUNTER, {"+= STEP": "+= fee(self)", "get(self) -> int:": "shown(self) -> int:\n        self._step"}
    )
    source += f"\n    def __init__(self, step: int = 1): self._step = step\n\nlazy from {name} import fee"
    options = Options(machine_factory(imported(tmp_path, source).Counter, Settings(), ())[0]())
    assert list(options.to_record(options.in_use)) == ["step"]


def test_a_lazy_function_that_caches_the_state_is_refused(tmp_path, new_module):
    name = new_module("import functools\n@functools.cache\ndef total(machine): return machine.total")
    source = f"lazy from {name} import total\n" + edited(COUNTER, {"+= STEP": "= total(self)"})
    with pytest.raises(ConfigError, match="is cached, but uses the field total"):
        Harness(imported(tmp_path, source).Counter)


ROWS = """
import dataclasses, os, raftkv

@dataclasses.dataclass
class Row:
    text: str

    def __post_init__(self):
        self.text = TEXT

class Rows(raftkv.Machine):
    rows: raftkv.Map[str, Row]

    @raftkv.write
    def put(self) -> None:
        self.rows["a"] = Row("")
"""


def test_post_init_may_read_the_environment_only_as_a_fallback(tmp_path):
    Harness(imported(tmp_path, edited(ROWS, {"TEXT": "self.text or os.getenv('REGION', 'eu')"})).Rows).call("PUT")
    with pytest.raises(CommandError, match=r"reads os\.environ.*__post_init__"):
        Harness(imported(tmp_path, edited(ROWS, {"TEXT": "os.getenv('REGION', 'eu')"})).Rows).call("PUT")


# ---- sets


async def embed(directory, code, monkeypatch, *, is_fixed):
    monkeypatch.setattr("raftkv.server.supervisor.has_fixed_hash_seed", lambda: is_fixed)
    async with raftkv.open_server(**code, data=directory / "data", settings=FAST):
        pass


@each_kind
@pytest.mark.parametrize("line", ["list(set('ab'))", "next(iter(TIERS))", "max({'a', 'b'}, key=len)"])
async def test_an_embedded_member_refuses_a_set_without_a_fixed_seed(tmp_path, monkeypatch, kind, line):
    code = code_with(tmp_path, kind, "TIERS = {'a', 'b'}", line)
    with pytest.raises(ConfigError, match=r"uses the set .*PYTHONHASHSEED=0"):
        await embed(tmp_path, code, monkeypatch, is_fixed=False)
    await embed(tmp_path, code, monkeypatch, is_fixed=True)


@each_kind
async def test_a_set_whose_order_is_irrelevant_needs_no_seed(tmp_path, monkeypatch, kind):
    code = code_with(tmp_path, kind, "TIERS = {'a', 'b'}", "'a' in TIERS, sorted(set('ab')), len({'a', 'b'})")
    await embed(tmp_path, code, monkeypatch, is_fixed=False)


async def test_the_same_holds_for_post_init(tmp_path, monkeypatch):
    rows = imported(tmp_path, edited(ROWS, {"TEXT": "''.join(set(self.text))"})).Rows
    with pytest.raises(ConfigError, match="uses the set"):
        await embed(tmp_path, {"machine": rows}, monkeypatch, is_fixed=False)


def python(*arguments, cwd=None, **variables):
    kept = {name: value for name, value in os.environ.items() if not name.startswith("PYTHON")}
    command = [sys.executable, *arguments]
    return subprocess.run(command, env=kept | variables, cwd=cwd, check=True, capture_output=True, text=True).stdout


FIXING = """
import os, sys
from raftkv import config
from raftkv.cli.hash_seed import fix_hash_seed
fix_hash_seed(lambda: config.with_values({"machine.class": "app:Shop"}, "test"))
print(hash("a"), sys.flags.no_user_site, os.environ.get("PYTHONWARNINGS"), sys.argv[1:])
"""


@pytest.mark.processes
@pytest.mark.long
@pytest.mark.parametrize(("flags", "seed"), [("-sEc", ""), ("-W ignore -I -c", "7"), ("-s -X utf8 -E -R -c", "0")])
def test_the_seed_is_fixed_even_if_python_ignores_the_environment(flags, seed):
    expected = python("-c", "print(hash('a'))", PYTHONHASHSEED=seed or "0").strip()
    assert python(*flags.split(), FIXING, "-E", PYTHONHASHSEED=seed, PYTHONWARNINGS="error") == (
        f"{expected} 1 None ['-E']\n"
    )


@pytest.mark.processes
@pytest.mark.long
def test_a_set_literal_has_one_order_with_and_without_its_bytecode_file(tmp_path):
    literals = ", ".join(f"{{'small{each}', 'red', 'silver{each}', 'viewer'}}" for each in range(50))
    (tmp_path / "app.py").write_text(f"{LOW_LEVEL_COUNTER}\nprint([{literals}])")
    loading = "from raftkv.server.machine_loading import load_class; load_class('app:Counter')"
    first = python("-c", loading, cwd=tmp_path, PYTHONHASHSEED="0")
    assert any(tmp_path.glob("__pycache__/app.*"))
    assert python("-c", loading, cwd=tmp_path, PYTHONHASHSEED="0") == first


# ---- a rolling restart with edited code


@pytest.mark.processes
@pytest.mark.long
@pytest.mark.parametrize("kind", ["StateMachine", "extension"])
def test_a_restarted_follower_that_differs_exits_and_the_previous_code_repairs_it(tmp_path, kind):
    of_extension = {"code": ("--extension", "app:counter"), "write": "COUNTER.ADD n", "read": "GET n"}
    source = RECORDING_COUNTER if kind == "StateMachine" else EXTENSION
    with Deployment(tmp_path, source, **({} if kind == "StateMachine" else of_extension)) as cluster:
        follower = cluster.leader_last()[0]
        cluster.restart(source + "# a comment", follower)
        cluster.stop_all([follower])
        cluster.wait_writes()
        cluster.start(follower, edited(source, {"STEP = 1": "STEP = 2"}))
        assert follower.wait_exit(60) == 2
        assert "add another result than the leader" in follower.log_text()
        cluster.start(follower, source)
        cluster.finish()
