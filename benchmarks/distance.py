"""``python -m benchmarks.distance [OLD]``: latency between members that are far apart, beside other systems.

The round trip between the three members of each system takes 1, 2 or 20 ms, and a sync 1 ms (`faraway.py`). The clients
are beside their member: the leader, one follower, or a random one of all members. Their commands arrive at random
moments, whatever the server does: a closed loop falls into step with the server's rounds, and hides their waits.

The least possible time is a round trip for a GET. A SET takes a round trip and a sync, at any member.

The systems take turns in each round, which lasts about three minutes. ``--losses 0,1`` adds packet loss.
``--seconds 1 --rounds 1 --only raftkv`` takes half a minute. RedisRaft is optional (`peers/redisraft.py`).
"""

import sys
import tempfile
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Annotated, Final, NamedTuple

import typer

from benchmarks import pages
from benchmarks.conditions import conditions, first_line, python_build, version_in
from benchmarks.faraway import Wire
from benchmarks.loadgen import Generator, build
from benchmarks.loads import KEYSPACE, ROUND_S_MIN
from benchmarks.peers import redisraft
from benchmarks.peers.base import CHECKOUT, MEMBERS, Peer, Unavailable
from benchmarks.peers.etcd import Etcd
from benchmarks.peers.raftkv import Raftkv
from benchmarks.peers.redis import RedisWait, redis8
from benchmarks.samples import Result, Sample, Samples
from benchmarks.selection import REDISRAFT, Unpublishable, check_method
from benchmarks.targets import OURS

PUBLISHED: Final = Path("benchmarks/published_distance.json")
CONDITIONS: Final = ("CPU", "raftkv", "Python", "Python build", "RedisRaft", "etcd", "Redis", "Sync", "Rounds")

SYNC_MS: Final = 1.0
CONNECTIONS: Final = 300
"""Enough that a command finds a free one, even while a lost packet holds up others."""

WARMUP_S: Final = 0.5
TRIPS, LOSSES = "1,2,20", "0"

OLD: Final = "old"
SYSTEMS: Final[dict[str, type[Peer]]] = {
    OURS: Raftkv,
    OLD: Raftkv,
    REDISRAFT: redisraft.RedisRaft,
    "etcd": Etcd,
    "redis-wait": RedisWait,
}
LEADER, FOLLOWER, ALL = "the leader", "a follower", "all members"


class Case(NamedTuple):
    trip_ms: float
    loss_percent: float
    kind: str
    at: str

    @property
    def network(self) -> str:
        return f"{self.trip_ms:g} ms" + (f", {self.loss_percent:g}% loss" if self.loss_percent else "")

    @property
    def command(self) -> str:
        return f"{self.kind.upper()} at {self.at}"

    @property
    def load(self) -> str:
        return f"{self.command}, {self.network}"

    @property
    def least_ms(self) -> float:
        return self.trip_ms + (SYNC_MS if self.kind == "set" else 0)

    def is_possible_for(self, peer: Peer) -> bool:
        if isinstance(peer, RedisWait):  # its replicas take no writes, and its reads are not linearizable
            return (self.kind, self.at) == ("set", LEADER)
        return self.at == LEADER or not isinstance(peer, redisraft.RedisRaft)  # its followers redirect clients

    def ports_of(self, peer: Peer) -> list[int]:
        if self.at == ALL:
            return peer.ports
        return [peer.ports[(peer.wait_for_leader() + (self.at == FOLLOWER)) % MEMBERS]]


def cases_of(trips: str, losses: str) -> list[Case]:
    return [
        Case(float(trip), float(loss), kind, at)
        for loss in losses.split(",")
        for trip in trips.split(",")
        for kind in ("set", "get")
        for at in (LEADER, FOLLOWER, ALL)
    ]


def _checkouts(old: Path | None, names: list[str]) -> Iterator[tuple[str, Path]]:
    """Yield the name and the checkout of each system that can run here."""
    if unknown := set(names) - SYSTEMS.keys():
        raise typer.BadParameter(f"unknown system {min(unknown)}; there are {', '.join(SYSTEMS)}")
    for name in names:
        try:
            SYSTEMS[name].check_available()
        except Unavailable as missing:
            print(f"{name} is left out: {missing}", file=sys.stderr)
            continue
        if checkout := old if name == OLD else CHECKOUT:
            yield name, checkout.resolve()


def _versions(names: Iterable[str]) -> Iterator[tuple[str, str]]:
    for name in names:
        if name == REDISRAFT:
            yield "RedisRaft", redisraft.versions()
        elif name == "etcd":
            yield "etcd", version_in(first_line("etcd", "--version"))
        elif name == "redis-wait":
            yield "Redis", version_in(first_line(redis8(), "--version"))


