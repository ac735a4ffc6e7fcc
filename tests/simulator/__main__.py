"""The command line of the simulator. ``python -m tests.simulator 7`` runs seed 7; with ``--seeds 100`` it runs 100
seeds, from 7 on.

It prints a summary, and an explanation for each seed that failed. The last events before the first failure go to the
file of ``--trace``, or to the terminal when only one seed is run. The exit code is 1 when a rule was broken.
"""

import sys
from collections import Counter
from pathlib import Path
from typing import Annotated

import typer
from rich.console import Console
from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn, TimeRemainingColumn

from raftkv.wording import counted
from tests.simulator.failure import SimulationFailed
from tests.simulator.seeds import collect_rarely, run_seeds
from tests.simulator.simulation import SimulationReport

TRACE_LINES = 60


def main(
    seed: Annotated[int | None, typer.Argument(help="The seed to run, or the first of several.")] = None,
    first: Annotated[int, typer.Option("--seed", help="The same, as an option.")] = 1,
    seeds: Annotated[int, typer.Option(help="How many seeds to run.", min=1)] = 1,
    groups: Annotated[int, typer.Option(help="How many groups a cluster has; 0 lets the seed say.", min=0)] = 0,
    jobs: Annotated[int, typer.Option(help="Number of processes; 0 uses one for each processor.", min=0)] = 0,
    trace: Annotated[Path | None, typer.Option(help="File for the last events before the first failure.")] = None,
) -> None:
    """Simulate whole clusters of raftkv with faults, and check that they keep their promises."""
    start = first if seed is None else seed
    console = Console(stderr=True)
    totals: Counter[str] = Counter()
    failures: list[SimulationFailed] = []
    columns = (TextColumn("{task.description}"), BarColumn(), MofNCompleteColumn(), TimeRemainingColumn())
    with Progress(*columns, console=console, transient=True, disable=seeds == 1 or not console.is_terminal) as progress:
        task = progress.add_task("seeds", total=seeds)
        for result in run_seeds(range(start, start + seeds), jobs, groups):
            if isinstance(result, SimulationReport):
                _add(totals, result)
            else:
                failures.append(result)
                progress.console.print(str(result), markup=False, highlight=False, soft_wrap=True)
            progress.advance(task)
    if failures and trace is not None:
        trace.write_text("\n".join(failures[0].events) + "\n", "utf-8")
    elif failures and seeds == 1:
        sys.stdout.write("\n".join(failures[0].events[-TRACE_LINES:]) + "\n")
    parts = ", ".join(f"{count} {name}" for name, count in totals.items())
    sys.stdout.write(f"{counted(seeds, 'seed')}, {len(failures)} failed; {parts}\n")
    raise SystemExit(1 if failures else 0)


def _add(totals: Counter[str], report: SimulationReport) -> None:
    totals.update(report.operations)
    totals["entries committed"] += report.committed
    totals["leaders"] += report.terms
    totals["simulated seconds"] += report.simulated_ms // 1000
    totals.update({name: count for name, count in report.moved.items() if count})
    totals["events"] += report.events


if __name__ == "__main__":
    collect_rarely()
    typer.run(main)
