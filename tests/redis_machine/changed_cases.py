"""Change the tables of cases at random, and compare raftkv with a real redis-server.

    python -m tests.redis_machine.changed_cases [CASES] [SEED]

The tables have lines for nearly everything that commands can do. Here, words of these lines are repeated, left out,
replaced or exchanged. So commands get their options twice, in a strange order, or with strange values. This prints each
difference together with the lines before it. The exit code is 1 if there was any.

Two errors count as equal. A changed line often has several mistakes, and differences.py allows another one of them.
"""

import sys
from collections.abc import Iterator
from random import Random
from typing import Final

from raftkv.commands.replies import Error
from tests.redis_machine.casework import words
from tests.redis_machine.differential import same_reply
from tests.redis_machine.newer_servers import as_in_redis_7
from tests.redis_machine.servers import REDIS_7
from tests.redis_machine.words import Argv
from tests.support.cases import SHARED
from tests.support.cluster import Client, Cluster
from tests.support.redis_server import RespConnection, start_redis_server

ODD: Final = (
    *b"0 -0 1 -1 2 01 +1 0x10 1e3 1.5 .5 5. 1_0 inf -inf +inf nan 1e400 1e-400 x - + (1 [a ( [ $ > ~ = 1-* 1-".split(),
    *b"9223372036854775807 -9223372036854775808 9223372036854775808 18446744073709551615 4294967296 2147483648".split(),
    *(b"", b"1 ", b"a\0b", b"\xff"),
)
UNCHANGED: Final = frozenset(b"bitfield expire expireat getex pexpire pexpireat psetex restore set setbit".split())
"""These could get a deadline that passes on one server first, or make a very long string."""

LEFT_OUT: Final = frozenset(
    (
        b"blmove blmpop blpop brpop brpoplpush bzmove bzmpop bzpopmax bzpopmin xread xreadgroup"  # they would wait
        b" hrandfield randomkey spop srandmember zrandmember"  # their replies depend on chance
        b" bitcount eval eval_ro fcall function hscan object scan sort sort_ro sscan xsetid"  # see differences.py
        b" zlexcount zrange zrangebylex zrangestore zremrangebylex zrevrangebylex"
    ).split()
)

CASES: Final = [
    [argv for line, _ in case.steps if not line.startswith("@") and (argv := words(line))[0].lower() not in LEFT_OUT]
    for case in SHARED
]


def changed(random: Random, argv: Argv) -> Argv:
    """Return a line with other words behind the name of the command."""
    argv = list(argv)
    for _ in range(random.choice((1, 1, 2, 3))):
        at, other = random.randrange(1, len(argv) + 1), random.randrange(1, len(argv) + 1)
        match random.choice(("repeat", "leave out", "replace", "add", "exchange")):
            case "repeat":
                argv[at:at] = argv[at : at + random.randrange(1, 4)]
            case "leave out":
                del argv[at : at + 1]
            case "replace":
                argv[at : at + 1] = [random.choice(ODD)]
            case "add":
                argv.insert(at, random.choice(ODD))
            case "exchange":
                argv[at : at + 1], argv[other : other + 1] = argv[other : other + 1], argv[at : at + 1]
    return argv


def differences(port: int, count: int, seed: int) -> Iterator[str]:
    """Play `count` changed cases on both servers. Yield a text for each that shows a difference. `port`: of a
    redis-server that nobody else uses."""
    random = Random(seed)
    cluster = Cluster()
    for number in range(count):
        resp3 = number % 2 == 1
        with RespConnection(port, protocol=2 + resp3) as theirs:
            found = _difference(random, random.choice(CASES), cluster.connect(resp3), theirs)
        if found is not None:
            yield found
    cluster.close()


def _difference(random: Random, case: list[Argv], ours: Client, theirs: RespConnection) -> str | None:
    """Play one changed case. Return the first difference."""
    played = [[b"FLUSHALL"]]
    for client in (ours, theirs):
        client.call(b"FLUSHALL")
    for argv in case:
        more = [] if argv[0].lower() in UNCHANGED else [changed(random, argv), changed(random, argv)]
        for line in (*more, argv):
            left = ours.call(*line)
            right = as_in_redis_7(REDIS_7, line, left, theirs.call(*line))
            if not same_reply(line, left, right) and not (isinstance(left, Error) and isinstance(right, Error)):
                return f"{line}\n  raftkv: {left}\n  Redis:  {right}\n  after:  {played}"
            played.append(line)
    return None


def main() -> int:
    count = int(sys.argv[1]) if len(sys.argv) > 1 else 2000
    seed = int(sys.argv[2]) if len(sys.argv) > 2 else Random().getrandbits(32)
    with start_redis_server() as port:
        found = list(differences(port, count, seed))
    print(*found, f"{count} cases, seed {seed}: {len(found)} differences", sep="\n")
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main())
