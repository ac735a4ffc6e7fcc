"""Compare users, rules and decisions with a real redis-server.

    python -m tests.acl.compare_users [ROUNDS] [SEED]

Each round makes a user with random rules, on redis-server and here. Both must accept or refuse the rules with the same
words, show the same user, and decide alike about random commands. Redis describes the commands of a user by rules of
its own choice, so these texts are compared by what they do: redis-server must describe a user that is made from
raftkv's text like the first one.
"""

import sys
from collections.abc import Iterator
from random import Random
from typing import Any, Final
from unittest.mock import patch

from raftkv.acl.rights import Rights
from raftkv.acl.rules import CATEGORIES, BadRule, Unclosed, User, user_of
from raftkv.commands.command import Command
from raftkv.commands.keys import keys_of
from raftkv.commands.replies import Error, Simple
from raftkv.frontend.local_commands import LOCAL_COMMANDS
from raftkv.redis.registry import COMMANDS, ONLY_HERE
from tests.redis_machine.newer_servers import in_older_words
from tests.support.redis_server import RespConnection, start_redis_server

TABLE: Final = {**COMMANDS, **LOCAL_COMMANDS}
NEWER: Final = [each.name for spec in TABLE.values() for each in (spec, *spec.subcommands) if each.since > "7.1"]
LEFT_OUT: Final = ("raft.", "sentinel", *NEWER, *ONLY_HERE)
KEYS: Final = (b"a", b"a1", b"r1", b"w", b"w1", b"b", b"", b"*")
PATTERNS: Final = (b"a", b"a*", b"r?", b"w*", b"[ab]", b"*1", b"\\a", b"", b"b*b", b"x y")
WORDS: Final = (
    *KEYS, *KEYS, b"1", b"2", b"0", b"-1", b"x", b"get", b"store", b"by", b"limit", b"streams", b"count", b"#", b"set",
    b"incrby", b"nosort", b"ex", b"group", b"km", b"left", b"storedist", b"help"
)  # fmt: skip
PASSWORD_RULES: Final = (
    *(b">p", b">q", b"<p", b"<q", b"#" + b"0" * 64, b"!" + b"0" * 64, b"#" + b"A" * 64, b"!0", b"nopass", b"resetpass"),
)
USER_RULES: Final = (
    *(b"on", b"off", b"ON", b"reset", b"clearselectors", b"sanitize-payload", b"skip-sanitize-payload", b""),
    b"nonsense",
    *PASSWORD_RULES,
)
SELECTOR_RULES: Final = (
    *(b"allkeys", b"~*", b"resetkeys", b"allchannels", b"&*", b"resetchannels", b"allcommands", b"nocommands"),
    *(b"+@all", b"-@all", b"+@nothing", b"+", b"-", b"+@", b"%", b"%X~a", b"%~a", b"+nothing", b"+get|", b"-get|a"),
    *(b"+config|set|x", b"+config|nothing", b"+select|0", b"+SELECT|1", b"+get|A", b"-config|nothing"),
)


def specs() -> list[tuple[bytes, Command]]:
    """All commands and subcommands that Redis has, too."""
    found = {spec.name: spec for each in TABLE.values() for spec in (each, *each.subcommands)}
    return [(name.encode(), spec) for name, spec in sorted(found.items()) if not name.startswith(LEFT_OUT)]


SPECS: Final = specs()


def spec_of(argv: list[bytes]) -> Command:
    spec = TABLE[argv[0]]
    return (len(argv) > 1 and spec.subcommands and spec.subcommand(argv[1])) or spec


def selector_rule(random: Random) -> bytes:
    kind = random.random()
    if kind < 0.15:
        return random.choice(SELECTOR_RULES)
    if kind < 0.4:
        return random.choice((b"~", b"~", b"%R~", b"%W~", b"%rw~", b"&", b"&")) + random.choice(PATTERNS)
    sign = random.choice((b"+", b"+", b"-"))
    if kind < 0.7:
        return sign + b"@" + random.choice(CATEGORIES).encode()
    return sign + random.choice(SPECS)[0]


def rules(random: Random) -> list[bytes]:
    made = []
    for _ in range(random.randint(1, 8)):
        kind = random.random()
        if kind < 0.2:
            made.append(random.choice(USER_RULES))
        elif kind < 0.35:
            inner = b" ".join(selector_rule(random) for _ in range(random.randint(0, 4)))
            made += [b"(" + inner + b")"] if random.random() < 0.5 else (b"(" + inner + b" )").split(b" ")
        else:
            made.append(selector_rule(random))
    return made


def command(random: Random) -> list[bytes]:
    name, spec = random.choice(SPECS)
    args = name.split(b"|")
    if name == b"xreadgroup":  # Redis also finds keys in commands without GROUP, which can never be executed
        args += [b"group", b"g", b"c"]
    more = max(0, abs(spec.arity) - len(args)) + random.choice((0, 0, 0, 1, 2, 3)) * (spec.arity < 0)
    return [*args, *(random.choice(WORDS) for _ in range(more))]


