"""A write that changes a collection outside of the fields causes one warning, and changes no result."""

import copy
import logging
import sys
import threading
from array import array
from collections import Counter, OrderedDict, defaultdict, deque

import pytest

import raftkv
from raftkv.errors import CommandError, MigrationFailed
from raftkv.machine.declared import local_attributes
from raftkv.machine.options import Options
from raftkv.testing import Harness
from raftkv.testing.conformance import ConformanceFailed, check
from tests.support.private_store import WARNING, Store
from tests.support.rows import machine_of, write


def test_the_harness_warns_once_and_the_writes_succeed(caplog):
    harness = Harness(Store)
    assert [harness.call("put", key, "v") for key in "abc"] == [b"OK"] * 3
    assert harness.call("get", "c") == b"v"
    assert [(each.name, each.levelname, each.message) for each in caplog.records] == [
        ("raftkv.machine", "WARNING", WARNING)
    ]


def test_a_member_warns_once(make_cluster, caplog):
    client = make_cluster(voters=1, machine="tests.support.private_store:Store").connect()
    assert client.pipeline("put a 1", "put b 2", "get b")[2] == b"2"
    client.ask("put c 3")
    assert caplog.messages.count(WARNING) == 1


@pytest.mark.slow
def test_the_conformance_check_warns_once_for_all_its_machines(caplog):
    with pytest.raises(ConformanceFailed):
        check(Store, processes=False)
    assert caplog.messages == [WARNING]


class OwnLength(list):
    def __len__(self):
        raise AssertionError("the check calls no code of the user")


@pytest.mark.parametrize("place", ["instance", "class", "constant"])
@pytest.mark.parametrize(
    ("make", "change"),
    [
        (dict, lambda each: each.update(a=1)),
        (lambda: {"a": 1}, dict.clear),
        (lambda: [1], list.pop),
        (set, lambda each: each.add(1)),
        (deque, lambda each: each.append(1)),
        (bytearray, lambda each: each.append(1)),
        (lambda: array("i"), lambda each: each.append(1)),
        (lambda: defaultdict(list), lambda each: each["a"]),
        (Counter, lambda each: each.update("a")),
        (OrderedDict, lambda each: each.update(a=1)),
        (OwnLength, lambda each: each.append(1)),
    ],
)
def test_each_collection_is_watched_in_each_place(caplog, place, make, change):
    name, collection = "ITEMS" if place == "constant" else "_items", make()
    body = {"__init__": lambda self: setattr(self, name, collection)} if place == "instance" else {name: collection}
    _, context = write(machine_of(int, **body), lambda _: change(collection))
    assert context.exceptions == []
    [warning] = caplog.messages
    assert f"Shop.{name}, which no snapshot holds" in warning
    assert warning.endswith("such as items: raftkv.Map[str, int]")


class Mixin:
    _inherited = []


class Everywhere(Mixin, raftkv.Machine):
    due: raftkv.Map[str, int]

    def __init__(self):
        self._fired, self._refused, self._read, self._sent = [], [], [], []

    @raftkv.write
    def plan(self) -> None:
        self.due["a"] = self.time_ms + 1

    @raftkv.timer("due")
    def fire(self, key: str) -> None:
        self._fired.append(key)

    @raftkv.write
    def refuse(self) -> None:
        self._refused.append(1)
        raise raftkv.Refused("no")

    @raftkv.write
    def inherit(self) -> None:
        self._inherited.append(1)

    @raftkv.write
    def order(self) -> None:
        self.send()

    @raftkv.effect
    def send(self) -> None:
        self._sent.append(1)

    @raftkv.read
    def look(self) -> int:
        self._read.append(1)
        return 1


def test_timers_failed_writes_and_bases_are_watched(caplog):
    harness = Harness(Everywhere)
    harness.call("plan")
    harness.advance(ms=1)
    with pytest.raises(CommandError):
        harness.call("refuse")
    harness.call("inherit")
    names = [text.partition("Everywhere.")[2].partition(",")[0] for text in caplog.messages]
    assert names == ["_fired", "_refused", "_inherited"]


def test_a_migration_is_watched(caplog):
    class Migrated(Everywhere):
        version = 2

        @raftkv.migrate(version=2)
        def fill(self):
            self._fired.append("a")

    Harness(Migrated)
    assert ["Migrated._fired" in text for text in caplog.messages] == [True]


