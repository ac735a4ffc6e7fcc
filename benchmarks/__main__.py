"""The command line of the benchmarks, with the progress bar and the handling of Ctrl-C.

Data directories are made below the output directory, so they are on the same disk as the checkout. They are removed at
the end, also after an interruption. Everything measured until then is shown and written.
"""

import os
import shutil
import signal
import sys
import tempfile
import time
from dataclasses import replace
from pathlib import Path
from types import FrameType
from typing import Annotated, NoReturn

import typer
from rich.console import Console
from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn, TimeElapsedColumn

from benchmarks import pages, selection
from benchmarks.conditions import conditions, first_line, is_in_memory, python_build, version_in
from benchmarks.jobs import libraries
from benchmarks.loadgen import Generator, GeneratorFailed, build, redis_benchmark_argv
from benchmarks.loads import CLIENTS, COMMANDS, KEYSPACE, NAMES, QUICK, ROUNDS_MIN, Plan
from benchmarks.peers import DEFAULT_PEERS, PEERS, Peer, Unavailable, redisraft
from benchmarks.peers.raftkv import of_checkout
from benchmarks.peers.redis import RedisReplicas, redis8
from benchmarks.report import print_report
from benchmarks.runner import Runner, Visit, chosen_peers, schedule
from benchmarks.samples import Result, Samples, summarize
from benchmarks.targets import OURS, judge

RESULTS = Path(__file__).with_name("results")
INTERRUPTED = 130
ONLY_HELP = f"What to measure, comma separated: {', '.join(NAMES)}; or all. By default, what the manual shows."
DEFAULT_NAMES = [peer.name for peer in DEFAULT_PEERS]
PEERS_HELP = f"Which systems, comma separated: {', '.join(PEERS)}. By default, {', '.join(DEFAULT_NAMES)}."
RESUME_HELP = "A result file. Repeat only the workloads for which it has no valid figure, and keep the others."


def main(
    quick: Annotated[bool, typer.Option("--quick", help="A trial run of one short round.")] = False,
    only: Annotated[str, typer.Option(help=ONLY_HELP)] = "",
    peers: Annotated[str, typer.Option(help=PEERS_HELP)] = "",
    rounds: Annotated[int, typer.Option(min=0, help="Number of rounds; 0: the default.")] = 0,
    seconds: Annotated[float, typer.Option(min=0, help="Length of one load; 0: the default.")] = 0.0,
    keys: Annotated[int, typer.Option(min=0, help="Number of keys for memory and restart; 0: the default.")] = 0,
    out: Annotated[Path, typer.Option(help="Directory for the data and the result file.")] = RESULTS,
    old: Annotated[Path | None, typer.Option(help="Another checkout to measure. It stays out of the docs.")] = None,
    update_docs: Annotated[bool, typer.Option("--update-docs", help="Put the result into the manual.")] = False,
    resume: Annotated[Path | None, typer.Option(help=RESUME_HELP, exists=True, dir_okay=False)] = None,
) -> None:
    """Measure raftkv and similar systems on this machine, and write one result file."""
    # A run that is terminated must stop its servers, like an interrupted run.
    signal.signal(signal.SIGTERM, _interrupt)
    console = Console(width=None if sys.stdout.isatty() else 230)
    plan = QUICK if quick else Plan()
    plan = replace(
        plan,
        rounds=rounds or plan.rounds,
        load_s=seconds or plan.load_s,
        footprint_keys=keys or plan.footprint_keys,
    )
    is_for_manual = update_docs or resume is not None
    if is_for_manual:
        _check_method(plan, is_partial=bool(only or peers))
    systems = _systems(peers, old, is_for_manual=is_for_manual)
    wanted, kept = _resumed(console, resume) if resume else (_workloads(only), Result({}, []))
    visits = [each for each in schedule(systems, wanted, plan) if only or selection.needs(each.peer.name, each.load)]
    file = out / time.strftime("benchmark-%Y%m%d-%H%M%S.json")
    exit_code = _run(console, plan, wanted, visits, file, kept)
    if update_docs and file.exists() and exit_code != INTERRUPTED:
        pages.update_docs(file)  # after a failure, this says how to repeat what is missing
    raise typer.Exit(exit_code)


def _check_method(plan: Plan, *, is_partial: bool) -> None:
    """Refuse a run that could not be published before it starts."""
    if is_partial or plan.rounds < ROUNDS_MIN:
        raise typer.BadParameter(f"--update-docs and --resume need {ROUNDS_MIN} rounds, and take no --only or --peers")
    try:
        selection.check_method(python_build(), plan.load_s)
    except selection.Unpublishable as problem:
        raise typer.BadParameter(str(problem)) from None


def _systems(peers: str, old: Path | None, *, is_for_manual: bool) -> list[type[Peer]]:
    try:
        if is_for_manual:
            systems = [PEERS[row] for row in selection.SHOWN if row in PEERS]
            for system in systems:
                system.check_available()
        else:
            systems = chosen_peers(peers.split(",") if peers else DEFAULT_NAMES)
    except (ValueError, Unavailable) as wrong:
        raise typer.BadParameter(str(wrong)) from wrong
    if old is not None:
        if not (old / "raftkv" / "__main__.py").exists():
            raise typer.BadParameter(f"{old} is not a checkout of raftkv")
        systems.insert(0, of_checkout(old.resolve()))
    return systems


