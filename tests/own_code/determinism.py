"""Classes that use clocks, random numbers or data outside of fields, and correct ones that resemble them."""

import functools
import itertools
import logging
import queue
import random
import sys
import time
import uuid
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path

import msgspec
import pydantic
import sortedcontainers

import raftkv
from raftkv.commands.command import Command, Kind, command_table

sys.path.append(str(Path(__file__).parent / "site-packages"))

import started_late

log = logging.getLogger("shop")


class Notes(raftkv.Machine):
    """The subclasses store their results here."""

    notes: raftkv.Map[str, str]

    @raftkv.read
    def note(self, name: str) -> str | None:
        return self.notes.get(name)


# ---- clocks and random numbers


class DrawsUuid(Notes):
    @raftkv.write
    def draws_uuid(self, name: str) -> None:
        self.notes[name] = str(uuid.uuid4())


class TakesUuid(Notes):
    @raftkv.write
    def takes_uuid(self, name: str) -> None:
        self.notes[name] = str(self.context.uuid4())


def today():
    return datetime.now(UTC).date()


class ReadsDate(Notes):
    @raftkv.write
    def reads_date(self, name: str) -> None:
        self.notes[name] = str(today())


class FormatsDate(Notes):
    @raftkv.write
    def formats_date(self, name: str) -> None:
        self.notes[name] = time.strftime("%Y")


