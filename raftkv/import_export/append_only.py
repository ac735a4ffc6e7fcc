"""Read the append-only files of Redis: a copy of all data, and every command since then.

    appendonlydir/                  since Redis 7.0
      appendonly.aof.manifest       names the other files, in their order
      appendonly.aof.2.base.rdb     the copy. It may also be a file with commands
      appendonly.aof.2.incr.aof     the commands

    appendonly.aof                  Redis 4 to 6: an RDB file, and behind its end the commands. Before: only commands

The commands have the form in which clients send them. Lines such as ``#TS:1700000000`` may stand between them. If a
server was killed, the last command may be incomplete. Redis leaves it out, and so does raftkv.
"""

import os
import re
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from typing import Final, NamedTuple, cast

from raftkv.commands.numbers import parse_integer
from raftkv.errors import InvalidRequest
from raftkv.import_export.applying import ImportWriter
from raftkv.import_export.rdb_file import RdbFile
from raftkv.import_export.registry import REGISTRY
from raftkv.import_export.source_file import end_of_command, map_file
from raftkv.redis.types.registry import Registry
from raftkv.storage import text_files
from raftkv.wire.inline import split_arguments

PIECE_BYTES: Final = 256 * 1024
_ARRAY, _NOTE = b"*#"
_EXAMPLES_MAX: Final = 3
_ADDRESS: Final = re.compile(r"localhost|[0-9.]+|(\[[0-9A-Fa-f:]+\]|[\w.-]+):[0-9]+")
_PART_OF_A_SET: Final = re.compile(r".*\.[0-9]+\.incr\.aof")


class AppendOnlyFiles(NamedTuple):
    """What the files have.

    size_bytes: their size together, without the compression of a whole file.
    copy: all data of one moment, or None.
    commands: the files with the commands since then, as (path, byte at which they begin).
    left_bytes: the size of an incomplete command at the end.
    """

    size_bytes: int
    copy: RdbFile | None
    commands: list[tuple[str, int]]
    left_bytes: int

    async def execute(self, applier: ImportWriter, source: str, on_bytes: Callable[[int], object]) -> None:
        """Give the cluster the same data. `on_bytes` is called as by `Loader`. Raises InvalidRequest and NotDone."""
        if self.copy is None:
            await applier.clear()
        else:
            await applier.load(self.copy, source, 0, on_bytes)
        for path, begin in self.commands:
            with closing(map_file(path)) as data:
                for start, end in _whole_commands(path, cast(bytes, data), begin):
                    await applier.apply(data[start:end], source)
                    on_bytes(end - start)
        await applier.leave_out_transaction()


def files_at(path: Path) -> list[Path]:
    """Return the files that have to be read together, in their order. Mostly that is `path` alone.
    Raises InvalidRequest."""
    if path.is_dir():
        manifests = _manifests_in(path)
        if not manifests:
            inside = [each for each in sorted(path.iterdir()) if each.suffix in (".rdb", ".aof") or _manifests_in(each)]
            examples = f", such as {' or '.join(map(str, inside[:_EXAMPLES_MAX]))}" if inside else ""
            raise InvalidRequest(f"{path} is a folder without append-only files. Name a file of Redis{examples}")
    elif path.suffix == ".manifest":
        manifests = [path]
    else:
        manifests = [each for each in _manifests_in(path.parent) if path in _named_by(each)]
        if not manifests and _PART_OF_A_SET.fullmatch(path.name):
            raise InvalidRequest(f"{path} has only the newest changes. Copy its whole folder, and name the folder")
    if len(manifests) > 1:
        raise InvalidRequest(f"{path} has several manifests. Name one of them: {', '.join(map(str, manifests))}")
    if not manifests and not path.exists():
        is_address = _ADDRESS.fullmatch(str(path))
        raise InvalidRequest(
            f"there is no file {path}{f'. For a running Redis, write redis://{path}' if is_address else ''}"
        )
    if not manifests:
        return [path]
    named = _named_by(manifests[0])
    missing = [str(each) for each in named if not each.exists()]
    if missing or not named:
        raise InvalidRequest(
            f"{manifests[0]} names {', '.join(missing) or 'no files'}. Copy the whole folder of the server"
        )
    return named


def _manifests_in(directory: Path) -> list[Path]:
    return [each for each in sorted(directory.glob("*.manifest")) if not each.name.startswith("temp-")]


def _named_by(manifest: Path) -> list[Path]:
    """Return the files that a manifest names. Each line has names and values: file NAME seq NUMBER type LETTER."""
    try:
        lines = text_files.read(str(manifest)).splitlines()
    except OSError as error:
        raise InvalidRequest(f"{manifest} cannot be read: {error.strerror}") from error
    found = []
    for line in lines:
        args = split_arguments(line) or []
        about = dict(zip(args[::2], args[1::2], strict=False))
        name, number, kind = (about.get(each, b"") for each in (b"file", b"seq", b"type"))
        if name and kind in (b"b", b"i"):  # there may also be old files, which wait for their deletion
            found.append((kind, parse_integer(number) or 0, manifest.parent / os.fsdecode(name)))
    return [path for _, _, path in sorted(found)]


def check(paths: list[Path], on_bytes: Callable[[int], object], registry: Registry = REGISTRY) -> AppendOnlyFiles:
    """Check the files of `files_at`, or a single RDB file. Raises InvalidRequest. `on_bytes` is called with the number
    of bytes that were read since the last call."""
    copy: RdbFile | None = None
    commands: list[tuple[str, int]] = []
    left_bytes, size_bytes = 0, sum(map(os.path.getsize, paths))
    for path in map(str, paths):
        if left_bytes:
            raise InvalidRequest(f"{commands[-1][0]} is damaged or incomplete: its last command is cut off")
        if (copy or commands) and not os.path.getsize(path):
            continue  # nothing has changed since the copy
        with closing(map_file(path)) as mapped:
            data, begin = cast(bytes, mapped), 0
            if data[0] not in (_ARRAY, _NOTE) and not commands and copy is None:
                copy = RdbFile(path, registry)
                begin = copy.verify(on_bytes)
                size_bytes += 0 if copy.frame_end is None else copy.size_bytes - begin
                # People also join a plain copy and commands with `cat`. Then only the name tells what the file is.
                if not (copy.newer or ".aof" in Path(path).name.lower()) or begin == len(data):
                    continue
            end = begin
            for start, end in _whole_commands(path, data, begin):
                on_bytes(end - start)
            commands.append((path, begin))
            left_bytes = len(data) - end
    return AppendOnlyFiles(size_bytes, copy, commands, left_bytes)


def _whole_commands(path: str, data: bytes, at: int) -> Iterator[tuple[int, int]]:
    """Yield where commands begin and end that stand side by side, up to an incomplete one. Raises InvalidRequest."""
    start = at
    try:
        while at < len(data):
            is_note = data[at] == _NOTE
            end = data.find(b"\n", at) + 1 if is_note else end_of_command(data, at)
            if not end:
                break
            if is_note or end - start > PIECE_BYTES:
                yield start, at
                start = end if is_note else at
            at = end
    except ValueError as error:
        raise InvalidRequest(
            f"{path} is damaged near byte {at}: there is no command. redis-check-aof shows the place, and with --fix it"
            " removes everything behind it"
        ) from error
    yield start, at
