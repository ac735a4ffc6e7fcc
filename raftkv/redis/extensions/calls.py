"""The Redis commands that an extension may call. They use the handlers of scripts, which are deterministic."""

from collections.abc import Callable, Iterable, Mapping
from functools import lru_cache
from typing import Any, Final

from raftkv.commands import replies
from raftkv.commands.command import Command
from raftkv.commands.keys import keys_of
from raftkv.commands.refusals import SYNTAX, Refused
from raftkv.redis.engine.database import Handler
from raftkv.redis.scripting.calls import known_in
from raftkv.redis.scripting.host import ScriptHost
from raftkv.redis.types.module.value import MODULE

FindKeys = Callable[[list[bytes]], Iterable[bytes]]

CallableCommand = tuple[bytes, Handler, int, bool, FindKeys | None]
"""(name, handler, arity, whether it writes, what finds its keys). None: its only key is its first argument."""

_REACHING_OTHER_KEYS: Final = frozenset({"copy", "georadius", "georadiusbymember", "move", "sort", "sort_ro"})


@lru_cache(16)
def callable_commands(host: ScriptHost, version: int) -> Mapping[str, CallableCommand]:
    """Return the table for entries of this machine version, with the names in lower and in upper case."""
    table: dict[str, CallableCommand] = {}
    for name, (handler, arity, writes, _, spec) in known_in(version, host.commands).items():
        if name.lower() == b"publish":
            table[name.decode()] = name, handler, arity, writes, lambda _argv: ()
        elif spec is not None and _uses_only_its_keys(spec):
            table[name.decode()] = name, handler, arity, writes, _key_finder(spec)
    return table


def _uses_only_its_keys(spec: Command) -> bool:
    return (
        bool(spec.key_specs)
        and spec.group != "scripting"
        and MODULE not in spec.flags
        and spec.name not in _REACHING_OTHER_KEYS
    )


def _key_finder(spec: Command) -> FindKeys | None:
    if spec.keys == (1, 1, 1) and len(spec.key_specs) == 1:
        return None

    def find(argv: list[bytes]) -> list[bytes]:
        keys = keys_of(spec, argv)
        if keys is None:
            raise Refused(SYNTAX)
        return [key for key, _ in keys]

    return find


def as_bytes(argument: object) -> bytes:
    if isinstance(argument, str):
        return argument.encode()
    if isinstance(argument, int):
        return b"%d" % argument
    if isinstance(argument, float):
        return float.__repr__(argument).encode()
    if isinstance(argument, bytes | bytearray):
        return bytes(argument)
    raise TypeError(f"an argument of a command must be bytes, str, int or float, not {type(argument).__name__}")


def plain(reply: Any) -> Any:
    """Return a reply as built-in Python values that share nothing mutable with the keyspace."""
    convert = _CONVERSIONS.get(type(reply))
    return reply if convert is None else convert(reply)


def _list(items: Iterable[Any]) -> list[Any]:
    return [plain(item) for item in items]


def _dict(pairs: Iterable[tuple[Any, Any]]) -> dict[Any, Any]:
    return {key: plain(value) for key, value in pairs}


_CONVERSIONS: Final[dict[type, Callable[[Any], Any]]] = {
    list: _list,
    dict: lambda reply: _dict(reply.items()),
    str: str.encode,
    tuple: lambda entry: [replies.stream_id_text(entry[0]), plain(entry[1])],
    replies.Simple: lambda reply: reply.text.encode(),
    replies.NullArray: lambda _reply: None,
    replies.LazyItems: _list,
    replies.Excerpt: lambda reply: reply[:],
    replies.SetReply: lambda reply: _list(reply.items),
    replies.MapReply: lambda reply: _dict(reply.items),
    replies.KeyedReplies: lambda reply: _dict(reply.items),
    replies.Pairs: lambda reply: [_list(pair) for pair in reply.items],
    replies.SpelledDouble: lambda reply: float(reply.text),
}
