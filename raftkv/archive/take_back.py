"""Selects keys of an earlier moment that are to be written into a running cluster.

The keys take the way of all data from elsewhere: an RDB file, and `raftkv import`. So large values travel in parts, and
a failover on the way does no harm. The cluster's own keys stay as they are (`import_export/own_keys.py`).
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from enum import Enum
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

import trio

from raftkv.archive.descriptions import reached, shown_args
from raftkv.archive.replay import Replay
from raftkv.archive.reporter import Reporter
from raftkv.client.connection import background_tasks
from raftkv.errors import CommandError, InvalidRequest
from raftkv.import_export.carrier import STATE_KEY, Carrier, ask_in
from raftkv.import_export.exporting import export
from raftkv.import_export.indexes import SEARCH_EXTENSION, covering_indexes
from raftkv.import_export.own_keys import STREAM, check_replacing, left_by_import, own_keys
from raftkv.redis.change_stream import stream_keys
from raftkv.redis.engine.catalog import EMPTY_CATALOG
from raftkv.redis.engine.database import Database, Keyspace
from raftkv.redis.engine.deadlines import date_of
from raftkv.redis.engine.locks import KeySet
from raftkv.redis.engine.script_store import ScriptStore
from raftkv.redis.machine import RedisMachine
from raftkv.storage.archive import snapshot_bytes

ASKED_KEYS: Final = 1000


def check_cluster(address: str, password: str) -> None:
    """Raise for a wrong address or password now, and not after a long replay."""

    async def ping() -> None:
        async with background_tasks() as nursery:
            await Carrier([address], password, nursery).ask(("PING",))

    trio.run(ping)


class Wanted:
    """The keys that `fits` accepts. streams: (database, name) of the streams of changes at the restored moment."""

    def __init__(self, fits: Callable[[bytes], bool]) -> None:
        self.fits = fits
        self.streams: set[tuple[int, bytes]] = set()

    def trim(self, replay: Replay) -> None:
        """Remove the other keys from the state of one group. STATE_KEY is still needed, and so are the keys of open
        transactions."""
        if isinstance(replay.machine, RedisMachine):
            keyspace = replay.machine.keyspace
            self.streams |= stream_keys(keyspace)
            for db in keyspace.with_hidden:
                for key in [key for key in db.values if key != STATE_KEY and not self.fits(key)]:
                    if not (keyspace.locks and keyspace.is_locked(KeySet(db.number, [key]))):
                        db.take_out(key)


def select_keys(
    replay: Replay, wanted: Wanted, address: str, password: str, reporter: Reporter, *, replace: bool
) -> Keyspace:
    """Reduce the state to the keys that are to be written. Raises InvalidRequest and NotDone."""
    if not isinstance(replay.machine, RedisMachine):
        raise InvalidRequest(
            f"the state machine {replay.machine.name!r} has no keys of Redis. Restore a new cluster with --data, and"
            " read there what you need"
        )
    keyspace = replay.machine.keyspace
    temporary, warning = left_by_import({db.number: db.values.get(STATE_KEY) for db in keyspace.databases})
    if warning:
        reporter.warn(warning)
    _keep_only(keyspace, wanted.fits, temporary)
    has_spared = trio.run(_spare_own_keys, keyspace, wanted, address, password, replace, reporter)
    count = sum(len(db.values) for db in keyspace.databases)
    if not count:
        raise InvalidRequest(
            f"no {'other ' * has_spared}key matches at {reached(replay)}. Nothing was changed. `raftkv history` finds"
            " the moment"
        )
    reporter.note(f"keys that match at {reached(replay)}: {count:,}")
    extensions = {name for db in keyspace.databases if db.values for name in db.catalog.entries}
    for name in sorted(extensions - {SEARCH_EXTENSION}):
        reporter.warn(f"the definitions of the extension {name} are not restored: a flush may have dropped them")
    return keyspace


def missing_indexes(keyspace: Keyspace, address: str, password: str) -> list[str]:
    """Return a sentence for each search index of the selected keys that the cluster lacks. Raises NotDone."""

    async def missing_in(carrier: Carrier, database: int, names: set[bytes]) -> list[str]:
        try:
            [present] = await ask_in(carrier, database, [("FT._LIST",)])
            problem = "is missing in the cluster. Create it and its aliases again, with FT.CREATE and FT.ALIASADD"
        except CommandError as error:
            present, problem = (), f"may be missing in the cluster, which has refused FT._LIST: {error}"
        missing = sorted(names.difference(present))
        return [f"the search index {shown_args([name])} of database {database} {problem}" for name in missing]

    async def ask() -> list[str]:
        sentences = []
        async with background_tasks() as nursery:
            carrier = Carrier([address], password, nursery)
            for db in keyspace.databases:
                if names := covering_indexes(db):
                    sentences += await missing_in(carrier, db.number, names)
        return sentences

    return trio.run(ask)


@contextmanager
def as_rdb_file(replay: Replay, keyspace: Keyspace) -> Iterator[Path]:
    """Write the selected keys to a temporary file. This drops the catalogs, which no command could store."""
    for db in keyspace.databases:
        db.catalog = EMPTY_CATALOG
    with TemporaryDirectory(prefix="raftkv-restore-") as directory:
        backup, rdb = Path(directory, "keys.backup"), Path(directory, "keys.rdb")
        with backup.open("wb") as output:
            output.writelines(snapshot_bytes(replay.meta, replay.slices()))
        with rdb.open("wb") as output:
            export(str(backup), output, lambda _count: None, registry=replay.registry)
        yield rdb


def _keep_only(keyspace: Keyspace, fits: Callable[[bytes], bool], temporary: set[tuple[int, bytes]]) -> None:
    """Remove all other keys, the `temporary` ones, and the scripts and functions."""
    keyspace.scripts = ScriptStore()
    for db in keyspace.databases:
        for key in [key for key in db.values if not fits(key) or db.is_due(key) or (db.number, key) in temporary]:
            db.remove(key)


async def _spare_own_keys(
    keyspace: Keyspace, wanted: Wanted, address: str, password: str, replace: bool, reporter: Reporter
) -> bool:
    """Remove the keys that the running cluster must keep, and name them. Return whether there were any.

    The stream of changes of the restored moment may still have consumers, even if the setting no longer names it. So it
    comes back only if it is gone.
    """
    databases = keyspace.databases
    async with background_tasks() as nursery:
        carrier = Carrier([address], password, nursery)
        await carrier.open()
        owns = ((db, name, own) for db in databases for name, own in own_keys(carrier, db.number).items())
        titles = {(db.number, name): own.title for db, name, own in owns if name in db.values}
        for number, name in sorted(wanted.streams - titles.keys()):
            if name in databases[number].values and (carrier.stream is None or await _exists(carrier, number, name)):
                titles[number, name] = f"{STREAM.title} at that moment"
        for (number, name), title in titles.items():
            databases[number].remove(name)
            reporter.note(f"{shown_args([name])}{f' in database {number}' if number else ''} stays as it is: {title}")
        if replace:
            streams = carrier.layout.streams
            await check_replacing(carrier, (name for db in databases if db.number in streams for name in db.values))
    return bool(titles)


async def _exists(carrier: Carrier, database: int, name: bytes) -> bool:
    [count] = await ask_in(carrier, database, [("EXISTS", name)])
    return bool(count)


class KeyOutcome(Enum):
    WRITTEN = "would be written"
    REPLACED = "would replace the present key"
    EXISTS = "would be left out: exists (see --replace)"
    EXPIRED = "would be left out: expired since"


def preview(
    keyspace: Keyspace,
    address: str,
    password: str,
    on_key: Callable[[Database, bytes, KeyOutcome], None],
    *,
    replace: bool,
    now_ms: int,
) -> None:
    """Tell `on_key` what an import would do with each key."""

    def outcome(db: Database, key: bytes, *, exists: bool) -> KeyOutcome:
        if key in db.expires and date_of(db.expires[key], keyspace.date_ahead_ms) <= now_ms:
            return KeyOutcome.EXPIRED
        if not exists:
            return KeyOutcome.WRITTEN
        return KeyOutcome.REPLACED if replace else KeyOutcome.EXISTS

    async def ask() -> None:
        async with background_tasks() as nursery:
            carrier = Carrier([address], password, nursery)
            for db in keyspace.databases:
                keys = sorted(db.values)
                for start in range(0, len(keys), ASKED_KEYS):
                    asked = keys[start : start + ASKED_KEYS]
                    counts = await ask_in(carrier, db.number, [("EXISTS", key) for key in asked])
                    for key, count in zip(asked, counts, strict=True):
                        on_key(db, key, outcome(db, key, exists=bool(count)))

    trio.run(ask)
