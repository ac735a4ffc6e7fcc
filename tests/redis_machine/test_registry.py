"""The command table compared with COMMAND INFO and COMMAND DOCS of a real redis-server."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest

from raftkv.commands.command import Command, Kind
from raftkv.commands.replies import Simple
from raftkv.redis.differences import OWN_WORDS
from raftkv.redis.registry import COMMANDS, ONLY_HERE, ROWS
from tests.support.redis_server import RespConnection, start_redis_server

NEWER = "7.2"
"""What came with this version or later is not in the server of these tests."""

SHARED = [each for row in ROWS if row.name not in ONLY_HERE for each in (row, *row.subcommands) if each.since < NEWER]


@pytest.fixture(scope="module")
def connection() -> Iterator[RespConnection]:
    with start_redis_server() as port, RespConnection(port, protocol=3) as connection:
        yield connection


def plain(value: Any) -> Any:
    """Convert replies to text and lists, and remove the fields that each server writes in its own words."""
    if isinstance(value, bytes):
        return value.decode()
    if isinstance(value, Simple):
        return value.text
    if isinstance(value, dict):
        pairs = [(plain(key), plain(item)) for key, item in value.items()]
        return {key: item for key, item in pairs if key not in OWN_WORDS}
    if isinstance(value, list | tuple):
        return [plain(item) for item in value]
    return plain(value.items) if hasattr(value, "items") else value


def older(arguments: list[Any]) -> list[Any]:
    """Return the arguments without the newer ones. BYPOLYGON has made the centre of a search optional."""
    kept = [dict(each) for each in arguments if each.get("since", "") < NEWER]
    for each in kept:
        if "arguments" in each:
            each["arguments"] = older(each["arguments"])
        if each["name"] == "from" and each["type"] == "oneof":
            del each["flags"]
    return kept


@pytest.mark.redis
@pytest.mark.parametrize("row", SHARED, ids=lambda row: row.name)
def test_info_equals_redis(row: Command, connection: RespConnection) -> None:
    [info] = connection.call(b"COMMAND", b"INFO", row.name.encode())
    assert info is not None, "Redis does not have this command: give its row `in_redis=False`"
    name, arity, flags, first, last, step, categories, tips, key_specs, _ = plain(info)
    if name in ("zrank", "zrevrank"):
        arity = -arity  # for WITHSCORE
    assert (row.name, row.arity, list(row.flags)) == (name, arity, flags)
    assert row.keys == (first, last, step)
    assert list(row.categories) == categories
    assert list(row.tips) == tips
    assert plain(row.key_specs) == key_specs


@pytest.mark.redis
@pytest.mark.parametrize("row", SHARED, ids=lambda row: row.name)
def test_docs_equal_redis(row: Command, connection: RespConnection) -> None:
    docs = plain(connection.call(b"COMMAND", b"DOCS", row.name.encode()))[row.name]
    assert {each.name for each in row.subcommands if each.since < NEWER} <= set(docs.get("subcommands", ()))
    assert (row.since, row.group) == (docs["since"], docs["group"])
    # Compared as text, because the order of fields matters too.
    assert str(older(plain(row.arguments))) == str(docs.get("arguments", []))
    history = [version for version, _ in row.history if version < NEWER]
    assert history == [version for version, _ in docs.get("history", [])]
    assert list(row.doc_flags) == docs.get("doc_flags", [])
    assert row.deprecated_since == docs.get("deprecated_since", "")


def test_rows_are_complete_and_consistent() -> None:
    assert len({row.name for row in ROWS}) == len(ROWS)
    for row in ROWS:
        assert COMMANDS[row.name.encode()] is COMMANDS[row.name.upper().encode()] is row
        # For scripts, Redis has no "write" flag, and XGROUP has its flags in its subcommands.
        if row.group != "scripting" and not row.subcommands:
            assert (row.kind is Kind.WRITE) == ("write" in row.flags)
        assert row.summary
        assert row.complexity
