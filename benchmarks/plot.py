"""Draws bar charts of throughput. A bar is the median of the rounds, and its whisker is their range."""

import hashlib
import math
from pathlib import Path
from typing import Any

from benchmarks.samples import Summary, rounded
from benchmarks.targets import OURS

Chart = dict[str, dict[str, Summary]]
"""Title of a panel -> label of a bar -> its figures."""

COLUMNS = 2
# A fixed salt gives the same file for the same figures.
STYLE: dict[Any, Any] = {"svg.hashsalt": "raftkv", "font.size": 9}


def fingerprint(chart: Chart) -> str:
    """Each SVG file contains this, so that a test can find an outdated one without matplotlib."""
    return hashlib.sha256(repr(chart).encode()).hexdigest()


def write_svg(path: Path, chart: Chart) -> None:
    from matplotlib import rc_context
    from matplotlib.figure import Figure

    lines = math.ceil(len(chart) / COLUMNS)
    bars_max = max(map(len, chart.values()))
    with rc_context(STYLE):
        figure = Figure(figsize=(8.5, lines * (0.6 + 0.25 * bars_max)), layout="constrained")
        for number, (title, bars) in enumerate(chart.items(), start=1):
            _draw(figure.add_subplot(lines, COLUMNS, number), title, bars)
        figure.supxlabel("Operations per second: median and range. Each panel has its own scale.", fontsize=9)
        figure.savefig(path, metadata={"Identifier": fingerprint(chart), "Date": None})


def _draw(axis: Any, title: str, bars: dict[str, Summary]) -> None:
    for at, (label, bar) in enumerate(bars.items()):
        whisker = [[bar.median - bar.low], [bar.high - bar.median]]
        color = "#3b82c4" if label.startswith(OURS) else "#b4bcc6"
        axis.barh(label, bar.median, xerr=whisker, color=color, capsize=2, error_kw={"linewidth": 0.8})
        axis.annotate(rounded(bar.median), (bar.high, at), xytext=(4, 0), textcoords="offset points", va="center")
    axis.set_title(title, loc="left", fontsize=10, fontweight="bold")
    # Leave room for the number beside the longest bar.
    axis.set_xlim(0, 1.35 * max(bar.high for bar in bars.values()))
    axis.set_xticks([])
    axis.invert_yaxis()
    axis.spines[["top", "right", "bottom"]].set_visible(False)