class TakesDate(Notes):
    @raftkv.write
    def takes_date(self, name: str) -> None:
        self.notes[name] = str(self.context.date) + time.strftime("%Y", time.gmtime(self.context.date_ms // 1000))


class RollsDie(Notes):
    @raftkv.write
    def rolls_die(self, name: str) -> None:
        self.notes[name] = str(random.randint(1, 6))


class KeepsGenerator(Notes):
    def __init__(self):
        super().__init__()
        self._generator = random.Random(1)

    @raftkv.write
    def keeps_generator(self, name: str) -> None:
        self.notes[name] = str(self._generator.random())


class TakesRandom(Notes):
    @raftkv.write
    def takes_random(self, name: str) -> None:
        self.notes[name] = str(self.context.random.randint(1, 6) + random.Random(name).random())


class Ticket(pydantic.BaseModel):
    number: uuid.UUID = pydantic.Field(default_factory=uuid.uuid4)


@dataclass
class Stamp:
    at_s: float = field(default_factory=time.time)


class Visit(msgspec.Struct):
    at_ns: int = msgspec.field(default_factory=time.time_ns)


class OmitsModelField(Notes):
    @raftkv.write
    def omits_model_field(self, name: str) -> None:
        self.notes[name] = str(Ticket().number)


class OmitsDataclassField(Notes):
    @raftkv.write
    def omits_dataclass_field(self, name: str) -> None:
        self.notes[name] = str(Stamp().at_s)


class OmitsStructField(Notes):
    @raftkv.write
    def omits_struct_field(self, name: str) -> None:
        self.notes[name] = str(Visit().at_ns)


class GivesFields(Notes):
    @raftkv.write
    def gives_fields(self, name: str) -> None:
        self.notes[name] = str((Ticket(number=self.context.uuid4()), Stamp(self.time_ms), Visit(at_ns=1)))


class AsksLibrary(Notes):
    @raftkv.write
    def asks_library(self, name: str) -> None:
        self.notes[name] = started_late.new_id()


class KeepsOldBranch(Notes):
    @raftkv.write
    def keeps_old_branch(self, name: str) -> None:
        self.notes[name] = str(uuid.uuid4() if self.context.version < 1 else self.context.uuid4())


class LogsTime(Notes):
    @raftkv.write
    def logs_time(self, name: str) -> None:
        log.info("it is %f", time.time())
        self.notes[name] = "logged"


class Logs(Notes):
    @raftkv.write
    def logs(self, name: str) -> None:
        log.warning("storing %s", name)
        self.notes[name] = "logged"


class Times(Notes):
    @raftkv.write
    def times(self, name: str) -> None:
        began_s = time.perf_counter()
        self.notes[name] = "timed"
        log.info("that took %f s", time.perf_counter() - began_s)


class ImportsLate(Notes):
    @raftkv.write
    def imports_late(self, name: str) -> None:
        import colorsys

        self.notes[name] = str(colorsys.rgb_to_hsv(len(name), 1, 1))


# ---- data outside of fields


class KeepsDict(Notes):
    def __init__(self):
        super().__init__()
        self.__items = {}

    @raftkv.write
    def keeps_dict(self, name: str) -> None:
        self.__items[name] = self.notes[name] = "kept"


SEEN = []
last_name = ""


class KeepsModuleList(Notes):
    @raftkv.write
    def keeps_module_list(self, name: str) -> None:
        SEEN.append(name)
        self.notes[name] = str(len(SEEN))


class KeepsModuleVariable(Notes):
    @raftkv.write
    def keeps_module_variable(self, name: str) -> None:
        global last_name
        last_name = self.notes[name] = name


class Book:
    def __init__(self):
        self.lines = []

    def add(self, line):
        self.lines.append(line)


class KeepsBook(Notes):
    def __init__(self):
        super().__init__()
        self._book = Book()

    @raftkv.write
    def keeps_book(self, name: str) -> None:
        self._book.add(name)
        self.notes[name] = "added"


class KeepsSeats(Notes):
    def __init__(self):
        super().__init__()
        self._halls = {"main": [None] * 5000}

    @raftkv.write
    def keeps_seats(self, name: str) -> None:
        seats = self._halls["main"]
        seats[seats.index(None)] = self.notes[name] = name


class KeepsSortedList(Notes):
    def __init__(self):
        super().__init__()
        self._jobs = sortedcontainers.SortedList()

    @raftkv.write
    def keeps_sorted_list(self, name: str) -> None:
        self._jobs.add(name)
        self.notes[name] = "kept"


class KeepsQueue(Notes):
    def __init__(self):
        super().__init__()
        self._queue = queue.PriorityQueue()

    @raftkv.write
    def keeps_queue(self, name: str) -> None:
        self._queue.put(name)
        self.notes[name] = "kept"


class Counts(Notes):
    def __init__(self):
        super().__init__()
        self._numbers = itertools.count()

    @raftkv.write
    def counts(self, name: str) -> None:
        self.notes[name] = str(next(self._numbers))


class UsesLocalBook(Notes):
    @raftkv.write
    def uses_local_book(self, name: str) -> None:
        book = Book()
        book.add(name)
        self.notes[name] = str(book.lines)


TAXES = {}


@functools.cache
def load_taxes():
    TAXES.update(books=7)


class LoadsOnce(Notes):
    @raftkv.write
    def loads_once(self, name: str) -> None:
        load_taxes()
        self.notes[name] = str(TAXES["books"])


@functools.cache
def doubled(text):
    return text * 2


class Caches(Notes):
    @raftkv.write
    def caches(self, name: str) -> None:
        self.notes[name] = doubled(name) + self._suffixes[0]

    @functools.cached_property
    def _suffixes(self):
        return ["!"]


class UsesLibrary(Notes):
    @raftkv.write
    def uses_library(self, name: str) -> None:
        self.notes[name] = str(started_late.length_of(name))


SQUARES = {number: number * number for number in range(100_000)}


class LooksUp(Notes):
    @raftkv.write
    def looks_up(self, name: str) -> None:
        self.notes[name] = str(SQUARES[len(name)])


class KeepsInEffects(Notes):
    def __init__(self):
        super().__init__()
        self._sent = {}

    @raftkv.write
    def keeps_in_effects(self, name: str) -> None:
        self.notes[name] = "sent"
        self.send(name)

    @raftkv.effect
    def send(self, name: str) -> None:
        self._sent[name] = time.time()


# ---- what the leader cannot try


class Timed(Notes):
    due: raftkv.Map[str, int]

    @raftkv.write
    def timed(self, name: str) -> None:
        self.notes[name] = "planned"
        self.due[name] = self.time_ms + 1

    @raftkv.timer("due")
    def fire(self, name: str) -> None:
        self.notes[f"fired {name}"] = str(self.context.date)


class TimerReadsClock(Timed):
    def fire(self, name: str) -> None:
        self.notes[f"fired {name}"] = str(today())


class TimerKeepsList(Timed):
    def fire(self, name: str) -> None:
        SEEN.append(name)


class SetupDrawsUuid(Logs):
    def setup(self):
        self.notes["id"] = str(uuid.uuid4())


class SetupFillsTable(Notes):
    _rates = {}

    def setup(self):
        self._rates["books"] = 7

    @raftkv.write
    def setup_fills_table(self, name: str) -> None:
        self.notes[name] = str(self._rates["books"])


class MigrationRollsDie(Logs):
    version = 2

    @raftkv.migrate(version=2)
    def convert(self):
        self.notes["die"] = str(random.randint(1, 6))


class WaitsAndReadsClock(Notes):
    def is_noted(self, name):
        return name in self.notes

    @raftkv.write(wait_until=is_noted)
    def take(self, name: str, timeout_ms: int | None = None) -> float | None:
        return time.time()


class Journal(raftkv.StateMachine):
    """It reads the clock only outside of entries."""

    name = "journal"
    commands = command_table(
        [
            Command(name="add", arity=2, kind=Kind.WRITE, handler=None),
            Command(name="get", arity=2, kind=Kind.READ, handler=None),
        ]
    )

    def init(self):
        self._started_s = time.time()
        self._dates = {}

    def handle_write(self, context, commands):
        for _, name in commands:
            self._add(context, name)
        return [raftkv.OK] * len(commands)

    def _add(self, context, name):
        self._dates[name] = context.date_ms

    def handle_read(self, context, commands):
        log.debug("up for %f s", time.time() - self._started_s)
        return [self._dates.get(name) for _, name in commands]

    def state_hash(self):
        return repr(self._dates).encode()


class JournalReadsClock(Journal):
    name = "journal-reads-clock"

    def _add(self, context, name):
        self._dates[name] = time.time_ns()


class JournalKeepsList(Journal):
    name = "journal-keeps-list"

    def _add(self, context, name):
        SEEN.append(name)


stamps, clock_stamps = raftkv.Extension("stamps"), raftkv.Extension("clock-stamps")


@stamps.write
def put(db: raftkv.DatabaseHandle, key: bytes) -> None:
    db.call("SET", key, db.date_ms)


@clock_stamps.write(name="clock.put")
def put_clock(db: raftkv.DatabaseHandle, key: bytes) -> None:
    db.call("SET", key, str(Ticket().number))
