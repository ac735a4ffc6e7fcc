"""One rule for the types of values, arguments and replies."""

import decimal
import enum
from contextlib import closing
from dataclasses import dataclass, field, make_dataclass
from datetime import UTC, date, datetime, time
from decimal import Decimal
from typing import Literal, NamedTuple
from uuid import UUID, uuid4

import msgspec
import pytest

import raftkv
from raftkv.commands.refusals import Refused
from raftkv.errors import CommandError
from raftkv.machine.declared.json_arguments import JsonArgument
from raftkv.machine.interface import Context
from raftkv.replica.system.formats import FORMAT_0_6, FORMAT_0_7
from raftkv.replica.system.machine import SystemMachine
from raftkv.replica.system.machine_record import MachineRecord
from raftkv.testing import Harness, conformance
from tests.machine.typed_values import (
    KEYS,
    ODD_CONTEXT,
    VALUES,
    Access,
    Autumn,
    Bid,
    Order,
    Status,
    check,
    extension_of,
    machine_of,
)
from tests.support.cluster import Cluster
from tests.support.extensions import reply_at_version


@pytest.mark.parametrize("seed", [0, *(pytest.param(n, marks=pytest.mark.long) for n in range(1, len(VALUES)))])
def test_each_type_survives_snapshots_and_replays(seed):
    check(seed)


@pytest.mark.long
def test_all_pairs_of_keys_and_values():
    for seed in range(len(VALUES), len(KEYS) * len(VALUES)):
        check(seed)


@raftkv.renamed("cost", to="price")
@dataclass(frozen=True)
class Line:
    price: Decimal
    count: int = 1
    id: UUID | None = field(default_factory=uuid4)


@pytest.mark.parametrize(
    ("kind", "text", "error"),
    [
        (Status, "3", "not one of '1', '2'"),
        (Access, "-1", "unknown flags"),
        *((Decimal, text, "such as 19.99") for text in ("NaN", "1_0", " 1", "1,5", "\u0661", "1e" + "9" * 30)),
        *((Decimal, text, "1000 digits") for text in ("1e999999", "1e-999999")),
        (date, "2030-02-30", "not a valid date"),
        (UUID, b"\xff", "UTF-8"),
        (Line, "{", "not valid JSON"),
        (Line, b'{"\xff":1}', "not valid JSON"),
        pytest.param(Line, '{"]]]\\"":' * 10_000, "32 levels", id="nested"),
        (Line, '{"cost":1}', "lacks the field id"),
        (Line, '{"cost":1,"id":null,"cuont":2}', "the fields are cost, count, id"),
        (Line, '{"cost":1,"id":7}', r"invalid value at '\$.id'"),
        (Line, '{"cost":"NaN","id":null}', "must be finite"),
        (Line, '{"cost":1e99999999999999999999,"id":null}', "invalid value"),
        (Line, f'{{"cost":1,"id":null,"count":{2**64}}}', "out of range"),
        # Each version of Unicode may add digits, such as U+11F51, so no digit outside of ASCII may pass.
        *((Bid, f'["{text}"]', "such as 19.99") for text in ("1_0", " 1", "\u0661", "\U00011f51")),
        (Bid, '[1,"buy",3]', "unknown field"),
    ],
)
def test_invalid_arguments(kind, text, error):
    with pytest.raises(CommandError, match=error):
        Harness(machine_of(int, kind)).call("PUT", 1, text)


def test_json_has_stored_names_and_exact_numbers():
    harness = Harness(cls := machine_of(int, Line))
    digits = b"0.12345678901234567890"
    assert harness.call("PUT", 1, b'{"cost":%b,"id":null}' % digits) == {b"price": digits, b"count": 1, b"id": None}
    assert harness.invoke(cls.put, 1, line := Line(Decimal(1))) == line


def frozen(*fields, **options):
    return make_dataclass("Row", fields, frozen=True, **options)


def test_a_decimal_as_a_json_key_is_checked_too():
    convert = JsonArgument(frozen(("counts", dict[Decimal, int]))).convert
    assert convert(b'{"counts":{"1.5":2}}').counts == {Decimal("1.5"): 2}
    with pytest.raises(Refused):
        convert(b'{"counts":{"1_5":2}}')


class WithList(NamedTuple):
    items: list[int]


@pytest.mark.parametrize(
    ("key", "value", "reason"),
    [
        (int, make_dataclass("Row", [("a", int)]), "without the machine noticing"),
        (int, WithList, "unless they are rows of a Map"),
        (int, enum.Enum("Ratio", {"HALF": 0.5}), "all str or all int"),
        (int, Literal[1, "1"], "differ as text"),
        (int, frozen(("a", Decimal, 0)), r"as it is stored: Decimal\('0'\)"),
        (int, frozen(("a", datetime, datetime(2030, 1, 1, tzinfo=Autumn()))), "as it is stored"),
        (Status, int, "IntEnum"),
        (Literal[1, "b"], int, "cannot be sorted"),
        (frozen(("a", int, field(compare=False)), order=True), int, "no order"),
        (frozen(("a", int), order=True, namespace={"__eq__": lambda *_: True}), int, "no order"),
    ],
)
def test_refused_at_import(key, value, reason):
    with pytest.raises(raftkv.DeclarationError, match=reason):
        machine_of(key, value)


