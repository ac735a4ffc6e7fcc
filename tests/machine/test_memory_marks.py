"""maxmemory for user-defined machines."""

import pytest

import raftkv
from raftkv.commands.replies import OK
from raftkv.machine.declared.signatures import DeclarationError
from tests.support.cluster import Log


class Unmarked(raftkv.Machine):
    notes: raftkv.Map[str, str]

    @raftkv.write
    def put(self, name: str) -> None:
        self.notes[name] = "text"

    @raftkv.write
    def drop(self) -> None:
        self.notes.clear()

    @raftkv.read
    def count(self) -> int:
        return len(self.notes)


class MarksUse(Unmarked):
    @raftkv.write(memory="uses")
    def put(self, name: str) -> None:
        super().put(name)


class MarksFreeing(Unmarked):
    @raftkv.write(memory="frees")
    def drop(self) -> None:
        super().drop()


class DecidesItself(Unmarked):
    def may_grow(self, argv: list[bytes]) -> bool:
        return argv[0].lower() == b"put"


@pytest.fixture
def warnings(monkeypatch) -> list[str]:
    events = []
    monkeypatch.setattr(Log, "warning", lambda _log, event, **_: events.append(event), raising=False)
    return events


@pytest.mark.parametrize("name", ["MarksUse", "MarksFreeing", "DecidesItself"])
def test_only_commands_that_use_memory_get_oom(make_cluster, warnings, name) -> None:
    client = make_cluster(machine_class=f"{__name__}:{name}").connect()
    assert client.pipeline("PUT a", "CONFIG SET maxmemory 1mb") == [OK, OK]
    assert client.ask("PUT b").text.startswith("OOM ")
    assert client.pipeline("COUNT", "DROP", "COUNT") == [1, OK, 0]
    assert client.pipeline("CONFIG SET maxmemory 0", "PUT b") == [OK, OK]
    assert warnings == []


def test_a_machine_without_marks_gets_one_warning_at_startup(make_cluster, warnings) -> None:
    cluster = make_cluster(machine_class=f"{__name__}:Unmarked", redis_memory_bytes_max="1000000")
    cluster.advance(500)
    assert warnings == ["maxmemory_not_enforced"]
    assert cluster.connect().ask("PUT a") == OK


def test_a_limit_that_is_set_later_gets_the_warning(make_cluster, warnings) -> None:
    cluster = make_cluster(machine_class=f"{__name__}:Unmarked")
    cluster.advance(500)
    assert warnings == []
    assert cluster.connect().ask("CONFIG SET maxmemory 1mb") == OK
    assert warnings == ["maxmemory_not_enforced"]


def test_an_unknown_mark_is_refused() -> None:
    with pytest.raises(DeclarationError, match='"uses" or "frees"'):
        raftkv.write(memory="free")