def _measure(peer: Peer, case: Case, generator: Generator, seconds: float, rate: float) -> tuple[dict[str, float], int]:
    """Return the values of a sample, and its errors."""
    workload = peer.workload(case.kind)
    assert workload is not None
    result = generator.run(
        case.ports_of(peer),
        workload,
        clients=CONNECTIONS,
        pipeline=1,
        keyspace=KEYSPACE,
        seconds=seconds,
        warmup_s=WARMUP_S,
        rate=rate,
    )
    return {"p50_us": result.p50_us, "p99_us": result.p99_us}, result.errors


def _median_ms(samples: Samples, row: str, case: Case, value: str) -> str:
    summary = samples.summary(row, case.load, value)
    return f"{summary.median / 1000:.1f}" if summary else ""


def table(result: Result, cases: list[Case]) -> str:
    samples, rows = Samples(result.samples), list(dict.fromkeys(each.row for each in result.samples))

    def cell(row: str, case: Case) -> str:
        if not samples.of(row, case.load):
            return ""
        latencies = " / ".join(_median_ms(samples, row, case, value) for value in ("p50_us", "p99_us"))
        errors = samples.errors(row, case.load)
        return f"{latencies}, {errors} errors" if errors else latencies

    return pages.markdown(
        ["p50 / p99, ms", "Round trip", "Least possible", *(pages.LABELS.get(row, row) for row in rows)],
        [[case.command, case.network, f"{case.least_ms:g}", *(cell(row, case) for row in rows)] for case in cases],
    )


def blocks(result: Result) -> dict[str, str]:
    def p50s(row: str) -> list[str]:
        cases = [Case(1, 0, kind, LEADER) for kind in ("get", "set")]
        return [_median_ms(Samples(result.samples), row, case, "p50_us") for case in cases]

    summary = (
        "Across zones, with 1 ms for a round trip and for a sync, the median `GET` at the leader takes {} ms and `SET`"
        " {} ms, against {} and {} ms in RedisRaft."
    )
    return {
        "distance": f"{table(result, cases_of(TRIPS, LOSSES))}\n\n{pages.condition_list(result, CONDITIONS)}",
        "across_zones": summary.format(*p50s(OURS), *p50s(REDISRAFT)),
    }


def _check_publishable(names: Iterable[str], cases: list[Case], seconds: float) -> None:
    """Raises BadParameter."""
    if cases != cases_of(TRIPS, LOSSES) or OLD in names or not {OURS, REDISRAFT}.issubset(names):
        raise typer.BadParameter("--update-docs needs raftkv, RedisRaft, the default trips and losses, and no OLD")
    try:
        check_method(python_build(), seconds)
    except Unpublishable as problem:
        raise typer.BadParameter(str(problem)) from None


def main(
    old: Annotated[Path | None, typer.Argument(help="A checkout of another version, to measure it too.")] = None,
    *,
    seconds: Annotated[float, typer.Option(min=0.1, help="Length of one load.")] = ROUND_S_MIN,
    rounds: Annotated[int, typer.Option(min=1, help="Turns of each system.")] = 3,
    rate: Annotated[float, typer.Option(min=1, help="Commands in a second.")] = 1000,
    trips: Annotated[str, typer.Option(help="Round trips in milliseconds, comma separated.")] = TRIPS,
    losses: Annotated[str, typer.Option(help="Lost packets in percent, comma separated.")] = LOSSES,
    only: Annotated[str, typer.Option(help="Systems, comma separated.")] = ",".join(SYSTEMS),
    update_docs: Annotated[bool, typer.Option(help="Write the table into the manual.")] = False,
) -> None:
    """Measure the latency between members that are far apart."""
    cases, checkouts = cases_of(trips, losses), dict(_checkouts(old, only.split(",")))
    if update_docs:
        _check_publishable(checkouts, cases, seconds)
    with tempfile.TemporaryDirectory(prefix="raftkv-distance-") as name:
        directory = Path(name)
        shown = {label: text for label, text in conditions(directory).items() if label not in ("Redis", "etcd", "load")}
        shown["Sync"] = f"{SYNC_MS:g} ms"
        shown["Rounds"] = f"{rounds}, with {rate:,g} commands per second for {seconds:g} s"
        result = Result(shown | dict(_versions(checkouts)), [])
        generator, wire = Generator(build(directory)), Wire(directory)
        try:
            wire.start()
            for number in range(rounds):
                for row, checkout in checkouts.items():
                    wire.set(cases[0].trip_ms, 0)  # before the start, or raftkv first paces itself for one machine
                    with wire.running(SYSTEMS[row], checkout, SYNC_MS) as peer:
                        for case in (each for each in cases if each.is_possible_for(peer)):
                            wire.set(case.trip_ms, case.loss_percent)
                            values, errors = _measure(peer, case, generator, seconds, rate)
                            result.samples.append(Sample(row, case.load, number, values, errors))
        finally:
            wire.process.stop()
    typer.echo(f"{table(result, cases)}\n\n{pages.condition_list(result, CONDITIONS)}")
    if update_docs:
        result.write(CHECKOUT / PUBLISHED)
        pages.write_blocks(blocks(result))


if __name__ == "__main__":
    typer.run(main)
