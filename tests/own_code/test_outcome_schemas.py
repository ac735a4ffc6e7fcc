"""Outcomes during the deployment of code with another schema."""

from contextlib import ExitStack, closing

import pytest

from raftkv.commands.failures import NOT_RECORDED
from raftkv.commands.replies import OK
from raftkv.errors import SchemaChanged
from raftkv.frontend.transaction import exec_abort
from tests.replica.test_schema_edits import serving
from tests.replica.test_schemas import ask, assert_equal_states, restart, running, save
from tests.support.cluster import Cluster
from tests.support.edited_rows import EFFECT, FORMS, NOTE, STATUS, machine
from tests.support.edited_schemas import Workload, edited, settings_of
from tests.support.previous_format import previous_format

PUT = "self.rows[key] = row"
TOTAL = "total: int = 0"
TIMER = """
    due: raftkv.Map[str, int]

    @raftkv.write
    def plan(self, key: str) -> None:
        self.due[key] = self.time_ms + 10

    @raftkv.timer("due")
    def fire(self, key: str) -> None:
        self.rows[key] = Row(key)
"""
NEW_USES = {
    "plain field": (machine(), edited(machine(), {TOTAL: f"{TOTAL}\n    last: str = ''", PUT: "self.last = key"})),
    "Map": (
        machine(),
        edited(machine(), {TOTAL: f"{TOTAL}\n    more: raftkv.Map[str, int]", PUT: "self.more[key] = 1"}),
    ),
    "enum member": (machine(STATUS), edited(machine("status: Status | None = Status.LOST"), {"PAID": "PAID LOST"})),
    "alternative": (machine("size: int = 1"), machine("size: int | None = None")),
    "effect": (machine(), edited(machine() + EFFECT, {PUT: "self.send(row, Status.PAID)"})),
    "argument of an effect": (
        machine() + EFFECT,
        edited(machine() + EFFECT, {"PAID": "PAID LOST", PUT: "self.send(row, Status.LOST)"}),
    ),
}


@pytest.mark.parametrize("form", FORMS)
def test_a_new_field_is_refused_until_its_schema_is_recorded(form):
    with serving(machine(form=form), voters=3) as cluster:
        session = ask(cluster, "RAFT.SESSION OPEN")
        restart(cluster, machine(NOTE, form=form), 1)
        numbered = f'RAFT.ONCE {session} 1 ROW.PUT used {{"note":"x"}}'
        assert ask(cluster, "ROW.PUT unused {}") == OK
        assert ask(cluster, numbered, at=2) == NOT_RECORDED
        transaction = cluster.connect(at=1).pipeline("multi", "ROW.ADD n", 'ROW.PUT used {"note":"x"}', "exec")
        assert transaction[-1] == exec_abort(NOT_RECORDED)
        assert_equal_states(cluster)
        restart(cluster, machine(NOTE, form=form), 2, 3)
        assert cluster.connect(at=1).pipeline(numbered, "ROW.GET used note", "ROW.ADD n") == [OK, b"x", 1]
        assert_equal_states(cluster)


@pytest.mark.parametrize(("old", "new"), NEW_USES.values(), ids=NEW_USES)
def test_anything_new_waits_for_a_held_upgrade(old, new):
    with serving(old, cluster_upgrade="manual") as cluster:
        restart(cluster, new)
        assert ask(cluster, "ROW.PUT a {}") == NOT_RECORDED
        assert ask(cluster, "RAFT.UPGRADE FINALIZE") == OK
        assert ask(cluster, "ROW.PUT a {}") == OK


