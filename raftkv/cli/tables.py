"""Tables for people, with columns in line. In a pipe they are the same text without colours.

We do not use the tables of rich: they cut addresses into pieces when a terminal is narrow. Here, the terminal breaks
whole lines, so an address can still be copied.

Texts may come from a server, so terminal codes in them are shown, and not obeyed.
"""

import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager

from rich import markup
from rich.console import Console
from rich.text import Text

from raftkv.wire.visible import visible

Cell = str | Text


def print_table(names: Sequence[str], rows: Sequence[Sequence[Cell]], *, right: Sequence[str] = ()) -> None:
    """Print `rows` below their column `names`. right: the columns whose cells end in line, as numbers do.

    A row with fewer cells than there are columns is an exception, such as an error: its last cell may be long, and
    makes no column wider.
    """
    lines = [[Text(name, "bold") for name in names], *([_text(cell) for cell in row] for row in rows)]
    in_columns = [line if len(line) == len(names) else line[:-1] for line in lines]
    widths = [max(line[column].cell_len for line in in_columns if column < len(line)) for column in range(len(names))]
    console = _console()
    gap = "  " if sum(widths) + 2 * len(widths) <= console.width or not console.is_terminal else " "
    for line, cells in zip(lines, in_columns, strict=True):
        for name, width, cell in zip(names, widths, cells, strict=False):
            if name in right:
                cell.pad_left(width - cell.cell_len)
            elif cell is not line[-1]:
                cell.pad_right(width - cell.cell_len)
        console.print(Text(gap).join(line))


def print_facts(title: str, facts: Mapping[str, str]) -> None:
    """Print a good result: a green title, and one line for each fact."""
    console = _console()
    console.print(Text(title, "green"))
    width = max(map(len, facts))
    for name, fact in facts.items():
        console.print(Text.assemble("  ", (name.ljust(width), "bold"), "  ", visible(fact)))


def print_line(text: str, style: str = "") -> None:
    _console().print(Text(visible(text), style))


def print_above_bar(text: str) -> None:
    """Print a line while a progress bar may be shown. A console of its own would write into the line of the bar."""
    print(visible(text), flush=True)


def warn(text: str) -> None:
    console = Console(stderr=True, soft_wrap=True, highlight=False)
    with console.capture() as captured:
        console.print(Text(visible(text), "yellow"))
    sys.stderr.write(captured.get())  # above a progress bar, too


@contextmanager
def spinner(text: str) -> Iterator[Callable[[str], None]]:
    """Show a spinner on the error output, if that is a terminal. Yields the function that changes its text."""
    console = Console(stderr=True)
    if not console.is_terminal:
        yield lambda _text: None
        return
    with console.status(escape(text)) as status:
        yield lambda text: status.update(escape(text))


def escape(text: str) -> str:
    """Return markup for rich that shows `text` as it is."""
    return markup.escape(visible(text))


def _console() -> Console:
    return Console(soft_wrap=True, highlight=False)


def _text(cell: Cell) -> Text:
    return Text(visible(cell.plain), cell.style) if isinstance(cell, Text) else Text(visible(cell))
