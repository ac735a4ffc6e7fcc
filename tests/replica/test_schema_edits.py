"""Edits whose safety depends on the stored values: of enums, defaults, unused fields and empty Maps."""

from dataclasses import dataclass

import pytest

from raftkv.commands.replies import OK
from raftkv.errors import ReplayDiffers, SchemaChanged
from raftkv.machine.declared.machine import executor_of
from raftkv.replica.system.machine import SystemMachine
from raftkv.testing import Harness
from tests.replica.test_schemas import ask, assert_equal_states, restart, running, save
from tests.support.edited_rows import CLOCK, EFFECT, FORMS, NEXT_VERSION, NOTE, RETYPED, STATUS, extension, machine
from tests.support.edited_schemas import Workload, edited, imported
from tests.support.rows import machine_of, store

pytestmark = pytest.mark.long

with_both = pytest.mark.parametrize("code", [machine, extension])
with_each_form = pytest.mark.parametrize(
    ("code", "form"),
    [(code, form) for code in (machine, extension) for form in FORMS if (code, form) != (extension, "named tuple")],
)


def serving(source, *writes, **options):
    return running(Workload(source, {}, ["ROW.PUT old {}", *writes], "", None), has_snapshot=True, **options)


def deploy(cluster, source):
    save(cluster)
    restart(cluster, source, *cluster.replicas)
    assert not any(each.machine_info.pending_versions() for each in cluster.replicas.values())


def refuses(cluster, source, reason):
    with pytest.raises(SchemaChanged, match=reason):
        restart(cluster, source)


@with_both
def test_enum_members_can_be_appended_and_renamed_but_not_renumbered(code):
    with serving(source := code(STATUS), 'ROW.PUT paid {"status":2}') as cluster:
        refuses(cluster, edited(source, {"OPEN PAID": "DRAFT OPEN PAID"}), "Status.OPEN = 1, Status.PAID = 2")
        restart(cluster, edited(source, {"OPEN PAID": "OPEN SETTLED DRAFT"}))
        assert ask(cluster, "ROW.GET paid status") == b"Status.SETTLED"
        refuses(cluster, edited(source, {"OPEN PAID": "OPEN DRAFT SETTLED"}), "SETTLED = 2")


@with_both
def test_old_rows_need_a_deterministic_default(code):
    with serving(code()) as cluster:
        for factory in ("uuid.uuid4", "datetime.date.today", "itertools.count().__next__", "lambda: time.time() > 0"):
            refuses(cluster, code(f"id: str = msgspec.field(default_factory={factory})"), "constant default")
        for result in ("first", "second"):
            restart(cluster, code(f"id: str = msgspec.field(default_factory=lambda: {result!r})"))
            assert ask(cluster, "ROW.GET old id") == b"first"


@with_each_form
def test_old_rows_keep_their_recorded_default(code, form):
    with serving(code(form=form)) as cluster:
        restart(cluster, code(NOTE, "retries: int = 3", form=form))
        restart(cluster, code(NOTE, "retries: int = 5", form=form))  # replays the record
        ask(cluster, "ROW.PUT new {}")
        for default in (5, 7, 3):
            deploy(cluster, code(NOTE, f"retries: int = {default}", form=form))
            assert [ask(cluster, f"ROW.GET {key} retries") for key in ("old", "new")] == [b"3", b"5"]


def test_each_version_of_an_extension_keeps_its_default():
    form = "without defaults"
    with serving(extension("retries: int = 3", form=form)) as cluster:
        source = extension("retries: int = 3", form=form)
        for version, default in ((2, 5), (3, 3)):
            source += edited(extension(f"retries: int = {default}", form=form), {'"row")': NEXT_VERSION % version})
            deploy(cluster, source)
            ask(cluster, f"ROW.PUT {version} {{}}")
        assert [ask(cluster, f"ROW.GET {key} retries") for key in ("old", 2, 3)] == [b"3", b"5", b"3"]


@with_both
@pytest.mark.parametrize("default", ["time.time()", "msgspec.field(default_factory=time.time)"])
def test_a_clock_can_stay_or_be_removed(code, default):
    source = code(f"at: float = {default}")
    with running(Workload(source, {}, ['ROW.PUT old {"at":1.5}'], "", None)) as cluster:
        for each in (source, code("at: float"), code("at: float = 0.0")):
            restart(cluster, each)
            assert ask(cluster, "ROW.GET old at") == b"1.5"
            assert not cluster.replicas[1].machine_info.pending_versions()
            save(cluster)


