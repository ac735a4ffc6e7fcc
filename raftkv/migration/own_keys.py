"""The keys that belong to the cluster itself. No import and no restore writes or deletes them.

They are in database 0: the stream of changes that `notify-stream` names, and STATE_KEY. An older copy of the stream
would make its consumers miss some changes, and get others twice.

`Carrier.open` asks for the name of the stream. A user who may not call CONFIG GET does not learn it. Then `find_stream`
finds it after FLUSHALL, and `check_replacing` refuses to replace any stream.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, NamedTuple

from raftkv.commands.keys import keys_of
from raftkv.commands.numbers import parse_integer
from raftkv.errors import CommandError, YourFault
from raftkv.migration.carrier import STATE_KEY, Carrier, state_of
from raftkv.redis.registry import COMMANDS

_SCANNED_KEYS: Final = 2000
_ARGS_FOR_EACH_KEY: Final = {b"DEL": 1, b"UNLINK": 1, b"MSET": 2, b"MSETNX": 2}
"""Commands that treat each of their keys by itself."""


class OwnKey(NamedTuple):
    """What one of the cluster's own keys is, in a message and as TYPE replies it."""

    title: str
    type_name: str


STREAM: Final = OwnKey("the cluster's stream of changes", "stream")
STATE: Final = OwnKey("the state of an import", "string")


def own_keys(carrier: Carrier) -> dict[bytes, OwnKey]:
    """Return the own keys of the cluster by their names."""
    return {STATE_KEY: STATE} | ({carrier.stream: STREAM} if carrier.stream else {})


class Spared(NamedTuple):
    """What becomes of a command of another server.

    args: the command to execute, or empty.
    own: the own key for which a change is left out, or None.
    wrong: other keys that the command would have changed.
    """

    args: list[bytes]
    own: bytes | None = None
    wrong: tuple[bytes, ...] = ()


def spared(own: dict[bytes, OwnKey], database: int, args: list[bytes]) -> Spared:
    """Return what may be executed of a command for this database."""
    if own.keys().isdisjoint(args):
        return Spared(args)
    name, spec = args[0].upper(), COMMANDS.get(args[0].lower())
    keys = (keys_of(spec.meant(args), args) if spec else None) or []
    named = [key for key, _ in keys] if database == 0 else []
    if name == b"MOVE" and len(args) == 3 and parse_integer(args[2]) == 0:
        named = args[1:2]
    elif name == b"COPY" and b"DB" in (options := [arg.upper() for arg in args[3:-1]]):
        is_to_first = parse_integer(args[4 + options.index(b"DB")]) == 0
        named = named[:1] + (args[2:3] if is_to_first else [])
    found = next((key for key in named if key in own), None)
    if found is None:
        return Spared(args)
    if step := _ARGS_FOR_EACH_KEY.get(name):
        rest = [arg for at in range(1, len(args), step) if args[at] not in own for arg in args[at : at + step]]
        return Spared([args[0], *rest] if rest else [], found if step > 1 else None)
    return Spared([], found, tuple(key for key, flags in keys if "RO" not in flags and key not in own))


async def find_stream(carrier: Carrier) -> None:
    """Call this after FLUSHALL, which leaves only the stream of changes. Raises NotDone and YourFault."""
    if carrier.stream is None:
        carrier.stream = min(await streams_in_doubt(carrier), default=b"")


async def check_replacing(carrier: Carrier, names: Iterable[bytes]) -> None:
    """Raise YourFault if one of these keys of database 0 may be the stream of changes, and nobody can tell."""
    streams = await streams_in_doubt(carrier)
    for name in names if streams else ():
        if name in streams:
            shown = name.decode(errors="backslashreplace")
            raise _needs_setting(f"--replace would replace the stream {shown!r}, which may be the stream of changes")


async def streams_in_doubt(carrier: Carrier) -> set[bytes]:
    """Return the keys that may be the stream of changes, if its name is unknown. Raises NotDone and YourFault."""
    found: set[bytes] = set()
    cursor = b"0"
    while carrier.stream is None:
        try:
            [(cursor, keys)] = await carrier.ask(("SCAN", cursor, "COUNT", _SCANNED_KEYS, "TYPE", "stream"))
        except CommandError as error:
            raise _needs_setting("the cluster may have a stream of changes, which must stay as it is") from error
        found.update(keys)
        if cursor == b"0":
            break
    return found


def _needs_setting(problem: str) -> YourFault:
    return YourFault(
        f"{problem}. This user may not call CONFIG GET notify-stream, which tells its name. Give the user the rule"
        " +config|get. Nothing was changed"
    )


def left_by_import(text: object) -> tuple[set[tuple[int, bytes]], str]:
    """For the data of a moment at which STATE_KEY had this value: return (database, name) of the keys that only an
    import in progress needs, and a warning. Both are empty if there was no import."""
    state = state_of(text) if isinstance(text, bytes) else None
    if state is None:
        return set(), ""
    keys, warning = {(0, STATE_KEY)}, "these data are of a moment at which an import was not complete"
    if state.position.half is not None:
        keys.add(state.position.half)
        shown = state.position.half[1].decode(errors="backslashreplace")
        warning += f". The key {shown!r} had only a part of its value, and is left out"
    if state.position.source:
        warning += ". Times to live may be a thousand years too long"
    return keys, warning
