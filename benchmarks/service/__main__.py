"""The command line, and the order of a run."""

import asyncio
import os
import sys
import tempfile
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager, AsyncExitStack
from functools import partial
from importlib.util import find_spec
from itertools import product
from pathlib import Path
from typing import Annotated

import typer

from benchmarks import pages
from benchmarks.conditions import OPTIMIZED, conditions, first_line, package_version, python_build, version_in
from benchmarks.loads import ROUND_S_MIN, ROUNDS_MIN
from benchmarks.peers.base import CHECKOUT
from benchmarks.samples import Result, Sample, Samples
from benchmarks.selection import Unpublishable
from benchmarks.service import tables
from benchmarks.service.loads import LOADS, SLOW_PROVIDER, Driver
from benchmarks.service.provider import Provider
from benchmarks.service.systems import Service, open_raftkv, open_restate
from benchmarks.targets import OURS

RESULTS = CHECKOUT / "benchmarks/results"
ISOLATED = "BENCHMARK_NETWORK_IS_ISOLATED"
WARM_UP_S = 1.0
CONDITIONS = ("CPU", "Disk", "raftkv", "Python", "Python build")

Opener = Callable[[Path, int], AbstractAsyncContextManager[Service]]
"""Takes an empty directory, and the provider's port."""


async def start(stack: AsyncExitStack, open_service: Opener) -> Driver:
    directory = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=RESULTS)))
    provider = Provider()
    listener = await asyncio.start_server(provider.serve, "127.0.0.1", 0, backlog=SLOW_PROVIDER.in_flight)
    stack.callback(listener.close)
    service = await stack.enter_async_context(open_service(directory, listener.sockets[0].getsockname()[1]))
    driver = Driver(service, provider)
    for load in LOADS.values():
        await driver.measure(load, WARM_UP_S)
    return driver


async def run(systems: dict[str, Opener], rounds: int, seconds: float) -> list[Sample]:
    samples = []
    async with AsyncExitStack() as stack:
        drivers = {row: await start(stack, open_service) for row, open_service in systems.items()}
        for number, load, row in product(range(rounds), LOADS, drivers):
            samples.append(Sample(row, load, number, await drivers[row].measure(LOADS[load], seconds)))
        for row, driver in drivers.items():
            values = {
                "memory_mb": driver.memory_mb(),
                "slow_orders_per_second": (await driver.measure(SLOW_PROVIDER, seconds))["ops_per_second"],
                "failover_s": await driver.failover_s(),
            }
            await driver.verify()
            samples.append(Sample(row, tables.AFTER_ROUNDS, 0, values))
    return samples


def isolate_network() -> None:
    """Restart this program in a network namespace with only loopback. Restate calls GitHub even without telemetry."""
    if not os.environ.get(ISOLATED):
        with_loopback = ["sh", "-c", 'ip link set lo up && exec "$@"', "sh", sys.executable, *sys.orig_argv[1:]]
        os.execvpe("unshare", ["unshare", "--map-root-user", "--net", *with_loopback], os.environ | {ISOLATED: "1"})


def main(
    restate: Annotated[
        Path | None, typer.Option(help="The program restate-server.", exists=True, dir_okay=False)
    ] = None,
    old: Annotated[Path | None, typer.Option(help="Another checkout, for the members.", exists=True)] = None,
    rounds: Annotated[int, typer.Option(min=1)] = ROUNDS_MIN,
    seconds: Annotated[float, typer.Option(min=0.1, help="For each load and round.")] = ROUND_S_MIN,
    update_docs: Annotated[bool, typer.Option(help="Write the table into the manual.")] = False,
) -> None:
    """Measure a durable service."""
    if restate and not (find_spec("restate") and find_spec("granian")):
        raise typer.BadParameter("--restate needs two more packages: pip install restate-sdk 'granian>=3'")
    is_full_run = rounds >= ROUNDS_MIN and seconds >= ROUND_S_MIN and python_build() == OPTIMIZED
    if update_docs and (old or not restate or not is_full_run):
        raise typer.BadParameter("--update-docs needs --restate, the default rounds, an optimized CPython and no --old")
    if restate:
        isolate_network()
    RESULTS.mkdir(exist_ok=True)
    everything = conditions(RESULTS)
    about = {name: everything[name] for name in CONDITIONS}
    systems: dict[str, Opener] = {OURS: partial(open_raftkv, CHECKOUT)}
    if old:
        systems["raftkv-old"] = partial(open_raftkv, old.resolve())
    if restate:
        program = restate.resolve()
        systems["Restate"] = partial(open_restate, program)
        libraries = " and ".join(f"{name} {package_version(name)}" for name in ("restate-sdk", "granian"))
        about["Restate"] = f"{version_in(first_line(str(program), '--version'))}, with {libraries}"
    about["Rounds"] = f"{rounds}, with {seconds:g} s per workload"
    samples = Samples(asyncio.run(run(systems, rounds, seconds)))
    typer.echo(f"{tables.table(samples)}\n\n{samples.steal_note()}")
    if update_docs:
        result = Result(about, samples.all)
        try:
            pages.write_blocks(tables.blocks(result))
        except Unpublishable as problem:
            raise SystemExit(f"error: {problem}. The docs are unchanged. Repeat the run on an idle machine.") from None
        result.write(CHECKOUT / tables.PUBLISHED)


if __name__ == "__main__":
    typer.run(main)