@with_both
def test_members_agree_on_a_default_that_varies_between_imports(code):
    with serving(code(), voters=3, cluster_upgrade="manual") as cluster:
        for member in (3, 2, 1):
            restart(cluster, code(CLOCK), member)
        assert len({name for each in cluster.replicas.values() for name in each.machine_info.pending_versions()}) == 1
        assert ask(cluster, "RAFT.UPGRADE FINALIZE") == OK
        restart(cluster, code(CLOCK), 2)
        assert not any(each.machine_info.pending_versions() for each in cluster.replicas.values())
        assert len({ask(cluster, "ROW.GET old at", member) for member in (1, 2, 3)}) == 1
        assert_equal_states(cluster)


def test_a_new_default_has_its_declared_type_in_old_rows():
    with serving(machine()) as cluster:
        restart(cluster, machine("fee: float = 0"))
        assert ask(cluster, "ROW.GET old fee") == b"0.0"


def test_a_plain_field_keeps_its_recorded_first_value():
    source = edited(machine(), {"total: int = 0": "total: int = 0\n    " + CLOCK})
    with running(Workload(source, {}, ["ROW.ADD n"], "", None)) as cluster:
        first = cluster.replicas[1].machine.at
        for _ in range(2):
            restart(cluster, source)
            assert cluster.replicas[1].machine.at == first
            save(cluster)
        restart(cluster, machine())
        assert ask(cluster, "ROW.ADD n") == 2


@with_each_form
def test_a_field_is_rolled_back_only_while_it_is_unused(code, form):
    without, with_note = code(form=form), code(NOTE, form=form)
    with serving(with_note) as cluster:
        for source in (without, without, with_note):
            deploy(cluster, source)
            assert ask(cluster, "ROW.GET old key") == b"old"
        ask(cluster, 'ROW.PUT used {"note":"x"}')
        with pytest.raises(SchemaChanged if code is machine else ReplayDiffers):
            restart(cluster, without)
        restart(cluster, with_note)
        save(cluster)
        refuses(cluster, without, r"values in the field Row\.note")


@with_each_form
def test_members_stay_equal_while_an_unused_field_is_rolled_back(code, form):
    with serving(code(NOTE, "fee: float = 0", form=form), voters=3) as cluster:
        for member in (3, 1, 2):
            restart(cluster, code(form=form), member)
            ask(cluster, f"ROW.PUT {member} {{}}")
            assert_equal_states(cluster)


def test_the_name_of_an_unused_field_can_get_another_type_in_a_machine():
    with serving(machine(NOTE)) as cluster:
        deploy(cluster, machine())
        deploy(cluster, machine("note: int = 4"))
        assert ask(cluster, "ROW.GET old note") == b"4"


@pytest.mark.usefixtures("format_12")
def test_a_field_that_is_not_recorded_yet_is_checked_in_every_row():
    with serving(machine(), cluster_upgrade="manual") as cluster:
        restart(cluster, machine(NOTE))
        ask(cluster, 'ROW.PUT second {"note":"x"}')
        save(cluster)
        refuses(cluster, machine(), r"the field Row\.note")
        refuses(cluster, machine('note: str = "x"'), "another default")


def test_a_pending_effect_uses_its_fields_and_enums():
    source = edited(machine(NOTE) + EFFECT, {"self.rows[key] = row": "self.send(row, Status.PAID)"})
    with serving(source, 'ROW.PUT used {"note":"x"}') as cluster:
        refuses(cluster, edited(source, {NOTE: ""}), r"values in the field Row\.note")
        refuses(cluster, edited(source, {"OPEN PAID": "PAID OPEN"}), "PAID = 2")


def test_a_retyped_argument_needs_a_new_effect():
    mails = "Old, New = (msgspec.defstruct('Mail', [('to', kind)]) for kind in (int, str))\nclass Jobs"
    base, old_effect = edited(machine(), {"class Jobs": mails}), edited(EFFECT, {"Row": "Old"})
    new_effect = edited(EFFECT, {"send": "post", "Row": "New"})
    with serving(base + old_effect) as cluster:
        refuses(cluster, base + edited(EFFECT, {"Row": "New"}), "Mail.to as int, not as str.* Add a new effect")
        restart(cluster, base + old_effect + new_effect, *cluster.replicas)
        deploy(cluster, edited(base, {"class Jobs": '@raftkv.removed("send")\nclass Jobs'}) + new_effect)