def test_a_timer_is_retried_after_the_record(caplog):
    with serving(machine() + TIMER, cluster_upgrade="manual") as cluster:
        restart(cluster, edited(machine(NOTE) + TIMER, {"Row(key)": "Row(key, 'x')"}))
        ask(cluster, "plan a")
        before = cluster.replicas[1].applied
        cluster.advance(3000)
        assert "a" not in cluster.replicas[1].machine.rows
        assert cluster.replicas[1].applied - before < 10
        ask(cluster, "RAFT.UPGRADE FINALIZE")
        cluster.advance(1100)
        assert ask(cluster, "ROW.GET a note") == b"x"
        assert not any(record.exc_info for record in caplog.records)


def test_a_leader_that_refuses_hands_over_to_the_recorded_schema():
    with serving(machine(), voters=3) as cluster:
        restart(cluster, edited(machine(NOTE), {"Row(key=key,": "Row(key=key, note='x',"}), 2, 1)
        assert ask(cluster, "ROW.PUT a {}") == NOT_RECORDED
        cluster.advance(2000)
        assert cluster.replicas[3].leads
        assert ask(cluster, "ROW.PUT a {}") == OK


def test_the_record_does_not_wait_for_a_member_that_is_down():
    with serving(machine(), voters=3) as cluster:
        restart(cluster, machine(NOTE), 2, 1)
        cluster.kill(3)
        cluster.advance(1000)
        assert ask(cluster, 'ROW.PUT a {"note":"x"}') == OK
        cluster.cut_off.clear()
        with pytest.raises(SchemaChanged, match=r"Row\.note"):
            restart(cluster, machine(), 3)
        restart(cluster, machine(NOTE), 3)
        assert_equal_states(cluster)


@pytest.mark.parametrize("version", [1, 2])
def test_founders_with_different_code_get_the_schema_of_the_leader(version):
    newer = edited(machine(NOTE), {TOTAL: f"{TOTAL}\n    version = {version}"})

    class Mixed(Cluster):
        def _make_replica(self, number, _settings, *stores):
            self._flags |= settings_of(newer if number == 1 else machine())
            return super()._make_replica(number, self._settings_of(number), *stores)

    with closing(Mixed(3, version=1, **settings_of(newer))) as cluster:
        assert cluster.replicas[1].system_machine.record.schemas
        assert ask(cluster, "ROW.PUT unused {}") == OK
        assert_equal_states(cluster)
        with pytest.raises(SchemaChanged, match=r"Row\.note"):
            cluster.connect().pipeline('ROW.PUT used {"note":"x"}', "ROW.ADD n")


def test_edited_logic_and_setup_leave_the_past_alone():
    first = machine() + "\n    def setup(self):\n        self.rows['first'] = Row('first')\n"
    with running(Workload(first, {}, ["ROW.PUT old {}"], "", None), voters=3) as cluster:
        assert ask(cluster, "ROW.ADD n") == 1
        restart(cluster, edited(first, {"+= 1": "+= 10", "rows['first']": "rows['second']"}), 3, 2, 1)
        assert ask(cluster, "ROW.ADD n") == 11
        assert [list(each.machine.rows) for each in cluster.replicas.values()] == [["first", "old"]] * 3


@pytest.mark.parametrize("options", ["frozen=True", "frozen=False"])
@pytest.mark.parametrize("field", ["tries: int = 0", "fee: float = 0"])
@pytest.mark.parametrize("is_held", [False, True], ids=["format 13", "format 12"])
def test_members_have_one_digest_after_a_field_with_a_default_is_added(options, field, is_held):
    def code(*fields):
        return edited(machine(*fields, form="dataclass"), {"frozen=True": options})

    with ExitStack() as held, ExitStack() as stack:
        if is_held:
            held.enter_context(previous_format())
        cluster = stack.enter_context(serving(code(), voters=3))
        for member in (3, 2, 1):
            restart(cluster, code(field), member)
            ask(cluster, f"ROW.PUT {member} {{}}")
            save(cluster)
        held.close()
        for members in ([3, 2, 1], [2]):
            restart(cluster, code(field), *members)
            assert cluster.replicas[1].system_machine.has_outcomes
            assert_equal_states(cluster)
            save(cluster)
