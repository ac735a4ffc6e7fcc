"""`machine.warn_nondeterminism`, which `raftkv dev` turns on."""

from __future__ import annotations

import pytest

import raftkv
from tests.support.code_as_text import imported
from tests.support.embedding import FAST

SOURCE = """import datetime, logging, random, time, uuid, raftkv
def value():
    return str({call})

class Notes(raftkv.Machine):
    @raftkv.write(name="notes.add")
    def add(self, key: str) -> str:
        return value()

notes = raftkv.Extension("notes")

@notes.write
def add(db: raftkv.DatabaseHandle, key: bytes) -> None:
    db.call("SET", key, value())
"""


@pytest.mark.parametrize("is_extension", [False, pytest.param(True, marks=pytest.mark.long)])
@pytest.mark.parametrize(
    ("call", "count"),
    [
        ("time.time()", 1),
        ("uuid.uuid4()", 1),
        ("random.choice('ab')", 1),
        ("datetime.datetime.now()", 1),
        ("(random.Random(1).random(), logging.getLogger('notes').error('added'))", 0),
    ],
)
async def test_the_first_use_is_logged_with_its_file_and_line(tmp_path, caplog, is_extension, call, count):
    module = imported(tmp_path, SOURCE.format(call=call))
    code = {"extensions": [module.notes]} if is_extension else {"machine": module.Notes}
    settings = FAST | {"machine.warn_nondeterminism": True}
    async with raftkv.open_server(**code, data=tmp_path / "data", settings=settings) as server:
        for _ in range(2):
            await server.write("NOTES.ADD", "key")
    assert caplog.text.count("nondeterministic_call") == caplog.text.count(f"{module.__file__}:3 uses") == count