def refusal(error: Exception) -> str:
    if isinstance(error, BadRule):
        return f"ERR Error in ACL SETUSER modifier '{error.rule.decode(errors='replace')}': {error.reason}"
    assert isinstance(error, Unclosed)
    return f"ERR Unmatched parenthesis in acl selector starting at '{error.start.decode()}'."


def shown(user: User) -> dict[bytes, Any]:
    """The user as ACL GETUSER shows it, without the commands."""
    first, *others = user.selectors
    return {
        b"flags": user.flags(),
        b"passwords": list(user.passwords),
        b"keys": first.key_text(),
        b"channels": first.channel_text(),
        b"selectors": [(each.key_text(), each.channel_text()) for each in others],
    }


def shown_by_redis(reply: list[Any]) -> tuple[dict[bytes, Any], list[bytes]]:
    """The same of redis-server's answer, and the texts for commands."""
    fields = dict(zip(reply[::2], reply[1::2], strict=True))
    selectors = [dict(zip(each[::2], each[1::2], strict=True)) for each in fields[b"selectors"]]
    commands = [fields.pop(b"commands"), *(each[b"commands"] for each in selectors)]
    return fields | {b"selectors": [(each[b"keys"], each[b"channels"]) for each in selectors]}, commands


def differences(redis: RespConnection, random: Random, commands: int) -> Iterator[str]:
    """Do one round, and tell what is different."""
    redis.call(b"ACL", b"DELUSER", b"u", b"v")
    user, given = User(), []
    for _ in range(random.randint(1, 3)):
        args = rules(random)
        given.append(args)
        theirs = redis.call(b"ACL", b"SETUSER", b"u", *args)
        try:
            user = user.changed(args, TABLE.get)
            ours: Any = Simple("OK")
        except (BadRule, Unclosed) as error:
            ours = Error(refusal(error))
        if ours != theirs:
            yield f"{given}\n  here:  {ours}\n  redis: {theirs}"
            return
    described = redis.call(b"ACL", b"GETUSER", b"u")
    if described is None:
        return
    theirs, their_commands = shown_by_redis(described)
    if shown(user) != theirs:
        yield f"{given}\n  here:  {shown(user)}\n  redis: {theirs}"
    text = user.text()
    redis.call(b"ACL", b"SETUSER", b"v", *text.split())
    if shown_by_redis(redis.call(b"ACL", b"GETUSER", b"v"))[1] != their_commands:
        yield f"{given}\n  here:  {text!r}\n  redis: {their_commands}"
    if user_of(text) != user:
        yield f"{given}\n  {text!r} is read as {user_of(text)}"
    rights = Rights(user, lambda name: TABLE.get(name) or TABLE.get(name.lower()))
    asked = [command(random) for _ in range(commands)]
    for argv, theirs in zip(asked, redis.pipeline([[b"ACL", b"DRYRUN", b"u", *argv] for argv in asked]), strict=True):
        if isinstance(theirs, Error) or keys_of(spec_of(argv), argv) is None:
            continue  # the command itself is wrong
        with patch("raftkv.acl.rights._overlooked", return_value=()):  # Redis does not check these keys
            denial = rights.denial(argv)
        ours = (
            Simple("OK") if denial is None or denial.reason == "option" else in_older_words(denial.explanation.encode())
        )
        if ours != theirs:
            yield f"{given}\n  {argv}\n  here:  {ours}\n  redis: {theirs}"
        if rights.passes(argv) and rights.denial(argv) is not None:
            yield f"{given}\n  {argv} passes, although: {rights.denial(argv)}"
        if rights.allows(argv, 0) != (rights.denial(argv, 0) is None):
            yield f"{given}\n  {argv}: the quick check differs from {rights.denial(argv, 0)}"


def compare(first: int, rounds: int, seed: int, commands: int = 40) -> list[str]:
    """Do some rounds, and return what is different."""
    with start_redis_server() as port, RespConnection(port) as redis:
        return [
            f"{seed} {number}: {difference}"
            for number in range(first, first + rounds)
            for difference in differences(redis, Random(f"{seed} {number}"), commands)
        ]


ROUNDS_AT_ONCE: Final = 1000
"""redis-server logs a warning for some rules, and stops when nobody reads its log."""


def main() -> None:
    rounds = int(sys.argv[1]) if len(sys.argv) > 1 else 2000
    seed = int(sys.argv[2]) if len(sys.argv) > 2 else Random().getrandbits(32)
    for first in range(0, rounds, ROUNDS_AT_ONCE):
        found = compare(first, min(ROUNDS_AT_ONCE, rounds - first), seed)
        if found:
            sys.exit("\n".join(found[:20]))
    print(f"{rounds} users, seed {seed}: no difference")


if __name__ == "__main__":
    main()