def test_effects_and_reads_may_keep_collections(caplog):
    harness = Harness(machine := Everywhere())
    for _ in range(2):
        harness.call("order")
        harness.call("look")
        harness.run_effects()
    assert (machine._sent, machine._read, caplog.messages) == ([1, 1], [1, 1], [])


def test_a_read_in_the_entry_of_a_write_may_keep_a_collection(make_cluster, caplog):
    cluster = make_cluster(voters=1, machine=f"{__name__}:Everywhere")
    assert cluster.connect().pipeline("order", "look", "order")[1] == 1
    assert not [text for text in caplog.messages if "no snapshot" in text]


def test_constants_options_and_other_names_of_fields_cause_no_warning(caplog):
    def init(self):
        self._hosts, self._rows = ["a"], self.rows

    machine = machine_of(int, __init__=init, PRICES={"book": 20})
    write(machine, lambda _: machine._rows.update({1: machine.PRICES["book"] + len(machine._hosts)}))
    assert (dict(machine.rows), caplog.messages) == ({1: 21}, [])


def test_a_replaced_collection_is_watched_instead_of_the_old_one(caplog):
    machine = machine_of(int)
    machine._items = old = []
    machine._items = new = []
    write(machine, lambda _: old.append(1))
    assert caplog.messages == []
    write(machine, lambda _: new.append(1))
    assert len(caplog.messages) == 1


def test_a_collection_is_still_watched_after_a_change_of_options(caplog):
    class Limited(Store):
        replicated_options = ("limit",)

        def __init__(self, limit: int = 1):
            super().__init__()
            self._limit = limit

    Options(machine := Limited()).use({"limit": b"\x02"}, keeps_state=True)
    Harness(machine).call("put", "a", "v")
    assert (machine._limit, caplog.messages) == (2, [WARNING.replace("Store", "Limited")])


def test_a_copy_watches_its_own_collections(caplog):
    class Locked(Store):
        _locks = [threading.Lock()]

    Harness(copy.deepcopy(Locked())).call("put", "a", "v")
    assert caplog.messages == [WARNING.replace("Store", "Locked")]


def test_a_failing_log_does_not_fail_the_write(monkeypatch):
    monkeypatch.setattr(logging.getLogger("raftkv.machine"), "filters", [lambda _: 1 / 0])
    assert Harness(Store).call("put", "a", "v") == b"OK"


def test_a_machine_without_such_a_collection_runs_no_check():
    machine = machine_of(int, replicated_options=[], __init__=lambda self: setattr(self, "_limit", 5))
    files = set()
    before = sys.getprofile()
    sys.setprofile(lambda frame, *_: files.add(frame.f_code.co_filename))
    try:
        write(machine, lambda rows: rows.update({1: 1}))
    finally:
        sys.setprofile(before)
    assert __file__ in files
    assert local_attributes.__file__ not in files


class Assigning(raftkv.Machine):
    def __init__(self):
        self.__total = 0

    @raftkv.write
    def add(self) -> None:
        self.__total += 1

    @raftkv.write
    def begin(self) -> None:
        self.data = {}

    @raftkv.write
    def caught(self) -> str:
        try:
            self.__total += 1
        except raftkv.StateError as error:
            return repr(error)
        return ""


def test_an_assignment_in_a_write_names_the_field_to_declare():
    with pytest.raises(raftkv.StateError, match=r"^Assigning\.__total is private, .* such as total: int = 0$"):
        Harness(Assigning).call("add")
    with pytest.raises(raftkv.StateError, match=r"such as data: raftkv\.Map\[str, int\]") as raised:
        Harness(Assigning).call("begin")
    assert "underscore" not in str(raised.value)


def assign(self):
    self.data = {}


@pytest.mark.parametrize(
    "body",
    [
        {"__init__": assign},
        {"setup": assign},
        {"version": 2, "fill": raftkv.migrate(version=2)(lambda self: assign(self))},
    ],
)
def test_no_error_advises_an_underscore(body):
    with pytest.raises(Exception, match=r"Shop\.data is not declared\. Keep data in a field") as raised:
        Harness(type("Shop", (Assigning,), body))
    assert raised.type in (raftkv.StateError, MigrationFailed)
    assert "underscore" not in str(raised.value)


def test_a_write_that_catches_the_error_gets_the_text_of_its_old_entries():
    assert Harness(Assigning).call("caught") == (
        b"StateError('Assigning._Assigning__total is not declared. If it is part of the state, annotate it in the class"
        b" body (_Assigning__total: int = 0). If not, give it a name with an underscore and set it in __init__')"
    )
