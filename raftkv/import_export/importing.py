"""Whole imports of files, from the first check of the cluster to the last write."""

import hashlib
import time
from collections.abc import Callable, Container, Iterator, Mapping
from contextlib import AbstractContextManager

from raftkv.client.connection import background_tasks
from raftkv.commands.keys import SLOTS
from raftkv.errors import CommandError, InvalidRequest
from raftkv.import_export.append_only import AppendOnlyFiles
from raftkv.import_export.applying import ImportWriter, count_keys, position_to_apply
from raftkv.import_export.carrier import Carrier, Position, State
from raftkv.import_export.direct import DirectAccess
from raftkv.import_export.loading import EXISTS, KEPT, Loader, Report, delete_half
from raftkv.import_export.own_keys import check_replacing
from raftkv.import_export.rdb_file import Key, RdbFile
from raftkv.redis.types.registry import Registry
from raftkv.wording import counted

ShowProgress = Callable[[str, int], AbstractContextManager[Callable[[int], object]]]
"""Takes a title and the total of bytes. The function of its context takes the bytes of each step."""


async def import_rdb_files(
    files: list[RdbFile],
    address: str,
    password: str,
    replace: bool,
    progress: ShowProgress,
    direct: DirectAccess | None = None,
    *,
    may_keep: bool = False,
) -> Report:
    """Import the keys of RDB files into a cluster.

    Without `replace`, a key that exists stays. That is a loss, unless it came from the same files, or `may_keep`.
    """
    async with background_tasks() as nursery:
        carrier = Carrier([address], password, nursery, direct)
        state = await carrier.open()
        if state is not None and state.position.source:
            raise InvalidRequest(
                f"this cluster follows {state.position.source}. Complete that first: raftkv import"
                f" {state.position.source} --until-synced"
            )
        if replace:
            keys = (key for file in files for key in _keys_in(file.path, file.registry))
            await check_replacing(carrier, (key.name for key in keys if key.database in carrier.layout.streams))
        if state is not None:
            await delete_half(carrier, state.position)
        position = Position() if may_keep else await _first_position(files, carrier, state)
        report = await load_slots(dict.fromkeys(files, range(SLOTS)), carrier, position, replace, progress)
        if EXISTS in report.skipped and not (may_keep or position.files):
            report.skipped[KEPT], report.samples[KEPT] = report.skipped.pop(EXISTS), report.samples.pop(EXISTS)
        return report


async def _first_position(files: list[RdbFile], carrier: Carrier, state: State | None) -> Position:
    """The position names the files if the cluster has no other keys and function libraries than theirs."""
    fingerprint = hashlib.sha256(b"".join(file.fingerprint for file in files)).hexdigest()[:16]
    is_resumed = state is not None and state.position.files == fingerprint
    return Position(files=fingerprint if is_resumed or await _is_empty(carrier) else "")


async def _is_empty(carrier: Carrier) -> bool:
    try:
        return not await count_keys(carrier) and await carrier.ask(("FUNCTION", "LIST")) == [[]]
    except CommandError:  # the user may not ask
        return False


async def load_slots(
    files: Mapping[RdbFile, Container[int]], carrier: Carrier, position: Position, replace: bool, progress: ShowProgress
) -> Report:
    """Load these slots of each file, and end the import."""
    report = Report()
    with progress("importing", sum(file.size_bytes for file in files)) as on_bytes:
        for file, slots in files.items():
            await Loader(
                file, carrier, replace=replace, deadline_of=_if_not_over, position=position, slots=slots, report=report
            ).load(on_bytes)
    await carrier.finish()
    return report


async def import_append_only(
    files: AppendOnlyFiles,
    source: str,
    address: str,
    password: str,
    replace: bool,
    progress: ShowProgress,
    warn: Callable[[str], None],
    direct: DirectAccess | None = None,
) -> tuple[Report, str]:
    """Import append-only files. Return the report, and a sentence about the commands. An import that was interrupted
    begins anew."""
    async with background_tasks() as nursery:
        carrier = Carrier([address], password, nursery, direct)
        await position_to_apply(carrier, source, replace=replace)
        applier = ImportWriter(carrier, Position(source=source), warn, "; run BGREWRITEAOF in Redis, and try again")
        with progress("importing", files.size_bytes) as on_bytes:
            await files.execute(applier, source, on_bytes)
        await applier.finish()
        keys = await count_keys(carrier)
    told = f"Carried out {counted(applier.commands, 'newer command')}. The cluster has {counted(keys, 'key')}"
    if applier.is_in_transaction:
        told += ". The last transaction has no end, and was left out"
    return applier.report, told


def _keys_in(path: str, registry: Registry) -> Iterator[Key]:
    with RdbFile(path, registry) as file:
        file.verify(lambda _: None)
        yield from (each for each in file.records() if isinstance(each, Key))


def _if_not_over(deadline_ms: int) -> int | None:
    return deadline_ms if deadline_ms > time.time() * 1000 else None
