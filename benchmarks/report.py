"""Prints the tables of a run."""

from collections.abc import Sequence

from rich.console import Console
from rich.table import Table

from benchmarks.loads import COMMAND_PIPELINES, LOADS, OTHER_MEASUREMENTS, command_load
from benchmarks.samples import Samples, Summary
from benchmarks.targets import OURS, RATE, Verdict

# If the load generator uses more than this share of one core, it may itself limit the result.
GENERATOR_SHARE_WARNING = 0.9


def with_spread(summary: Summary | None, decimals: int = 0) -> str:
    """Return median and range as "12,345 (11,000 - 13,000)". One number alone has no range; no number gives "-"."""
    if summary is None:
        return "-"
    median, low, high = (f"{number:,.{decimals}f}" for number in (summary.median, summary.low, summary.high))
    return median if summary.count == 1 else f"{median} ({low} - {high})"


def median_text(summary: Summary | None, decimals: int, scale: float = 1.0) -> str:
    return "-" if summary is None else f"{summary.median * scale:,.{decimals}f}"


def ratio_text(summary: Summary | None) -> str:
    return "-" if summary is None else with_spread(summary, 2)


def load_rows(samples: Samples, load: str) -> list[list[str]]:
    """Return one line of `loads_table` for each row that has this load."""
    lines: list[list[str]] = []
    for row in samples.rows(load):
        ratio = None if row == OURS else samples.ratio(OURS, row, load, "ops_per_second")
        lines.append(
            [
                row,
                with_spread(samples.summary(row, load, "ops_per_second")),
                ratio_text(ratio),
                median_text(samples.summary(row, load, "p50_us"), 3, 1e-3),
                median_text(samples.summary(row, load, "p99_us"), 3, 1e-3),
                median_text(samples.summary(row, load, "entries_per_op"), 3),
                median_text(samples.summary(row, load, "read_rounds_per_op"), 3),
                median_text(samples.summary(row, load, "steal_share"), 0, 100),
                remarks(samples, row, load),
            ]
        )
    return lines


def remarks(samples: Samples, row: str, load: str) -> str:
    """Return what a reader must know about the figures: errors, missed keys, a load generator at its limit."""
    if refusal := samples.refusal(row, load):
        return f"refused ({refusal[:60]})"
    found: list[str] = []
    if errors := samples.errors(row, load):
        first = next(sample.note for sample in samples.of(row, load) if sample.note)
        found.append(f"{errors} errors ({first[:60]})")
    missed = samples.summary(row, load, "nil_share")
    if missed and missed.high > 0.05 and "get" in load:
        found.append(f"{missed.median:.0%} of the keys were missing")
    busy = samples.summary(row, load, "generator_cpu_share")
    if busy and busy.high > GENERATOR_SHARE_WARNING:
        found.append(f"generator at {busy.median:.0%} of a core")
    return ", ".join(found)


def loads_table(samples: Samples) -> Table:
    table = Table(title="Loads: median (min - max) of the rounds", title_justify="left")
    speed = ("ops/s", "raftkv : it", "p50 ms", "p99 ms")
    for heading in ("load", "peer", *speed, "entries/op", "read rounds/op", "steal %", "remarks"):
        table.add_column(heading, justify="left" if heading in ("load", "peer", "remarks") else "right")
    for load in LOADS:
        for at, line in enumerate(load_rows(samples, load.name)):
            table.add_row("" if at else load.about, *line, style="bold" if line[0] == OURS else "")
        table.add_section()
    return table


def cpu_table(samples: Samples) -> Table:
    columns = {"leader": "leader_cpu_us", "its main thread": "main_thread_us", "all servers": "cpu_us"}
    table = Table("load", "peer", title="CPU time per operation, us", title_justify="left")
    for heading in columns:
        table.add_column(heading, justify="right")
        table.add_column("raftkv : it", justify="right")
    for load in LOADS:
        for at, row in enumerate(samples.rows(load.name)):
            cells: list[str] = []
            for value in columns.values():
                ratio = None if row == OURS else samples.ratio(OURS, row, load.name, value)
                cells += [median_text(samples.summary(row, load.name, value), 1), ratio_text(ratio)]
            table.add_row("" if at else load.about, row, *cells, style="bold" if row == OURS else "")
        table.add_section()
    return table


