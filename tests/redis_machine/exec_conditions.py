"""Random transactions with conditions, on a cluster and on a server that has them, as Valkey 9.2 does."""

from random import Random

from tests.redis_machine.servers import Server
from tests.redis_machine.side_by_side import Sides

_CHANGES = ("SET {} 1", "SET {} 2", "DEL {}", "INCR {}", "GET {}", "SADD {} 1", "PING {}", "SELECT 1", "SELECT 0")
_CONDITIONS = ("IFEQ {} 1", "ifeq {} 2", "IFNE {} 1", "NX {}", "xx {}") * 5 + ("IFEQ {}", "IFDEQ {} 1", "XX")


def compare_conditions(port: int, server: Server, chance: Random, *, resp3: bool) -> int:
    """Return the number of commands. Raises AssertionError if the replies differ."""

    def drawn(templates: tuple[str, ...]) -> list[list[bytes]]:
        return [each.format(chance.choice("abc")).encode().split() for each in chance.choices(templates, k=3)]

    with Sides(port, chance.choice([1, 2]), server) as sides:
        client = sides.pair(resp3=resp3)
        for _ in range(20):
            watching = [[b"WATCH", b"a"], *drawn(_CHANGES)[:1]] if chance.random() < 0.3 else []
            conditions = [word for each in drawn(_CONDITIONS)[: chance.randrange(3)] for word in each]
            for argv in [*watching, [b"MULTI"], *drawn(_CHANGES)[: chance.randrange(4)], [b"EXEC", *conditions]]:
                client.call(*argv)
        sides.compare_remaining_keys()
        return sides.count
