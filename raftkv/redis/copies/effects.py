"""What a command on copies has changed in the keys of one group, and how that group applies it.

Groups have different running times. A new TTL counts from the entry that applies it, so it never ends early. A TTL that
the command has not changed stays exactly as it is, however often its key is copied.
"""

from collections.abc import Callable
from math import inf
from typing import Final

import msgspec

from raftkv.commands.replies import Reply
from raftkv.redis.copies.copying import PIECE_BYTES, KeyCopy
from raftkv.redis.engine.database import Database
from raftkv.redis.engine.limits import Budget
from raftkv.redis.engine.notifier import KeyEvent
from raftkv.redis.engine.values import later
from raftkv.redis.notifications import tell_events
from raftkv.redis.put_back import note_pop
from raftkv.redis.scripting.host import sha_of


class KeyWrite(msgspec.Struct, array_like=True):
    """The new state of one key.

    copy: None if the key is deleted.
    is_noticed: whether it counts as a change for WATCH. XREADGROUP, for example, does not.
    copied_ms: if the value was changed in place, the `KeyCopy.time_ms` with which it has left this group.
    """

    name: bytes
    copy: KeyCopy | None = None
    is_noticed: bool = True
    keeps_ttl: bool = False
    copied_ms: int | None = None


class GroupEffects(msgspec.Struct, array_like=True):
    """The effects of one command in one group.

    commands: those of a partial command (`needs.py`). Any other has `writes` and `events`.
    script: the text of an EVAL, for the cache. reply, messages: only one of the groups has them.
    """

    commands: list[list[bytes]] = []
    writes: list[KeyWrite] = []
    events: list[KeyEvent] = []
    script: bytes | None = None
    reply: bytes = b""
    messages: list[tuple[bytes, bytes, bool]] = []


_decode: Final = msgspec.msgpack.Decoder(GroupEffects).decode

_POPS_FROM_START: Final = {b"LPOP": True, b"RPOP": False, b"ZPOPMIN": True, b"ZPOPMAX": False}


def apply_effects(db: Database, packed: bytes, run: Callable[[list[bytes]], Reply]) -> Reply:
    """Execute the internal command EFFECTS. Reply `GroupEffects.reply`, and the replies to the commands."""
    keyspace, effects, entry = db.keyspace, _decode(packed), db.keyspace.entry
    assert entry is not None
    outer, keyspace.budget = keyspace.budget, Budget(inf)  # nothing may be refused, since other groups apply theirs
    replies = []
    try:
        for command in effects.commands:
            if (from_start := _POPS_FROM_START.get(command[0].upper())) is not None:
                note_pop(db, command[1], int(command[2]), from_start=from_start)
            replies.append(run(command))
    finally:
        keyspace.entry_budget.add(keyspace.budget.units + len(packed) // PIECE_BYTES)
        keyspace.budget = outer
    for write in effects.writes:
        _write(db, write)
    tell_events(keyspace, effects.events)
    entry.published += effects.messages
    if effects.script is not None and keyspace.scripts.use(sha := sha_of(effects.script)) is None:
        keyspace.scripts.add_evaled(sha, effects.script)
    return [effects.reply, *replies]


def _write(db: Database, write: KeyWrite) -> None:
    if db.keyspace.observers is not None:
        db.keyspace.observers.on_written(db.number, write.name)
    db.fetch_stored(write.name)  # a key that had expired when it was locked
    if (copy := write.copy) is None:
        db.remove(write.name)
        return
    now_ms = db.keyspace.log_time_ms
    new_deadline_ms = None if copy.ttl_ms is None else later(copy.ttl_ms, now_ms)
    value = copy.value(db.keyspace.registry, now_ms if write.copied_ms is None else write.copied_ms)
    if write.is_noticed:
        db.touch(write.name)
    db.put_in(write.name, value, db.expires.get(write.name) if write.keeps_ttl else new_deadline_ms)
    db.set_protected(write.name, copy.is_protected)
