"""Absurd but well-formed commands, made from the command table.

A spec's `arguments` (the shape of COMMAND DOCS) say what a command takes. `Extremes` follows them, and puts the worst
values that fit into each place: integers at the limits of 64 bits, huge counts, options repeated a thousand times, the
same key again and again, patterns full of stars. So a new command is covered as soon as it has a spec::

    extremes = Extremes(Random(seed))
    for argv in PREPARATION: ...            # keys of every type, which the commands then work on
    argv = extremes.argv(spec)
"""

from collections.abc import Iterator, Sequence
from random import Random
from typing import Any, Final

from raftkv.commands.command import Command

Argv = list[bytes]

MEMBERS: Final = 2000
"""Each prepared collection has this many members. No compact encoding holds so many."""

ENTRIES: Final = 300
"""The prepared stream has this many entries. Half of them are pending in the group `m1`."""

REPETITIONS: Final = (1, 1, 1, 2, 3, 40, 1000)
"""How often an argument or an option is repeated, if this is allowed."""

KEYS: Final[dict[str, tuple[bytes, ...]]] = {
    "string": (b"{k}string", b"{k}number", b"{k}long"),
    "bitmap": (b"{k}string", b"{k}long"),
    "hyperloglog": (b"{k}hll",),
    "list": (b"{k}list",),
    "set": (b"{k}set", b"{k}integers"),
    "sorted-set": (b"{k}zset", b"{k}set"),
    "geo": (b"{k}geo",),
    "hash": (b"{k}hash",),
    "stream": (b"{k}stream",),
}
"""Group of a command -> prepared keys for it. All have the same hash tag, for clients of Redis Cluster."""

ALL_KEYS: Final = (*dict.fromkeys(name for names in KEYS.values() for name in names), b"{k}missing")

_NUMBERS: Final = (
    *(0, 1, -1, 2, -2, 100, -1000, 1_000_000, -1_000_000, 2**31 - 1, 2**31, -(2**31), 2**32, 2**53 + 1),
    *(2**62, -(2**62), 2**63 - 1, -(2**63) + 1, -(2**63), 2**63, 2**64 - 1, 10**30),
)
INTEGERS: Final = (*(b"%d" % number for number in _NUMBERS), b"9" * 5000)
"""The last one has more digits than Python accepts."""

DOUBLES: Final = (
    b"0",
    b"1",
    b"-1.5",
    b"85",
    b"-180",
    b"1e308",
    b"-1e308",
    b"1e400",
    b"1e4900",
    b"1" * 20_000 + b"x",
    b"inf",
    b"-inf",
    b"nan",
    b"1e-320",
)
STRINGS: Final = (b"", b"m1", b"1", b"-", b"+", b"[a", b"(a", b"\0", b"\xff", b"*", b"x" * 5000, b"1" * 5000)
PATTERNS: Final = (
    *(b"*", b"?*", b"#", b"w*", b"h*->f", b"{k}hash->*", b"*a" * 2000, b"?" * 4000 + b"*", b"[" * 4000),
    *(b"[^a-z]" * 1000, b"*" * 8000 + b"b", b"\\" * 999),
)
_VALUES: Final[dict[str, tuple[bytes, ...]]] = {
    "integer": INTEGERS,
    "double": DOUBLES,
    "string": (*STRINGS, *INTEGERS[:8]),
    "pattern": PATTERNS,
    "unix-time": INTEGERS,
}


def _members(form: bytes) -> Iterator[bytes]:
    return (form % number for number in range(MEMBERS))


def _with_numbers(form: bytes) -> Argv:
    return [arg for number in range(MEMBERS) for arg in (b"%d" % (number % 180 - 90), form % number)]


PREPARATION: Final[tuple[Argv, ...]] = (
    [b"MSET", b"{k}string", b"text", b"{k}number", b"41", b"{k}long", b"a" * 100_000],
    [b"PFADD", b"{k}hll", *_members(b"m%d")],
    [b"RPUSH", b"{k}list", *_members(b"m%d")],
    [b"SADD", b"{k}set", *_members(b"m%d")],
    [b"SADD", b"{k}integers", *(b"%d" % number for number in range(100))],
    [b"ZADD", b"{k}zset", *_with_numbers(b"m%d")],
    [
        b"GEOADD",
        b"{k}geo",
        *(word for number in range(MEMBERS) for word in (b"%d" % (number % 180), b"1", b"m%d" % number)),
    ],
    [b"HSET", b"{k}hash", *(word for name in _members(b"m%d") for word in (name, b"value"))],
    [b"DEL", b"{k}stream"],
    *([b"XADD", b"{k}stream", b"%d" % number, b"m%d" % (number % 3), b"value"] for number in range(1, ENTRIES + 1)),
    [b"XGROUP", b"CREATE", b"{k}stream", b"m1", b"0"],
    [b"XREADGROUP", b"GROUP", b"m1", b"m1", b"COUNT", b"%d" % (ENTRIES // 2), b"STREAMS", b"{k}stream", b">"],
)
"""These commands write the prepared keys again."""


class Extremes:
    """Draws arguments with `chance`. `reps`: how often a repeatable argument appears."""

    def __init__(self, chance: Random, reps: Sequence[int] = REPETITIONS) -> None:
        self._chance = chance
        self._reps = reps

    def argv(self, spec: Command) -> Argv:
        """A command line for `spec`, or for one of its subcommands. Mostly its syntax is right."""
        if spec.subcommands:
            return self.argv(self._chance.choice(spec.subcommands))
        args = [arg.encode() for arg in spec.name.split("|")]
        args += self._some(spec, spec.arguments)
        while not spec.takes(len(args)) and len(args) < abs(spec.arity):
            args.append(self._chance.choice(STRINGS))
        return args

    def _some(self, spec: Command, arguments: Sequence[Any]) -> Argv:
        args: Argv = []
        count_at = None
        for argument in arguments:
            if argument["name"] == "numkeys":
                count_at = len(args)
            given = self._one(spec, argument)
            if argument["type"] == "key" and count_at is not None and self._chance.random() < 0.9:
                args[count_at] = b"%d" % len(given)
            args += given
        return args

    def _one(self, spec: Command, argument: Any) -> Argv:
        flags, chance = argument.get("flags", ()), self._chance
        if "optional" in flags and chance.random() < 0.4:
            return []
        token = [argument["token"].encode()] if argument.get("token") else []
        repeated = chance.choice(self._reps) if "multiple" in flags else 1
        if "optional" in flags and chance.random() < 0.1:  # no option may be given twice, so clients do
            return [arg for _ in range(chance.choice(self._reps)) for arg in (*token, *self._value(spec, argument))]
        if "multiple_token" in flags:
            return [arg for _ in range(repeated) for arg in (*token, *self._value(spec, argument))]
        return [*token, *(arg for _ in range(repeated) for arg in self._value(spec, argument))]

    def _value(self, spec: Command, argument: Any) -> Argv:
        type_, chance = argument["type"], self._chance
        if type_ == "pure-token":
            return []
        if type_ == "oneof":
            return self._one(spec, chance.choice(argument["arguments"]))
        if type_ == "block":
            return self._some(spec, argument["arguments"])
        if type_ == "key":
            return [chance.choice(KEYS.get(spec.group, ALL_KEYS) if chance.random() < 0.9 else ALL_KEYS)]
        return [chance.choice(_VALUES[type_])]
