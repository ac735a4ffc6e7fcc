"""The source of a machine and of an extension with the same commands, which store a class with any fields."""

from tests.support.edited_schemas import edited

NOTE = 'note: str = ""'
STATUS = "status: Status | None = None"
CLOCK = "at: float = time.time()"
NEXT_VERSION = '"row", version=%d, previous=wallet)'

FORMS = {
    "struct": "class Row(msgspec.Struct, frozen=True)",
    "without defaults": "class Row(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True)",
    "array": "class Row(msgspec.Struct, frozen=True, array_like=True, tag=1)",
    "dataclass": "@dataclasses.dataclass(frozen=True)\nclass Row",
    "named tuple": "class Row(typing.NamedTuple)",
    "model": "import pydantic\nclass Row(pydantic.BaseModel)",
}

_ROW = """
import dataclasses, datetime, enum, itertools, json, time, typing, uuid
import msgspec
import raftkv

Status = enum.Enum("Status", "OPEN PAID")

{header}:
    key: str
    {fields}
"""

_MACHINE = """
class Jobs(raftkv.Machine):
    rows: raftkv.Map[str, Row]
    total: int = 0

    @raftkv.write(name="row.put")
    def put(self, key: str, fields: str) -> None:
        row = Row(key=key, **json.loads(fields))
        self.rows[key] = row

    @raftkv.read(name="row.get")
    def get(self, key: str, field: str) -> str:
        return str(getattr(self.rows[key], field))

    @raftkv.write(name="row.clear")
    def clear(self) -> None:
        self.rows.clear()

    @raftkv.write(name="row.add")
    def add(self, key: str) -> int:
        self.total += 1
        return self.total
"""

EFFECT = """
    @raftkv.effect(durable=True)
    def send(self, row: Row, status: Status) -> None:
        pass
"""

_EXTENSION = """
wallet = raftkv.Extension("row")
wallet.type(Row)

@wallet.write
def put(db: raftkv.DatabaseHandle, key: str, fields: str) -> None:
    db.put(key, Row(key=key, **json.loads(fields)))

@wallet.write
def touch(db: raftkv.DatabaseHandle, key: str) -> None:
    db.put(key, db.get(key, Row))

@wallet.read
def get(db: raftkv.DatabaseHandle, key: str, field: str) -> str:
    return str(getattr(db.get(key, Row), field))

@wallet.write
def add(db: raftkv.DatabaseHandle, key: str) -> int:
    return db.call("INCR", key)
"""


def _row(fields, form):
    return _ROW.format(header=FORMS[form], fields="\n    ".join(fields))


def machine(*fields, form="struct"):
    return _row(fields, form) + _MACHINE


def extension(*fields, form="struct"):
    return _row(fields, form) + _EXTENSION


RETYPED = edited(machine(), {"Map[str, Row]": "Map[str, str]", "Row(key=key, **json.loads(fields))": "fields"})
