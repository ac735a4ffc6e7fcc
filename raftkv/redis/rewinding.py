"""The Redis machine's part in a rewind (`machine/undo.py`).

A restore makes new databases, and drops their observers. Views would then be built again, and a move would list its
keys again. After a rewind, neither is needed: the keys are as before the entry, and the observers have heard of each
one that the undone command has touched. So the restored contents go into the objects that the observers know.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final

from raftkv.commands.command import WRITE
from raftkv.machine.envelope import ENVELOPE_NAMES, decode_envelope, unwrap
from raftkv.machine.undo import UndoableCall, Undoing
from raftkv.redis.engine.database import Database, Keyspace
from raftkv.redis.scripting.host import sha_of

_SCRIPTS: Final = frozenset({b"eval", b"evalsha", b"fcall"})


class KeyspaceUndoing(Undoing):
    _keyspace: Callable[[], Keyspace]

    @contextmanager
    def rewinding(self, restore: Callable[[], None]) -> Iterator[None]:
        old = self._keyspace()
        databases = old.with_hidden
        observers = [(db.on_change, db.on_handover, db.changed) for db in databases]
        use, old.use = old.use, None
        restore()
        keyspace = self._keyspace()
        keyspace.finished_scripts = old.finished_scripts  # the snapshot may have a faulty script that was only loaded
        for db, restored in zip(databases, keyspace.with_hidden, strict=True):
            for slot in Database.__slots__:
                setattr(db, slot, getattr(restored, slot))
        keyspace.databases, keyspace.with_hidden = databases[:-1], databases
        yield
        if self._keyspace() is keyspace:  # new options of a subclass restore the state once more
            keyspace.use, keyspace.catalog_copies = use, old.catalog_copies
            for db, (on_change, on_handover, changed) in zip(databases, observers, strict=True):
                db.observe(on_change, on_handover)
                db.note_changes(changed)

    def may_undo(self, names: set[bytes]) -> bool:
        return any(name in ENVELOPE_NAMES or self._is_attempt(name) for name in names)

    def _is_attempt(self, name: bytes) -> bool:
        of_extension = self._keyspace().registry.loaded.get(name)
        return name in _SCRIPTS or (of_extension is not None and of_extension.kind is WRITE)

    def call_of(self, argv: list[bytes]) -> UndoableCall | None:
        envelope = decode_envelope(argv)
        if (transaction := envelope.transaction()) is None:
            return self._single_call(envelope.argv) if self._is_attempt(envelope.argv[0].lower()) else None
        calls = [self._single_call(unwrap(each)) for each in transaction.commands if each]
        if not calls:  # it only releases watches
            return None
        # The names are a set, because the length of a transaction often depends on the client's data.
        keys = tuple(key for call in calls for key in call.keys)
        return UndoableCall(frozenset(call.script for call in calls), keys, any(call.is_new for call in calls))

    def _single_call(self, argv: list[bytes]) -> UndoableCall:
        keyspace, name = self._keyspace(), argv[0].lower()
        keys = tuple(keyspace.registry.keys.named_keys(argv))
        if name not in _SCRIPTS or len(argv) < 3:
            return UndoableCall(name, keys, is_new=False)
        if name == b"fcall":
            return UndoableCall((name, argv[1].lower()), keys, is_new=False)
        sha = sha_of(argv[1]) if name == b"eval" else argv[1].lower()
        return UndoableCall(sha, keys, is_new=sha not in keyspace.finished_scripts)