def writable(key_type, value_type):
    machine = machine_of(key_type, value_type)()
    machine.__raftkv_executor__.undo_log.is_open = True
    return machine


@dataclass(frozen=True)
class Taxed:
    cents: int

    def __post_init__(self):
        object.__setattr__(self, "cents", self.cents + 1)


@pytest.mark.parametrize(
    ("key", "value", "reason"),
    [
        (Decimal("NaN"), 1, "NaN"),
        (datetime(2030, 1, 1), 1, "needs a time zone"),
        (time(9, tzinfo=UTC), 1, "without a time zone"),
        (1, time(9, tzinfo=Autumn()), "UTC offset"),
        (1, Taxed(1), "change at each restart"),
    ],
)
def test_refused_at_the_write(key, value, reason):
    with pytest.raises(ValueError, match=reason):
        writable(type(key), type(value)).rows[key] = value


def test_a_datetime_is_in_utc_from_the_write_on():
    rows, local = writable(datetime, datetime).rows, datetime(2030, 10, 27, 2, tzinfo=Autumn(), fold=1)
    utc = datetime(2030, 10, 27, 1, tzinfo=UTC)
    for value in (local, local.isoformat()):
        rows[local] = value
        assert repr([*rows, rows[local], rows.get(local), local in rows]) == repr([utc, utc, utc, True])


def test_a_rollback_and_a_running_snapshot_keep_the_digits_of_a_key():
    harness = Harness(machine := machine_of(Decimal, int)())
    harness.call("PUT", "1.0", 1)
    before = list(machine.snapshot())
    with pytest.raises(CommandError, match="as requested"):
        harness.call("DROP", "1.00", 1)
    first = next(slices := machine.snapshot())
    harness.call("DROP", "1")
    harness.call("PUT", "1.000", 1)
    assert [first, *slices] == before


class Shop(raftkv.Machine):
    orders: raftkv.Map[Decimal, Order]

    @raftkv.write
    def place(self, price: Decimal, order: Order, *, at: datetime) -> Decimal:
        self.orders[price] = order
        self.remind(at)
        third = price / 3
        decimal.getcontext().prec = 1
        return third

    @raftkv.effect(durable=True)
    def remind(self, at: datetime) -> None:
        return at


PLACE = ["PLACE", "1", msgspec.json.encode(Order(UUID(int=1))).decode(), "AT", "2030-01-01T02:00:00+02:00"]


def test_each_command_begins_with_the_default_decimal_context(caplog):
    harness = Harness(Shop)
    with decimal.localcontext(ODD_CONTEXT):
        assert {harness.call(*PLACE) for _ in range(2)} == {b"0." + b"3" * 28}
        machine_of(int, Decimal)
    assert "ignores this process's decimal context" in caplog.text


def test_a_durable_effect_gets_what_a_snapshot_would_give_it():
    harness = Harness(shop := Shop())
    harness.call(*PLACE)
    assert shop.run_effect(harness.effects[0], "").isoformat() == "2030-01-01T00:00:00+00:00"


def test_a_member_documents_and_replays_such_commands():
    with closing(Cluster(1, machine_class=f"{__name__}:Shop")) as cluster:
        assert "examples" not in (docs := repr(cluster.connect().ask("COMMAND DOCS place")))
        assert "price" in docs
        cluster.connect().call(*map(str.encode, PLACE))
        cluster.restart(1)
        cluster.advance(1000, 50)
        assert dict(cluster.replicas[1].machine.orders) == {1: Order(UUID(int=1))}


@pytest.mark.long
def test_the_conformance_check_makes_up_valid_arguments():
    conformance.check(Shop, entries=20)
    conformance.check(ORDERS, entries=20)


ORDERS, _ = extension_of(Order)


@pytest.mark.parametrize(("data_format", "rows"), [(None, 0), (FORMAT_0_6, 0), (FORMAT_0_7, 1)])
def test_an_old_entry_of_a_machine_is_still_rolled_back_for_its_reply(data_format, rows):
    system = SystemMachine(machine := machine_of(int, msgspec.defstruct("Row", [("a", int)], frozen=True))())
    if data_format:
        system.apply_record(MachineRecord(1, 1, format=data_format))
    machine.handle_write(Context(index=1, term=1, time_ms=1, seed=1), [[b"put", b"1", b'{"a":1}']])
    assert len(machine.rows) == rows


def test_an_old_entry_of_an_extension_keeps_its_result():
    alarms = raftkv.Extension("alarms")
    alarm = alarms.type(frozen(("at", time)))

    @alarms.write
    def wake(db: raftkv.DatabaseHandle, key: bytes, is_local: bool) -> Status:
        db.put(key, alarm(time(9, tzinfo=Autumn() if is_local else None)))
        return Status.PAID

    assert "TypeError" in reply_at_version(14, "ALARMS.WAKE k 1", alarms).text
    assert reply_at_version(15, "ALARMS.WAKE k 0", alarms) == 2
    assert "ValueError" in reply_at_version(15, "ALARMS.WAKE k 1", alarms).text
