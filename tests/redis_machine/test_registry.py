"""The command table compared with COMMAND INFO and COMMAND DOCS of a real redis-server."""

from collections.abc import Iterator
from typing import Any

import pytest

from raftkv.commands.command import Command, Kind
from raftkv.commands.replies import Simple
from raftkv.redis.registry import COMMANDS, ONLY_HERE, SPECS
from tests.redis_machine.differences import OWN_WORDS
from tests.redis_machine.servers import WITH_LAST_OPTION
from tests.support.redis_server import RespConnection, start_redis_server

NEWER = "7.2"
"""What came with this version or later is not in the server of these tests."""

SHARED = [
    each for spec in SPECS if spec.name not in ONLY_HERE for each in (spec, *spec.subcommands) if each.since < NEWER
]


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
@pytest.mark.parametrize("spec", SHARED, ids=lambda spec: spec.name)
def test_info_equals_redis(spec: Command, connection: RespConnection) -> None:
    [info] = connection.call(b"COMMAND", b"INFO", spec.name.encode())
    assert info is not None, "Redis does not have this command: give its spec `in_redis=False`"
    name, arity, flags, first, last, step, categories, tips, key_specs, _ = plain(info)
    if name.encode() in WITH_LAST_OPTION:
        arity = -arity
    assert (spec.name, spec.arity, list(spec.flags)) == (name, arity, flags)
    assert spec.keys == (first, last, step)
    assert list(spec.categories) == categories
    assert list(spec.tips) == tips
    assert plain(spec.key_specs) == key_specs


@pytest.mark.redis
@pytest.mark.parametrize("spec", SHARED, ids=lambda spec: spec.name)
def test_docs_equal_redis(spec: Command, connection: RespConnection) -> None:
    docs = plain(connection.call(b"COMMAND", b"DOCS", spec.name.encode()))[spec.name]
    assert {each.name for each in spec.subcommands if each.since < NEWER} <= set(docs.get("subcommands", ()))
    assert (spec.since, spec.group) == (docs["since"], docs["group"])
    # Compared as text, because the order of fields matters too.
    assert str(older(plain(spec.arguments))) == str(docs.get("arguments", []))
    history = [version for version, _ in spec.history if version < NEWER]
    assert history == [version for version, _ in docs.get("history", [])]
    assert list(spec.doc_flags) == docs.get("doc_flags", [])
    assert spec.deprecated_since == docs.get("deprecated_since", "")


def test_specs_are_complete_and_consistent() -> None:
    assert len({spec.name for spec in SPECS}) == len(SPECS)
    for spec in SPECS:
        assert COMMANDS[spec.name.encode()] is COMMANDS[spec.name.upper().encode()] is spec
        # For scripts, Redis has no "write" flag, and XGROUP has its flags in its subcommands.
        if spec.group != "scripting" and not spec.subcommands:
            assert (spec.kind is Kind.WRITE) == ("write" in spec.flags)
        assert spec.summary
        assert spec.complexity
