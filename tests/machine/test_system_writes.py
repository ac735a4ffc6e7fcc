"""`handle_system_write` of a declared machine behaves like a write."""

import pytest

import raftkv
from raftkv.errors import ReplayDiffers
from raftkv.machine.register import RegisterMachine
from raftkv.testing import Harness, conformance
from tests.integration.cluster import Cluster, wait_until
from tests.support.previous_format import previous_format


class Census(raftkv.Machine):
    TERM_RECORDED_MAX = 100
    sizes: tuple[int, ...] = ()

    def handle_system_write(self, kind, content, context):
        self.sizes += (len(content),)
        self.announce(context.term)
        self.record(min(self.context.term, self.TERM_RECORDED_MAX))

    @raftkv.dirty
    def history(self) -> tuple[int, ...]:
        return self.sizes

    @raftkv.effect
    def announce(self, term: int) -> None:
        pass

    @raftkv.effect(durable=True)
    def record(self, term: int) -> None:
        pass


class Private(Census):
    def handle_system_write(self, kind, content, context):
        super().handle_system_write(kind, content, context)
        self._last_kind = kind


class Broken(Census):
    def handle_system_write(self, kind, content, context):
        super().handle_system_write(kind, content, context)
        raise KeyError("a bug")


class LowLevel(RegisterMachine):
    def handle_system_write(self, kind, content, context):
        context.add_effect(0, raftkv.Effect(name="record", arguments=(context.term,), durable=True))


@pytest.fixture
def start(make_cluster):
    return lambda machine: make_cluster(voters=3, machine_class=f"{__name__}:{machine.__name__}")


def elect(cluster, member):
    cluster.replicas[member].trigger_election()
    cluster.advance(500)
    assert cluster.replicas[member].leads


def due_effects(cluster, member):
    return sorted((due.effect.name, *due.effect.arguments) for due in cluster.replicas[member].effects.take_due())


def test_it_changes_the_state_and_causes_effects(start):
    cluster = start(Census)
    cluster.advance(500)
    assert due_effects(cluster, 1) == [("announce", 1), ("record", 1)]
    elect(cluster, 2)
    assert due_effects(cluster, 2) == [("announce", 2), ("record", 1), ("record", 2)]
    assert due_effects(cluster, 3) == []
    cluster.connect().ask("RAFT.NODE REMOVE 3")
    history = cluster.connect(at=2).ask("HISTORY")
    assert history[:3] == [3, 3, 2]
    cluster.restart(1)
    cluster.advance(500)
    assert list(cluster.replicas[1].machine.sizes) == history
    assert due_effects(cluster, 1) == []


@pytest.mark.internal_errors("KeyError: 'a bug'")
def test_an_exception_rolls_it_back(start):
    cluster = start(Broken)
    assert cluster.connect().ask("HISTORY") == []
    assert due_effects(cluster, 1) == []
    assert cluster.frontend.log.internal_errors.count == 1


def test_it_sets_a_private_attribute_only_in_format_12(start):
    with pytest.raises(Exception, match="_last_kind is private"):
        Harness(Private)
    with previous_format():
        cluster = start(Private)
        elect(cluster, 2)
    assert [each.machine._last_kind for each in cluster.replicas.values()] == ["config"] * 3
    assert [len(each.system_machine.outbox) for each in cluster.replicas.values()] == [2] * 3


@previous_format()
def test_an_edit_is_noticed_at_a_restart_in_format_12(start, monkeypatch):
    cluster = start(Census)
    elect(cluster, 2)
    cluster.advance(1000)
    monkeypatch.setattr(Census, "TERM_RECORDED_MAX", 1)
    cluster.restart(3)
    with pytest.raises(ReplayDiffers, match="handle_system_write"):
        cluster.advance(500)


def test_a_low_level_machine_has_durable_effects_once_the_format_allows_it(start):
    cluster = start(LowLevel)
    elect(cluster, 2)
    assert due_effects(cluster, 2) == [("record", 2)]


def test_the_harness_shows_its_effects_and_exceptions():
    assert [effect.name for effect in Harness(Census).effects] == ["announce", "record"]
    with pytest.raises(KeyError, match="a bug"):
        Harness(Broken)


@pytest.mark.long
def test_the_conformance_check_accepts_it_and_finds_its_exceptions():
    conformance.check(Census, entries=40)
    with pytest.raises(AssertionError, match="a bug"):
        conformance.check(Broken, entries=40)


@pytest.mark.long
@pytest.mark.processes
def test_a_rebuilt_founder_is_told_the_same_voters(tmp_path):
    def history(member):
        with member.client() as client:
            return client("HISTORY")

    with Cluster(tmp_path, 3, "--machine-class", f"{__name__}:Census") as cluster:
        leader = cluster.wait_leader()
        rebuilt = next(member for member in cluster if member is not leader)
        rebuilt.kill()
        rebuilt.start("--join", f"127.0.0.1:{leader.port}", "--rebuild", "yes")
        wait_until("it is back", rebuilt.status)
        cluster.wait_equal()
        assert history(rebuilt)[0] == history(leader)[0] == 3
