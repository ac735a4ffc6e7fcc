"""The keys that belong to the cluster itself. No import and no restore writes or deletes them.

They are the stream of changes that `notify-stream` names, and STATE_KEY. Both are in database 0. With several groups,
each has a stream (`Layout.streams`), and STATE_KEY may come into any database. An older copy of the stream would make
its consumers miss some changes, and get others twice.

`Carrier.open` asks for the name of the stream. A user who may not call CONFIG GET does not learn it. Then `find_stream`
finds it after FLUSHALL, and `check_replacing` refuses to replace any stream.
"""

from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple

from raftkv.commands.keys import hash_slot, keys_of, tag_of
from raftkv.errors import CommandError, InvalidRequest
from raftkv.import_export.carrier import STATE_KEY, Carrier, ask_in, state_of
from raftkv.import_export.layout import Layout, databases_named
from raftkv.import_export.registry import REGISTRY

_SCANNED_KEYS: Final = 2000
_ARGS_FOR_EACH_KEY: Final = {b"DEL": 1, b"UNLINK": 1, b"MSET": 2, b"MSETNX": 2}
"""Commands that treat each of their keys by itself."""


class OwnKey(NamedTuple):
    """What one of the cluster's own keys is, in a message and as TYPE replies it."""

    title: str
    type_name: str


STREAM: Final = OwnKey("the cluster's stream of changes", "stream")
STATE: Final = OwnKey("the state of an import", "string")


def own_keys(carrier: Carrier, database: int) -> dict[bytes, OwnKey]:
    """Return the own keys that a database may have, by their names."""
    layout = carrier.layout
    own = {STATE_KEY: STATE} if layout.firsts or database in layout.homes else {}
    return own | {carrier.stream: STREAM} if carrier.stream and database in layout.streams else own


def temporary_name(layout: Layout, database: int, key: bytes) -> bytes:
    """Return the reserved name under which a large value is built. It has the slot and the placement of `key`, because
    a RENAME between groups would copy the value in one transaction."""
    start = layout.prefix_of(database, key) + STATE_KEY + b":"
    return start + tag_of(hash_slot(key), start)


class Spared(NamedTuple):
    """What becomes of a command of another server.

    args: the command to execute, or empty.
    own: the own key for which a change is left out, or None.
    wrong: other keys that the command would have changed.
    """

    args: list[bytes]
    own: bytes | None = None
    wrong: tuple[bytes, ...] = ()


def spared(carrier: Carrier, database: int, args: list[bytes]) -> Spared:
    """Return what may be executed of a command for this database."""
    if STATE_KEY not in args and carrier.stream not in args:
        return Spared(args)
    name, spec = args[0].upper(), REGISTRY.commands.get(args[0].lower())
    keys = (keys_of(spec.meant(args), args) if spec else None) or []
    own, own_of_target = own_keys(carrier, database), own_keys(carrier, databases_named(database, args)[1])
    named = [(key, own) for key, _ in keys]
    if name == b"MOVE":
        named += [(key, own_of_target) for key in args[1:2]]
    elif name == b"COPY":
        named[1:] = [(key, own_of_target) for key in args[2:3]]
    found = next((key for key, there in named if key in there), None)
    if found is None:
        return Spared(args)
    if step := _ARGS_FOR_EACH_KEY.get(name):
        rest = [arg for at in range(1, len(args), step) if args[at] not in own for arg in args[at : at + step]]
        return Spared([args[0], *rest] if rest else [], found if step > 1 else None)
    return Spared([], found, tuple(key for key, flags in keys if "RO" not in flags and key not in own | own_of_target))


async def find_stream(carrier: Carrier) -> None:
    """Call this after FLUSHALL, which leaves only the stream of changes. Raises NotDone and InvalidRequest."""
    if carrier.stream is None:
        carrier.stream = min(await streams_in_doubt(carrier), default=b"")


async def check_replacing(carrier: Carrier, names: Iterable[bytes]) -> None:
    """Raise InvalidRequest if one of these keys of `Layout.streams` may be the stream of changes, and nobody can
    tell."""
    streams = await streams_in_doubt(carrier)
    for name in names if streams else ():
        if name in streams:
            shown = name.decode(errors="backslashreplace")
            raise _needs_setting(f"--replace would replace the stream {shown!r}, which may be the stream of changes")


async def streams_in_doubt(carrier: Carrier) -> set[bytes]:
    """Return the keys that may be the stream of changes, if its name is unknown. Raises NotDone and InvalidRequest."""
    found: set[bytes] = set()
    cursor, databases = b"0", list(carrier.layout.streams)
    while carrier.stream is None and databases:
        try:
            [(cursor, keys)] = await ask_in(
                carrier, databases[-1], [("SCAN", cursor, "COUNT", _SCANNED_KEYS, "TYPE", "stream")]
            )
        except CommandError as error:
            raise _needs_setting("the cluster may have a stream of changes, which must stay as it is") from error
        found.update(keys)
        if cursor == b"0":
            databases.pop()
    return found


def _needs_setting(problem: str) -> InvalidRequest:
    return InvalidRequest(
        f"{problem}. This user may not call CONFIG GET notify-stream, which tells its name. Give the user the rule"
        " +config|get. Nothing was changed"
    )


def left_by_import(texts: Mapping[int, object]) -> tuple[set[tuple[int, bytes]], str]:
    """For the data of a moment at which STATE_KEY had these values, by database: return (database, name) of the keys
    that only an import in progress needs, and a warning. Both are empty if there was no import."""
    found = {number: state_of(text) for number, text in texts.items() if isinstance(text, bytes)}
    states = {number: state for number, state in found.items() if state and number in (state.homes or [0])}
    if not states:
        return set(), ""
    state = max(states.values(), key=lambda each: each.batch)
    keys = {(number, STATE_KEY) for number in states}
    warning = "these data are of a moment at which an import was not complete"
    if state.position.half is not None:
        keys.add(state.position.half)
        shown = state.position.half[1].decode(errors="backslashreplace")
        warning += f". The key {shown!r} had only a part of its value, and is left out"
    if state.position.source:
        warning += ". Times to live may be a thousand years too long"
    return keys, warning