def _workloads(only: str) -> set[str]:
    wanted = set(NAMES if only == "all" else filter(None, only.split(","))) or set(selection.SHOWN[OURS])
    if unknown := wanted - set(NAMES):
        raise typer.BadParameter(f"unknown: {', '.join(sorted(unknown))}; known are: {', '.join(NAMES)}")
    return wanted


def _resumed(console: Console, file: Path) -> tuple[set[str], Result]:
    """Return the workloads to repeat, and the rest of the run. All systems repeat one, so that they take turns."""
    try:
        earlier = Result.read(file)
    except ValueError as wrong:
        raise typer.BadParameter(f"{file} is not a result file: {wrong}") from None
    gaps = selection.gaps(earlier)
    for workload, reason in gaps.items():
        console.print(f"repeating {workload} ({reason})", markup=False, highlight=False)
    return set(gaps), Result(earlier.conditions, [each for each in earlier.samples if each.workload not in gaps])


def _run(console: Console, plan: Plan, wanted: set[str], visits: list[Visit], file: Path, kept: Result) -> int:
    """Exit code: 0, 1 when a peer failed or a program or library is missing, 130 when interrupted."""
    out = file.parent
    try:
        out.mkdir(parents=True, exist_ok=True)
    except OSError as failure:
        console.print(f"{failure}: choose another --out", style="red", markup=False)
        return 1
    if not os.access(out, os.W_OK):
        console.print(f"{out} cannot be written to: choose another --out", style="red", markup=False)
        return 1
    if is_in_memory(out):
        console.print(f"{out} is in memory, where a sync takes no time: choose a directory on a disk", style="red")
        return 1
    try:
        generator = Generator(build(out / "cache"))
        versions = _versions(wanted, visits, plan)
    except (GeneratorFailed, Unavailable) as failure:
        console.print(str(failure), style="red", markup=False)
        return 1
    about = conditions(out) | versions
    about["Rounds"] = f"{plan.rounds}, with {plan.load_s:g} s per workload after a warm-up of {plan.warmup_s:g} s"
    for name in ("CPU", "raftkv", "Python", "Python build", "etcd", "Rounds", *versions.keys() - {"Libraries"}):
        if (earlier := kept.conditions.get(name, about[name])) != about[name]:
            raise typer.BadParameter(f"that run has {name}: {earlier}, and this one {about[name]}. Start a new run")
    about |= kept.conditions
    for peer in dict.fromkeys(visit.peer for visit in visits):
        console.print(f"{peer.name}: {peer.about}", highlight=False)
    begun = time.monotonic()
    interrupted, runner = _measure(console, generator, plan, wanted, visits, out)
    runner.samples = Samples([*kept.samples, *runner.samples.all])
    about["took"] = f"{time.monotonic() - begun:.0f} s{', INTERRUPTED' if interrupted else ''}"
    if steal := summarize(each.values["steal_share"] for each in runner.samples.all if "steal_share" in each.values):
        about["Steal time"] = f"median {steal.median:.0%}, at most {steal.high:.0%}"
    _show(console, runner, about, file)
    return INTERRUPTED if interrupted else int(bool(runner.failures))


def _versions(wanted: set[str], visits: list[Visit], plan: Plan) -> dict[str, str]:
    """Provide Redis 8 and the libraries if the run needs them, and return their versions. Raises Unavailable."""
    versions = {}
    if any(issubclass(visit.peer, RedisReplicas) for visit in visits):
        versions["Redis"] = version_in(first_line(redis8(), "--version"))
    if any(visit.peer is redisraft.RedisRaft for visit in visits):
        versions["RedisRaft"] = redisraft.versions()
    if COMMANDS in wanted:
        versions["redis-benchmark"] = version_in(first_line("redis-benchmark", "--version"))
        versions[pages.COMMAND_LINE] = " ".join(
            redis_benchmark_argv("PORT", CLIENTS, 1, plan.command_requests, KEYSPACE)
        )
    if used := libraries.prepare(wanted):
        versions["Libraries"] = ", ".join(used)
    return versions


def _measure(
    console: Console, generator: Generator, plan: Plan, wanted: set[str], visits: list[Visit], out: Path
) -> tuple[bool, Runner]:
    directory = Path(tempfile.mkdtemp(prefix="data-", dir=out)).resolve()
    runner = Runner(generator, directory, plan, wanted)
    columns = (TextColumn("{task.description:44}"), BarColumn(), MofNCompleteColumn(), TimeElapsedColumn())
    try:
        with Progress(*columns, console=Console(stderr=True), transient=True) as progress:
            task = progress.add_task("", total=len(visits))
            runner.run(
                visits,
                lambda text: progress.update(task, description=text),
                lambda: progress.advance(task),
            )
    except KeyboardInterrupt:
        console.print("interrupted; these are the results until then", style="yellow")
        return True, runner
    finally:
        shutil.rmtree(directory, ignore_errors=True)
    return False, runner


def _show(console: Console, runner: Runner, about: dict[str, str], file: Path) -> None:
    Result(about, runner.samples.all, runner.failures, runner.warnings).write(file)
    print_report(console, runner.samples, judge(runner.samples), about, runner.failures, runner.warnings)
    console.print(f"result file: {file}", soft_wrap=True)


def _interrupt(_signal: int, _frame: FrameType | None) -> NoReturn:
    raise KeyboardInterrupt


if __name__ == "__main__":
    typer.run(main)
