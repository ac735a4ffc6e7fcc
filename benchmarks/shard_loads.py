"""Applications on four shards, for `shard_costs.py` and `shard_table.py`.

Each load runs once for each shard, with keys that only this shard has: by a hash tag in the sharded database 0, by a
key prefix, or in a database of its own. A server without shards gets the same keys.
"""

from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from functools import partial
from typing import Final

from benchmarks.applications import STEPS, load_scripts
from benchmarks.capacity import SLOTS
from benchmarks.jobs import libraries
from benchmarks.jobs.clients import Round
from benchmarks.loadgen import Generator, GeneratorFailed, LoadResult, Step, Workload
from benchmarks.loads import CLIENTS, Plan
from benchmarks.peers.base import Peer
from benchmarks.peers.raftkv import Raftkv
from benchmarks.processes import wait_until
from benchmarks.resp import as_mapping, ask

TAGS: Final = {1: "{b}", 2: "{c}", 3: "{d}", 4: "{a}"}
"""Shard -> a hash tag in its quarter of the slots. The shard also has the database with its number."""

PREFIXED_DATABASE: Final = 5
SESSIONS: Final = 10_000
PATIENCE_S: Final = 60
USER: Final = "app on >secret ~{?}* +@all -@dangerous"


def _prefix_of(shard: int) -> str:
    return f"app{shard}:"


class FourShards(Raftkv):
    def start(self) -> None:
        super().start()
        for shard in list(TAGS)[1:]:
            self.add_shard(shard)
            self.move(0, shard, "SLOTS", SLOTS * (shard - 1) // len(TAGS), SLOTS * shard // len(TAGS) - 1)
            self.move(shard, shard)
            self.move(PREFIXED_DATABASE, shard, "PREFIX", _prefix_of(shard))
        for tag in TAGS.values():
            wait_until(partial(self._serves, tag), self.processes, "each shard has its slots", PATIENCE_S)

    def _serves(self, key: str) -> bool:
        return bool(ask(self.ports[0], "SET", key, "x") == b"OK")

    def leader_port(self, shard: int) -> int:
        ports = self.ports[(shard - 1) * self.member_count : shard * self.member_count]
        return next(port for port in ports if _role_at(port) == b"leader")


def _role_at(port: int) -> object:
    return as_mapping(ask(port, "RAFT.STATUS", timeout_s=PATIENCE_S))[b"role"]


def set_routing(cluster: Raftkv, routing: str) -> None:
    for port in cluster.ports:
        if (reply := ask(port, "CONFIG", "SET", "client-routing", routing, timeout_s=PATIENCE_S)) != b"OK":
            raise GeneratorFailed(f"CONFIG SET has replied {reply}")


def prepare(peer: Peer) -> None:
    """Load the scripts, and create the user of the loads with ACL rules."""
    load_scripts(peer.ports[0])
    ask(peer.ports[0], "ACL", "SETUSER", *USER.split(), timeout_s=PATIENCE_S)


# ---- loads


def _repeat(steps: Sequence[Step], word: str, round_: Round, *, login: str = "") -> LoadResult:
    """Run these steps, with the round's prefix before the `word` that begins their keys."""
    own = [Step([each.replace(word, round_.prefix + word) for each in step.commands]) for step in steps]
    return round_.generator.run(
        round_.ports,
        Workload(steps=own, login=login),
        clients=round_.clients,
        pipeline=1,
        seconds=round_.plan.load_s,
        keyspace=SESSIONS,
    )


def _by_tag(round_: Round, shard: int) -> Round:
    return replace(round_, prefix=TAGS[shard])


def _by_prefix(round_: Round, shard: int) -> Round:
    return replace(round_, database=PREFIXED_DATABASE, prefix=_prefix_of(shard))


def _by_database(round_: Round, shard: int) -> Round:
    return replace(round_, database=shard)


@dataclass(frozen=True)
class ShardLoad:
    """place: gives a round the keys of a shard. None: the keys are in all shards, and one round has all clients."""

    label: str
    run: Callable[[Round], LoadResult]
    place: Callable[[Round, int], Round] | None

    @property
    def has_cluster_clients(self) -> bool:
        return self.place is _by_tag


_SESSION: Final = [Step([f"SET session:__number__ {'x' * 200} EX 3600"]), Step(["GET session:__number__"])]
_lock: Final = partial(_repeat, STEPS["lock"], "lock:")
_transaction: Final = partial(_repeat, STEPS["transaction"], "visits:")

LOADS: Final = {
    "session": ShardLoad("Session: `SET EX`, `GET`", partial(_repeat, _SESSION, "session:"), _by_tag),
    "lock": ShardLoad("Lock and unlock", _lock, _by_tag),
    "limits": ShardLoad("Rate limit check (limits)", libraries.limits, _by_tag),
    "transaction": ShardLoad("Transaction on one key", _transaction, _by_tag),
    "bullmq": ShardLoad("BullMQ, a prefix for each shard", libraries.bullmq, _by_prefix),
    "celery": ShardLoad("Celery, a database for each shard", libraries.celery, _by_database),
    "celery-spread": ShardLoad("Celery in a sharded database", libraries.celery, None),
    "watch": ShardLoad("WATCH loop", partial(_repeat, STEPS["watch"], "account:"), _by_tag),
    "lock-acl": ShardLoad("Lock, with ACL rules", partial(_lock, login="AUTH app secret"), _by_tag),
    "transaction-acl": ShardLoad(
        "Transaction, with ACL rules", partial(_transaction, login="AUTH app secret"), _by_tag
    ),
}


def cost_us(peer: Peer, generator: Generator, load: ShardLoad, ports: dict[int, list[int]], seconds: float) -> float:
    """Return the CPU time of the busiest main thread per operation. Raises GeneratorFailed.

    ports: shard -> where the clients with its keys connect. Each shard has CLIENTS of them.
    """
    plan = Plan(load_s=seconds, warmup_s=0)
    rounds = {shard: Round(own[0], plan, generator, lambda: None, other_ports=own[1:]) for shard, own in ports.items()}
    if load.place is None:
        placed = [replace(rounds[min(rounds)], clients=CLIENTS * len(rounds))]
    else:
        placed = [load.place(round_, shard) for shard, round_ in rounds.items()]

    before_s = [process.main_thread_seconds() for process in peer.processes]
    with ThreadPoolExecutor(len(placed)) as threads:
        results = list(threads.map(load.run, placed))
    spent_s = [process.main_thread_seconds() - began for process, began in zip(peer.processes, before_s, strict=True)]
    if failed := [result for result in results if result.errors or not result.total_ops]:
        raise GeneratorFailed(f"{load.label}: {failed[0].first_error or 'no reply'}")
    return max(spent_s) * 1e6 / sum(result.total_ops for result in results)
