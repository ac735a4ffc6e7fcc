"""Progress bars, and the `Reporter` through which `archive/` reaches the terminal."""

import contextlib
import sys
from collections.abc import Iterator
from typing import Final

from rich.console import Console
from rich.progress import (
    BarColumn,
    DownloadColumn,
    Progress,
    TaskProgressColumn,
    TextColumn,
    TimeRemainingColumn,
    TransferSpeedColumn,
)

from raftkv.archive.reporter import Reporter
from raftkv.cli.tables import print_line, spinner, warn
from raftkv.datadir.backup import OnBytes


@contextlib.contextmanager
def progress_bar(what: str, total: int, *, in_bytes: bool = True) -> Iterator[OnBytes]:
    """Show a progress bar on the error output, if that is a terminal."""
    console = Console(stderr=True, soft_wrap=True)
    amounts = (DownloadColumn(), TransferSpeedColumn()) if in_bytes else (TaskProgressColumn(),)
    columns = (TextColumn("{task.description}"), BarColumn(), *amounts, TimeRemainingColumn())
    is_shown, shares_terminal = console.is_terminal, sys.stdout.isatty()
    with Progress(*columns, console=console, disable=not is_shown, redirect_stdout=shares_terminal) as progress:
        task = progress.add_task(what, total=total)
        yield lambda count: progress.advance(task, count)
        progress.update(task, completed=total)


class _Terminal:
    note = staticmethod(print_line)
    warn = staticmethod(warn)
    activity = staticmethod(spinner)
    progress = staticmethod(progress_bar)

    def heading(self, text: str) -> None:
        print_line(text, "bold")


TERMINAL: Final[Reporter] = _Terminal()
