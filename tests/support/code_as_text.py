"""User code as text, for tests that edit it between two starts."""

import importlib.util
import itertools
import sys
from pathlib import Path
from types import ModuleType

COUNTER = """
import raftkv

STEP = 1

class Counter(raftkv.Machine):
    total: int = 0

    @raftkv.write
    def add(self) -> int:
        self.total += STEP
        return self.total

    @raftkv.read
    def get(self) -> int:
        return self.total
"""

LOW_LEVEL_COUNTER = """
import raftkv
from raftkv.commands.command import Command, Kind, command_table

STEP = 1

class Counter(raftkv.StateMachine):
    name = "counter"
    commands = command_table([
        Command(name="add", arity=1, kind=Kind.WRITE, handler=None),
        Command(name="get", arity=1, kind=Kind.READ, handler=None),
    ])
    total = 0

    def handle_write(self, context, commands):
        before = self.total
        self.total += STEP * len(commands)
        return list(range(before + STEP, self.total + 1, STEP))

    def handle_read(self, context, commands):
        return [self.total] * len(commands)

    def state_hash(self):
        return b"%d" % self.total

    def snapshot(self):
        yield self.state_hash()

    def restore(self, slices):
        self.total = int(b"".join(slices))
"""

RECORDING_COUNTER = LOW_LEVEL_COUNTER.replace("return list", "context.record_change('add', self.total); return list")

DOUBLED = {"STEP = 1": "STEP = 2"}

_numbers = itertools.count()
"""raftkv reads the source of a module once, so each needs a name of its own."""


def migrating(body: str, source: str = COUNTER) -> str:
    """Give the last class version 2, and a migration with this body."""
    return f"{source}\n    version = 2\n\n    @raftkv.migrate(version=2)\n    def convert(self):\n        {body}\n"


def edited(source: str, edits: dict[str, str]) -> str:
    for old, new in edits.items():
        assert old in source
        source = source.replace(old, new)
    return source


def imported(directory: Path, source: str) -> ModuleType:
    """Import `source` from a new file."""
    path = directory / f"edited_file_{next(_numbers)}.py"
    path.write_text(source)
    spec = importlib.util.spec_from_file_location(path.stem, path)
    assert spec is not None
    assert spec.loader is not None
    module = sys.modules[path.stem] = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module
