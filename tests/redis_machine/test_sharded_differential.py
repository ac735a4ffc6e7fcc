"""Random commands of every family on two shards whose slots and prefixes keep moving, and on one redis-server.

Each batch of commands goes to a random member, as a pipeline or as a transaction. Redis then gets the same batch,
without the commands that were refused for a reason in `SHARDED_REFUSALS`.
"""

from contextlib import closing
from hashlib import sha1
from itertools import groupby, islice
from operator import itemgetter

import pytest
from hypothesis import HealthCheck, Phase, given, seed, settings

from raftkv.redis.registry import BUILT_IN
from raftkv.sharding import gathering
from raftkv.sharding.moves.mover import Mover
from tests.redis_machine.differences import SHARDED_REFUSALS
from tests.redis_machine.differential import families, same_reply
from tests.redis_machine.lines.scripting import SCRIPTS
from tests.redis_machine.newer_servers import as_in_redis_7
from tests.redis_machine.servers import REDIS_7
from tests.redis_machine.side_by_side import LOOKS, with_preparation
from tests.simulation.text_mutants import put_back
from tests.support.cluster import Cluster
from tests.support.cycles import no_lasting_cycles
from tests.support.moving import Moving
from tests.support.redis_server import RespConnection, start_redis_server

pytestmark = [pytest.mark.redis, pytest.mark.long]

BATCH_MAX = 6
MOVES_MIN = 4
HIDING_ERRORS = {
    name
    for text in SCRIPTS
    if b"pcall" in text and b"type(reply)" in text
    for name in (text, sha1(text).hexdigest().encode())
}
"""These scripts return only the type of a reply, so a refusal could not be told from a wrong result."""


@pytest.fixture(scope="module")
def redis_port():
    with start_redis_server("--hz", "500") as port:
        yield port


def is_refused(reply) -> bool:
    return any(text in repr(reply) for text in SHARDED_REFUSALS)


class Comparison:
    def __init__(self, cluster: Cluster, redis: RespConnection, seed_number: int, prefixes, *, resp3: bool) -> None:
        cluster.add_group(2, [4, 5])
        self.moving = Moving(cluster, seed_number, prefixes)
        self.compared = self.refused = 0
        self._clients = [cluster.connect(resp3, at) for at in (1, 2, 4, 5)]
        self._redis = redis
        self._sent_names = set()
        self._client = self._clients[0]

    def play(self, sequence) -> None:
        chance = self.moving.chance
        self._pipeline([[b"FLUSHALL"], [b"FUNCTION", b"FLUSH"]])
        self._sent_names.clear()
        for database, lines in groupby(sequence, itemgetter(0)):
            commands = (each for _, argv in lines for each in with_preparation(argv))
            while batch := list(islice(commands, chance.randint(1, BATCH_MAX))):
                self._client = chance.choice(self._clients)
                self._pipeline([[b"SELECT", b"%d" % database]])
                chance.choice([self._pipeline, self._transaction])(batch)
        for database in (b"0", b"1"):
            _, keys, _ = self._pipeline([[b"SELECT", database], [b"KEYS", b"*"], [b"DBSIZE"]])
            self._pipeline([[*look, key] for key in keys for look in LOOKS])

    def _pipeline(self, commands) -> list:
        replies = self.moving.call_all(self._client, commands)
        for argv, reply in self._not_refused(commands, replies):
            self._compare(argv, reply, self._redis.call(*argv))
        return replies

    def _transaction(self, batch) -> None:
        _, *queued, replies = self.moving.call_all(self._client, [[b"MULTI"], *batch, [b"EXEC"]])
        if isinstance(replies, list):
            executed = self._not_refused(batch, replies)
            *_, expected = self._redis.pipeline([[b"MULTI"], *(argv for argv, _ in executed), [b"EXEC"]])
            for (argv, ours), theirs in zip(executed, expected, strict=True):
                self._compare(argv, ours, theirs)
        elif is_refused([*queued, replies]):
            self._pipeline(batch)  # if the transaction had any effect, it now has it twice
        else:
            assert [*queued, replies] == self._redis.pipeline([[b"MULTI"], *batch, [b"EXEC"]])[1:], batch

    def _not_refused(self, commands, replies) -> list:
        pairs = []
        for argv, reply in zip(commands, replies, strict=True):
            self.refused += is_refused(reply)
            if not is_refused(reply):
                pairs.append((argv, reply))
            elif argv[0].lower() in (b"eval", b"eval_ro"):
                # The script has run up to a refused call, so it is cached.
                pairs.append(([b"SCRIPT", b"LOAD", argv[1]], sha1(argv[1]).hexdigest().encode()))
        return pairs

    def _compare(self, argv, ours, theirs) -> None:
        expected = as_in_redis_7(REDIS_7, argv, ours, theirs)
        assert same_reply(argv, ours, expected, self._sent_names), ("the replies differ", argv, ours, theirs)
        self._sent_names.add(argv[0].decode(errors="replace").lower())
        self.compared += 1


def draw_sequences(family: str, seed_number: int, count: int) -> list:
    drawn = []

    @seed(seed_number)
    @settings(
        max_examples=count,
        deadline=None,
        database=None,
        phases=[Phase.generate],
        suppress_health_check=list(HealthCheck),
    )
    @given(families(REDIS_7)[family])
    def draw(sequence) -> None:
        drawn.append([(database, argv) for database, argv in sequence if HIDING_ERRORS.isdisjoint(argv)])

    draw()
    return drawn


def prefixes_in(sequences) -> list[str]:
    keys = {key for sequence in sequences for _, argv in sequence for key in BUILT_IN.keys.named_keys(argv)}
    return sorted({"k", *(key[:length].decode() for key in keys for length in (1, 9) if key[:length].isalnum())})


def compare(redis_port: int, family: str, seed_number: int) -> Comparison:
    resp3 = seed_number % 2 == 1
    with closing(Cluster(voters=3)) as cluster, RespConnection(redis_port, protocol=2 + resp3) as redis:
        sequences = draw_sequences(family, seed_number, 8)
        redis.call(b"SCRIPT", b"FLUSH")
        cluster.now_ms = int(redis.call(b"TIME")[0]) * 1000
        cluster.advance(100)
        comparison = Comparison(cluster, redis, seed_number, prefixes_in(sequences), resp3=resp3)
        with no_lasting_cycles(cluster):
            for number, sequence in enumerate(sequences * 5):
                if number < len(sequences) or comparison.moving.moves < MOVES_MIN:
                    comparison.play(sequence)
    return comparison


@pytest.mark.parametrize("seed_number", [0, *(pytest.param(each, marks=pytest.mark.deep) for each in range(1, 6))])
@pytest.mark.parametrize("family", families())
def test_a_sharded_cluster_replies_as_one_redis(redis_port: int, family: str, seed_number: int) -> None:
    comparison = compare(redis_port, family, seed_number)
    assert comparison.moving.moves >= MOVES_MIN
    assert comparison.compared > 3 * comparison.refused


BUGS = {
    "a move loses its last round": (Mover._hand_over, "given.changed", "[]"),
    "one shard answers for all": (gathering.gather, "owners_for(request)", "owners_for(request)[:1]"),
}


@pytest.mark.parametrize("bug", BUGS)
def test_the_comparison_finds_a_bug(redis_port: int, monkeypatch, bug: str) -> None:
    put_back(monkeypatch, *BUGS[bug])
    with pytest.raises(AssertionError, match="the replies differ"):
        [compare(redis_port, family, 0) for family in families()]
