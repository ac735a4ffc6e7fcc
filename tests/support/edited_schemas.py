"""The source of a machine and of an extension, with edits of their schemas. An edit maps old text to new text."""

import itertools
import re
import sys
from pathlib import Path
from types import ModuleType
from typing import NamedTuple

_numbers = itertools.count()

JOBS = """
import msgspec
import raftkv

class Job(msgspec.Struct, frozen=True):
    text: str
    state: str = "waiting"

class Jobs(raftkv.Machine):
    jobs: raftkv.Map[int, Job]
    spare: raftkv.Map[int, int]
    last_id: int = 0

    def __init__(self, limit: int = 1):
        self._limit = limit

    @raftkv.write
    def submit(self, words: str) -> int:
        if len(self.jobs) < self._limit:
            self.last_id += 1
            self.jobs[self.last_id] = Job(words)
        return self.last_id

    @raftkv.write
    def finish(self, number: int) -> None:
        self.jobs[number] = msgspec.structs.replace(self.jobs[number], state="done")
        self.notify(self.jobs[number])

    @raftkv.dirty
    def show(self) -> list[int | str]:
        return [self.last_id, self._limit, *(each.state for each in self.jobs.values())]

    @raftkv.effect(durable=True)
    def notify(self, job: Job) -> None:
        return job.state
"""

WALLET = """
from dataclasses import dataclass
import raftkv

wallet = raftkv.Extension("wallet")

@wallet.type(name="wallet.account")
@dataclass
class Account:
    cents: int = 0

@wallet.write
def add(db: raftkv.DatabaseHandle, key: bytes, amount: int) -> int:
    account = db.get(key, Account) or Account()
    account.cents += amount
    db.put(key, account)
    return account.cents

@wallet.read
def show(db: raftkv.DatabaseHandle, key: bytes) -> int:
    return db.get(key, Account).cents
"""


def edited(source, edits):
    for old, new in edits.items():
        assert old in source, old
        source = source.replace(old, new)
    return source


def above(source, cls, decorator):
    """Put a decorator above the class whose definition begins with `cls`."""
    return edited(source, {f"class {cls}": f"@raftkv.{decorator}\nclass {cls}"})


def second_wallet(edits):
    """Return version 2 of `WALLET`, to append to it."""
    return edited(WALLET, {'"wallet")': '"wallet", version=2, previous=wallet)', "Account": "Purse"} | edits)


def blocks_of(guide):
    text = (Path(__file__).parents[2] / f"docs/guides/{guide}.md").read_text()
    return re.findall(r"```python\n(.*?)```", text, re.DOTALL)


def imported(source):
    module = ModuleType(f"edited_{next(_numbers)}")
    sys.modules[module.__name__] = module
    exec(source, vars(module))
    return module


def settings_of(source, module=""):
    module = module or imported(source).__name__
    return {"machine-class": f"{module}:Jobs"} if "class Jobs" in source else {"redis-extensions": f"{module}:wallet"}


class Workload(NamedTuple):
    source: str
    settings: dict[str, str]
    writes: list[str]
    read: str
    expected: object


TWO_JOBS = Workload(
    JOBS, {"machine-options": "limit=9"}, ["SUBMIT a", "SUBMIT b", "FINISH 1"], "SHOW", [2, 9, b"done", b"waiting"]
)
ONE_ACCOUNT = Workload(WALLET, {}, ["WALLET.ADD ann 100"], "WALLET.SHOW ann", 100)


class Rename(NamedTuple):
    workload: Workload
    undeclared: str
    cls: str
    remedy: str

    @property
    def declared(self):
        return above(self.undeclared, self.cls, self.remedy)


def _rename(workload, cls, old, new):
    return Rename(workload, edited(workload.source, {old: new}), cls, f'renamed("{old}", to="{new}")')


RENAMES = {
    "new version": Rename(
        ONE_ACCOUNT, WALLET + second_wallet({"cents": "total"}), "Purse", 'renamed("cents", to="total")'
    ),
    "same version": _rename(ONE_ACCOUNT, "Account", "cents", "total"),
    "plain field": _rename(TWO_JOBS, "Jobs", "last_id", "newest"),
    "nested field": _rename(TWO_JOBS, "Job(", "state", "status"),
    "option": _rename(TWO_JOBS, "Jobs", "limit", "capacity"),
    "effect": _rename(TWO_JOBS, "Jobs", "notify", "announce"),
}

MIGRATING_JOBS = edited(
    JOBS,
    {
        "    def __init__": """\
    version = 2

    @raftkv.migrate(version=2)
    def skip_numbers(self) -> None:
        self.last_id += 100

    def __init__"""
    },
)

MIGRATING_WALLET = (
    WALLET
    + second_wallet({"cents": "mills"})
    + """
@wallet.migrate(version=2)
def to_mills(old: Account) -> Purse:
    return Purse(old.cents * 10)
"""
)