def commands_table(samples: Samples) -> Table:
    """Compare each command with the same command of redis-server, and with raftkv's own SET."""
    title = "redis-benchmark's default set: raftkv's operations/s, raftkv : redis, and the command : SET (both raftkv)"
    table = Table(title=title, title_justify="left")
    table.add_column("command")
    for heading in ("ops/s", ": redis", ": redis-replicas", ": SET"):
        table.add_column(heading, justify="right")
    workloads = {each.load: each.workload for each in samples.all if each.workload in COMMAND_PIPELINES}
    for load, workload in workloads.items():
        ratios = [samples.ratio(OURS, other, load, RATE) for other in ("redis", "redis-replicas")]
        ratios.append(samples.ratio_of_loads(OURS, load, command_load(workload, "SET"), RATE))
        rate = median_text(samples.summary(OURS, load, RATE), 0)
        table.add_row(load, rate, *(median_text(ratio, 2) for ratio in ratios))
    return table


def others_table(samples: Samples) -> Table:
    """Show failover, memory and restart."""
    units = {
        "failover": ("seconds", "s", 3),
        "memory": ("bytes_per_key", "MB", 0),
        "restart": ("seconds", "s", 2),
    }
    table = Table(title="Failover, memory, restart", title_justify="left")
    for heading in ("measurement", "peer", "median (min - max)", "unit", "count", "keys"):
        table.add_column(heading, justify="left" if heading in ("measurement", "peer", "unit") else "right")
    for load, (value, unit, decimals) in units.items():
        for at, row in enumerate(samples.rows(load)):
            summary = samples.summary(row, load, value)
            keys = median_text(samples.summary(row, load, "keys"), 0)
            count = str(summary.count) if summary else "-"
            about = "" if at else OTHER_MEASUREMENTS[load]
            table.add_row(about, row, with_spread(summary, decimals), unit, count, keys)
        table.add_section()
    return table


def targets_table(verdicts: list[Verdict]) -> Table:
    table = Table(title="Targets (ratios: median of the rounds, raftkv : the other)", title_justify="left")
    for heading in ("target", "bound", "figure", "verdict"):
        table.add_column(heading, justify="right" if heading in ("bound", "figure") else "left")
    for verdict in verdicts:
        bound = f"{'>=' if verdict.target.at_least else '<='} {verdict.target.bound:g}"
        figure = "-" if verdict.figure is None else f"{verdict.figure:.3g}"
        table.add_row(verdict.target.about, bound, figure, verdict_text(verdict))
    return table


def verdict_text(verdict: Verdict) -> str:
    if verdict.reached is None:
        return f"[dim]{verdict.note}[/dim]"
    return "[green]reached[/green]" if verdict.reached else "[red]NOT reached[/red]"


def print_report(
    console: Console,
    samples: Samples,
    verdicts: list[Verdict],
    conditions: dict[str, str],
    failures: dict[str, str],
    warnings: Sequence[str] = (),
) -> None:
    measured = (loads_table(samples), cpu_table(samples), commands_table(samples), others_table(samples))
    for table in (*measured, targets_table(verdicts)):
        if table.row_count:
            console.print(table)
    about = Table(title="Conditions", title_justify="left", show_header=False)
    for label, text in conditions.items():
        about.add_row(label, text)
    console.print(about)
    console.print(samples.steal_note(), highlight=False)
    for name, reason in failures.items():
        console.print(f"{name}: not (fully) measured: {reason}", style="red", markup=False)
    for warning in warnings:
        console.print(warning, style="yellow", markup=False)
