"""Mistakes in users' own code, each with its correct twin. `test_table.py` runs all rows."""

import re

import raftkv
from tests.own_code import determinism, storing
from tests.own_code.row import Row, Use
from tests.support import visits


def noting(code: type, refusal: str = "") -> Use:
    """For a subclass of `determinism.Notes`, whose write has the name of the class."""
    command = code.name.replace("-", "_")
    return Use(code, f"{command} {command}:KEY", f"note {command}:KEY", refusal)


def varying(code: type, refusal: str) -> Use:
    return noting(code, refusal)._replace(only_before_outcomes=True)


def varying_at_load(code: type, refusal: str) -> Use:
    return Use(code, refusal=refusal, at_load=True, only_before_outcomes=True)


def calls(function: str) -> str:
    return rf"determinism\.py:\d+ calls {re.escape(function)}\(\), whose result differs between members\. "


def changes(data: str) -> str:
    return rf"determinism\.py:\d+ changes {re.escape(data)}, which no snapshot holds\. Keep data in "


def unloadable(code: type | raftkv.Extension, refusal: str) -> Use:
    return Use(code, refusal=refusal, at_load=True)


DIFFERS = r"determinism\.py:\d+ defines \w+\.\w+, which stores other values each time"
JOURNAL = Use(determinism.Journal, "add KEY", "get KEY")

DETERMINISM = [
    Row(
        varying(determinism.DrawsUuid, calls("uuid.uuid4") + r"Use self\.context\.uuid4\(\)"),
        noting(determinism.TakesUuid),
    ),
    Row(
        varying(determinism.DrawsUuid, calls("uuid.uuid4") + r"Use self\.context\.uuid4\(\)"),
        noting(determinism.KeepsOldBranch),
    ),
    Row(
        varying(determinism.ReadsDate, calls("datetime.now") + r"Use self\.context\.date,"),
        noting(determinism.TakesDate),
    ),
    Row(varying(determinism.FormatsDate, calls("time.strftime")), noting(determinism.TakesDate)),
    Row(
        varying(determinism.RollsDie, calls("random.randint") + r"Use self\.context\.random"),
        noting(determinism.TakesRandom),
    ),
    Row(varying(determinism.KeepsGenerator, DIFFERS), noting(determinism.TakesRandom)),
    Row(varying(determinism.OmitsModelField, calls("uuid.uuid4")), noting(determinism.GivesFields)),
    Row(varying(determinism.OmitsDataclassField, calls("time.time")), noting(determinism.GivesFields)),
    Row(varying(determinism.OmitsStructField, calls("time.time_ns")), noting(determinism.GivesFields)),
    Row(varying(determinism.AsksLibrary, calls("uuid.uuid4")), noting(determinism.UsesLibrary)),
    Row(varying(determinism.LogsTime, calls("time.time")), noting(determinism.Logs)),
    Row(varying(determinism.LogsTime, calls("time.time")), noting(determinism.Times)),
    Row(noting(determinism.KeepsDict, changes("self.__items")), noting(determinism.KeepsInEffects)),
    Row(noting(determinism.KeepsDict, changes("self.__items")), noting(determinism.Caches)),
    Row(noting(determinism.KeepsModuleList, changes("SEEN")), noting(determinism.LoadsOnce)),
    Row(noting(determinism.KeepsModuleVariable, changes("last_name")), noting(determinism.ImportsLate)),
    Row(noting(determinism.KeepsBook, changes("self.lines")), noting(determinism.UsesLocalBook)),
    Row(noting(determinism.KeepsSeats, changes("_halls")), noting(determinism.LooksUp)),
    Row(noting(determinism.KeepsSortedList, changes("self._jobs")), noting(determinism.TakesUuid)),
    Row(noting(determinism.KeepsQueue, changes("self._queue")), noting(determinism.TakesUuid)),
    Row(noting(determinism.Counts, changes("self._numbers")), noting(determinism.TakesUuid)),
    Row(varying_at_load(determinism.TimerReadsClock, calls("datetime.now")), noting(determinism.Timed)),
    Row(unloadable(determinism.TimerKeepsList, changes("SEEN")), noting(determinism.Timed)),
    Row(
        varying_at_load(determinism.SetupDrawsUuid, calls("uuid.uuid4") + "Do this in a write"),
        noting(determinism.SetupFillsTable),
    ),
    Row(unloadable(determinism.MigrationRollsDie, calls("random.randint")), noting(determinism.TakesRandom)),
    Row(varying_at_load(determinism.WaitsAndReadsClock, calls("time.time")), noting(determinism.TakesDate)),
    Row(unloadable(determinism.JournalReadsClock, calls("time.time_ns") + r"Use context\.date,"), JOURNAL),
    Row(unloadable(determinism.JournalKeepsList, changes("SEEN")), JOURNAL),
    Row(
        unloadable(determinism.clock_stamps, calls("uuid.uuid4")), Use(determinism.stamps, "stamps.put KEY", "get KEY")
    ),
]

# ---- what storing would drop, validation, and low-level machines


def paying(command: str, refusal: str = "") -> Use:
    name, _, prefix = command.partition(" ")
    return Use(
        storing.Payments,
        f"{name} {prefix}{name.replace('_', ':')}:KEY",
        f"paid {prefix}{name.replace('_', ':')}:KEY",
        refusal,
    )


def visiting(code: type) -> Use:
    return Use(code, "visit KEY", "count KEY")


LOSS = "storing would|TypeError"
STORING = [
    Row(paying("store_subclass", LOSS), paying("store_card")),
    Row(paying("store_attribute", LOSS), paying("store_field")),
    Row(paying("charge_untyped", LOSS), paying("charge_typed")),
    Row(paying("store_validated ../", "should match pattern"), paying("store_validated")),
    Row(visiting(visits.YieldsLiveState), visiting(visits.Visits)),
]

# ---- all rows

ROWS = [
    *DETERMINISM,
    *STORING,
]

_ALL = list(dict.fromkeys(use for row in ROWS for use in row if use is not None))
BEFORE_OUTCOMES = [use for use in _ALL if issubclass(type(use.code), type) and issubclass(use.code, determinism.Notes)]
USES = [use.with_outcomes for use in _ALL if not (use.at_load and use.only_before_outcomes)]
SHARING = [use for use in USES if use.shares_members]

Together = type("Together", tuple(dict.fromkeys(use.code for use in SHARING)), {"__module__": __name__})