def test_a_restored_key_never_loses_a_dropped_field():
    with serving(extension(NOTE), 'ROW.PUT used {"note":"x"}', cluster_upgrade="manual") as cluster:
        payload, _ = cluster.connect().pipeline("DUMP used", "DEL used")
        save(cluster)
        restart(cluster, extension())
        cluster.connect(at=1).call(b"RESTORE", b"used", b"0", payload)
        with pytest.raises(SchemaChanged, match=r"Row\.note"):
            ask(cluster, "ROW.TOUCH used")
        restart(cluster, extension(NOTE))
        assert cluster.connect(at=1).pipeline("ROW.GET used note", "DEL used") == [b"x", 1]
        save(cluster)
        restart(cluster, extension())
        assert ask(cluster, "RAFT.UPGRADE FINALIZE") == OK
        cluster.connect(at=1).call(b"RESTORE", b"used", b"0", payload)
        assert "keep the field" in ask(cluster, "ROW.TOUCH used").text
        save(cluster)
        refuses(cluster, extension("note: int = 0"), "another name")
        restart(cluster, extension(NOTE))
        assert ask(cluster, "ROW.GET used note") == b"x"


@pytest.mark.parametrize("upgrade", ["auto", "manual"])
@pytest.mark.parametrize("source", [RETYPED, machine("size: int")], ids=["other type", "required field"])
def test_only_an_empty_map_changes_its_type(source, upgrade):
    with serving(first := machine(), cluster_upgrade=upgrade) as cluster:
        refuses(cluster, source, "rows as class|no field Row.size")
        restart(cluster, first)
        ask(cluster, "ROW.CLEAR")
        deploy(cluster, source)
        assert ask(cluster, 'ROW.PUT new {"size":1}') == OK
        restart(cluster, source)
        assert list(cluster.replicas[1].machine.rows) == ["new"]


def test_the_first_row_with_an_undeclared_rename_names_the_field_and_the_remedy():
    @dataclass
    class Before:
        cents: int

    @dataclass
    class After:
        balance: int

    edited = machine_of(After)
    executor_of(edited).stored_form.follow(executor_of(machine_of(Before)).stored_form.next_schema(1))
    with pytest.raises(SchemaChanged, match=r"cents.* a log entry stores a row in Shop\.rows.*raftkv\.renamed"):
        store(edited, After(1))


def test_a_row_that_arrives_before_the_record_stops_the_edited_member():
    with serving(machine(), "ROW.CLEAR", voters=3) as cluster:
        restart(cluster, RETYPED, 3)
        with pytest.raises(SchemaChanged, match="a log entry stores a row"):
            ask(cluster, "ROW.PUT new {}"), cluster.advance(200)
        restart(cluster, machine(), 3)
        assert_equal_states(cluster)


FACTORY = "tags: tuple[str, ...] = msgspec.field(default_factory=tuple)"


@pytest.mark.parametrize(
    ("source", "schema", "change"),
    [
        (machine(NOTE, FACTORY) + EFFECT, 38154582, 2322780484),
        (extension(NOTE, FACTORY, STATUS, "day: datetime.date | None = None"), 2632421049, 1948829223),
    ],
    ids=["machine", "extension"],
)
def test_the_checksums_of_the_releases(source, schema, change):
    """Every release since 0.6.0 computes this change digest, and 0.16.0 offers this schema."""
    module = imported(source)
    harness = Harness(module.Jobs) if hasattr(module, "Jobs") else Harness(extensions=[module.wallet])
    _, entry = harness._log.apply(harness._next_entry, [[b"ROW.PUT", b"k", b'{"note":"x"}']])
    assert entry.digests["row.put"] == change
    assert schema in SystemMachine(harness._machine).loaded_schemas.offered


@with_both
@pytest.mark.parametrize("fields", [("size: int", NOTE), (NOTE, "size: int")], ids=["plain", "kw_only"])
def test_a_rolling_restart_changes_a_dataclass_into_a_model(code, fields):
    """The fields of a dataclass are encoded in their declared order, but its schema has the required ones first."""

    def as_dataclass(*fields):
        return edited(code(*fields, form="dataclass"), {"frozen=True": "kw_only=True"})

    more = (*fields, "tries: int = 0")
    with running(Workload(as_dataclass(*fields), {}, [], "", None), voters=3, has_snapshot=True) as cluster:
        for number, source in enumerate([as_dataclass(*more), code(*more, form="model"), as_dataclass(*more)]):
            for member in (2, 1, 3):
                restart(cluster, source, member)
                assert ask(cluster, f'ROW.PUT {number}.{member} {{"size":{member}}}') == OK
                assert_equal_states(cluster)
            save(cluster)
        assert ask(cluster, "ROW.GET 0.2 size") == b"2"
