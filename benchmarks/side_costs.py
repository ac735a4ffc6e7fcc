"""Measures what messages, listeners, idle queues and JSON add to the leader's CPU time for a write::

    python -m benchmarks.side_costs                            # all loads
    python -m benchmarks.side_costs listener --old CHECKOUT    # those whose names begin so, beside another version

The systems are those of `commands.py`. One connection sends a pipeline, and waits for its replies and messages. Systems
and loads take turns, and each figure is the median of the rounds. A load's baseline does similar writes alone.
"""

import json
import uuid
from collections import defaultdict
from contextlib import ExitStack
from operator import truediv
from pathlib import Path
from statistics import median
from typing import Annotated, Final, NamedTuple

import hiredis
import typer

from benchmarks.command_lines import commands_in
from benchmarks.commands import OLD, REDIS, TIMEOUT_S, start
from benchmarks.peers.base import Peer
from benchmarks.peers.raftkv import Raftkv, of_checkout
from benchmarks.peers.redis import RedisReplicas
from benchmarks.resp import RespClient, pack
from benchmarks.targets import OURS

KEYS_PER_WORKER: Final = 10


class Load(NamedTuple):
    """A round has `pipelines` pipelines, each of which repeats the operation `depth` times.

    flags: notify-keyspace-events. messages: how many the subscriber gets for each operation.
    """

    operation: list[list[bytes]]
    depth: int
    pipelines: int
    baseline: str = ""
    flags: str = ""
    subscribe: str = ""
    messages: int = 0
    blocked_keys: int = 0


def _job() -> bytes:
    """Return 4 KB in the shape of a Laravel job, which contains serialized PHP objects."""
    ids = [str(uuid.uuid5(uuid.NAMESPACE_OID, str(number))) for number in range(43)]
    command = "".join(f'O:16:"App\\Models\\Order":1:{{s:2:"id";s:36:"{each}";}}' for each in ids)
    data = {"commandName": "App\\Jobs\\Ship", "command": command}
    return json.dumps({"uuid": "9a1c52de-0b3f-4e71-8c55-0e12a7d4f6b9", "attempts": 0, "data": data}).encode()


_RESERVE: Final = b"""
local job = cjson.decode(ARGV[1])
job.attempts = job.attempts + 1
return redis.call('SET', KEYS[1], cjson.encode(job))
"""
_SCRIPT: Final = commands_in("EVAL return(redis.call('INCR',KEYS[1])) 1 n")
_EXPIRED: Final = "SUBSCRIBE __keyevent@0__:expired"


def _announcing(line: str, baseline: str) -> Load:
    return Load(commands_in(line), 50, 10, baseline, subscribe="SUBSCRIBE news", messages=1)


def _listening(flags: str, subscribe: str, messages: int = 0) -> Load:
    return Load(commands_in("SET a 1 EX 1000"), 200, 20, "listener-none", flags, subscribe, messages)


LOADS: Final = {
    "multi-set": Load(commands_in("MULTI; SET a 1; SET b 1; EXEC"), 50, 10),
    "multi-publish": _announcing("MULTI; SET a 1; PUBLISH news a; EXEC", "multi-set"),
    "pipeline-set": Load(commands_in("SET a 1; SET b 1"), 50, 10),
    "pipeline-publish": _announcing("SET a 1; PUBLISH news a", "pipeline-set"),
    "listener-none": _listening("", ""),
    "listener-Ex": _listening("Ex", _EXPIRED),
    "listener-KEA-expired": _listening("KEA", _EXPIRED),
    "listener-Egx-del": _listening("Egx", "SUBSCRIBE __keyevent@0__:del"),
    "listener-Egx-all": _listening("Egx", "PSUBSCRIBE __key*", 1),
    "listener-KEA-all": _listening("KEA", "PSUBSCRIBE __key*", 4),
    "script-alone": Load(_SCRIPT, 1, 50),
    "script-blocked": Load(_SCRIPT, 1, 50, "script-alone", blocked_keys=3000),
    "cjson": Load([[b"EVAL", _RESERVE, b"1", b"job", _job()]], 10, 20),
}


def cpu_us(peer: Peer, load: Load) -> float:
    """Run one round, and return the leader's CPU time for an operation."""
    leader = peer.wait_for_leader()
    pipeline = b"".join(pack(*argv) for argv in load.operation) * load.depth
    with ExitStack() as stack:

        def connect() -> RespClient:
            return stack.enter_context(RespClient(peer.ports[leader], TIMEOUT_S))

        def run(pipelines: int) -> None:
            for _ in range(pipelines):
                client.send_packed(pipeline)
                for _ in range(len(load.operation) * load.depth):
                    if isinstance(reply := client.reply(), hiredis.ReplyError):
                        raise reply
                subscriber.pipeline(b"", load.messages * load.depth)

        client, subscriber = connect(), connect()
        client.command("CONFIG", "SET", "notify-keyspace-events", load.flags)
        if load.subscribe:
            subscriber.command(*load.subscribe.split())
        for first in range(0, load.blocked_keys, KEYS_PER_WORKER):
            worker = connect()
            worker.command("PING")
            worker.send("BZPOPMIN", *(f"queue:{first + each}" for each in range(KEYS_PER_WORKER)), 0)
        run(load.pipelines // 4)
        before_s = peer.processes[leader].cpu_seconds()
        run(load.pipelines)
        return (peer.processes[leader].cpu_seconds() - before_s) / (load.pipelines * load.depth) * 1e6


def main(
    beginnings: Annotated[list[str] | None, typer.Argument(help="Only the loads whose names begin so.")] = None,
    rounds: Annotated[int, typer.Option(min=1)] = 7,
    old: Annotated[Path | None, typer.Option(exists=True, file_okay=False, help="Another version's checkout.")] = None,
) -> None:
    """Compare the CPU time of each load with that of its baseline, and with Redis's."""
    chosen = [name for name in LOADS if not beginnings or name.startswith(tuple(beginnings))]
    if not chosen:
        raise typer.BadParameter(f"the loads are {', '.join(LOADS)}")
    names = dict.fromkeys(each for name in chosen for each in (LOADS[name].baseline, name) if each)
    kinds: dict[str, type[Peer]] = {OURS: Raftkv, REDIS: RedisReplicas}
    if old:
        kinds[OLD] = of_checkout(old.resolve())
    times_us: dict[tuple[str, str], list[float]] = defaultdict(list)
    with ExitStack() as stack:
        peers = {row: start(stack, kind) for row, kind in kinds.items()}
        for _ in range(rounds):
            for name in names:
                for row, peer in peers.items():
                    times_us[name, row].append(cpu_us(peer, LOADS[name]))
    typer.echo(f"{'load':22}{'system':8}{'µs':>9}{'/ baseline':>12}{'/ Redis':>9}")
    for (name, row), times in times_us.items():
        to_baseline = median(map(truediv, times, times_us[LOADS[name].baseline or name, row], strict=False))
        to_redis = median(map(truediv, times, times_us[name, REDIS], strict=False))
        typer.echo(f"{name:22}{row:8}{median(times):9.1f}{to_baseline:12.2f}{to_redis:9.1f}")


if __name__ == "__main__":
    typer.run(main)
