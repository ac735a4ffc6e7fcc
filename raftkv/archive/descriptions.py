"""Archives, log positions and commands, as messages name them."""

from collections.abc import Sequence
from typing import Final

from raftkv.archive.dates import described, entry_name, shown_date
from raftkv.archive.replay import Replay
from raftkv.archive.search import Sent
from raftkv.storage.archive import Archive

ARG_BYTES_MAX: Final = 40
ARGS_MAX: Final = 6
ONLY_A_PART: Final = "All shards are in the backup.directory, and in a file of `raftkv backup`"


def title_of(archive: Archive) -> str:
    return f"The archive of shard {archive.group}" if archive.group else "The archive"


def extent_of(archive: Archive) -> str:
    first, last, group = archive.backups[0], archive.newest, archive.group
    begin = place(group, first.last, first.date_ms)
    return f"from {begin} to entry {entry_name(group, last.last)}, {described(last.date_ms)}"


def place(group: int, index: int, date_ms: int) -> str:
    return f"{shown_date(date_ms)} (entry {entry_name(group, index)})"


def shown_args(args: Sequence[bytes]) -> str:
    """A command, or some keys, on one short line."""
    texts = [
        arg[:ARG_BYTES_MAX].decode(errors="backslashreplace") + "..." * (len(arg) > ARG_BYTES_MAX)
        for arg in args[:ARGS_MAX]
    ]
    more = f" and {len(args) - ARGS_MAX:,} more" if len(args) > ARGS_MAX else ""
    return " ".join(text if text.split() == [text] else repr(text) for text in texts) + more


def shown_command(sent: Sent) -> str:
    names_database = sent.database and sent.argv[0].lower() != b"flushall"
    return shown_args(sent.argv) + (f" (in database {sent.database})" if names_database else "")


def reached(replay: Replay, group: int = 0) -> str:
    date_ms = replay.meta.archived_ms
    return shown_date(date_ms) if replay.is_of_groups else place(group, replay.state.applied, date_ms)


def next_backup(archive: Archive, index: int) -> str:
    later = next((each for each in archive.backups if each.last > index), None)
    return "" if later is None else f". The archive goes on at {place(archive.group, later.last, later.date_ms)}"
