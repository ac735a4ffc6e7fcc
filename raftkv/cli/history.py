"""``raftkv history``: list what has changed keys, or removed many (`archive/listing.py`)."""

from collections.abc import Sequence

import typer

from raftkv.archive.listing import ChangeListing
from raftkv.archive.reader import ArchiveReader
from raftkv.archive.replay import MachineFor, Moment
from raftkv.cli.archive import keys_matcher, read_moment
from raftkv.cli.progress import TERMINAL
from raftkv.cli.source import Source
from raftkv.cli.tables import print_above_bar, print_line


def show_history(source: Source, keys: Sequence[str], since: str, until: str, machine_for: MachineFor) -> bool:
    """Print one line for each change. Return whether the archive had all entries. Raises InvalidRequest."""
    if not source.is_folder:
        raise typer.BadParameter(f"{source.path} is one file. Name the backup.directory")
    first = read_moment("--since", since) if since else Moment(0)
    last = read_moment("--until", until) if until else Moment()
    reader = ArchiveReader(source.files, machine_for, TERMINAL, accepts_replay=True)
    listing = ChangeListing(reader, keys_matcher(keys) if keys else None, print_above_bar)
    listing.run(source.path, first, last)
    if listing.count:
        print_line(
            "To go back to just before one of these: raftkv restore DIRECTORY --before ENTRY, with"
            " --keys PATTERN --into HOST:PORT, or with --data DIR for a new cluster"
        )
    elif listing.is_whole:
        print_line("Nothing has changed these keys" if keys else "Nothing has removed many keys. Try --keys PATTERN")
    return listing.is_whole
