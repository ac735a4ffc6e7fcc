"""The replicated state that raftkv keeps beside the machine: shared settings, users, exactly-once sessions, durable
effects."""

from __future__ import annotations

import hashlib
from collections.abc import Generator, Iterator, Mapping, Sequence
from contextlib import closing
from typing import Any, Final

import msgspec

from raftkv.errors import MachineTooOld
from raftkv.group.system.groups import GroupTable
from raftkv.group.system.outbox import Outbox
from raftkv.group.system.sessions import Session, SessionLimits, Sessions
from raftkv.group.system.transactions import TransactionTable
from raftkv.group.system.users import UserTable
from raftkv.machine.digests import part_hash
from raftkv.machine.interface import Effect, StateMachine


class _Head(msgspec.Struct, array_like=True):
    """The first slice of a snapshot."""

    version: int
    limits: SessionLimits
    sessions_opened: int
    sessions: int
    """The number of sessions in the slices after those of the users. The slices of the outbox come last."""

    settings: dict[str, str] = {}
    users: int = 0
    """The number of users in the next slices."""

    users_index: int = 0
    """See `UserTable.index`."""

    session_key: bytes = b""


class _HeadWithGroups(_Head):
    groups: GroupTable | None = None
    transactions: TransactionTable = msgspec.field(default_factory=TransactionTable)


OUTBOX_SLICE: Final = 500
USERS_SLICE: Final = 500
_encode: Final = msgspec.msgpack.Encoder().encode
_decode_head: Final = msgspec.msgpack.Decoder(_HeadWithGroups).decode
_decode_users: Final = msgspec.msgpack.Decoder(list[tuple[bytes, bytes]]).decode
_decode_sessions: Final = msgspec.msgpack.Decoder(list[tuple[int, Session]]).decode
_decode_outbox: Final = msgspec.msgpack.Decoder(list[tuple[str, Effect]]).decode


def _history_of(key: bytes) -> bytes:
    return hashlib.blake2b(b"history", key=key, digest_size=8).digest() if key else b""


def history_in(first_slice: bytes) -> bytes:
    """Return the `SystemState.history` of a snapshot."""
    return _history_of(_decode_head(first_slice).session_key)


def groups_in(first_slice: bytes) -> GroupTable | None:
    """Return the `SystemState.groups` of a snapshot."""
    return _decode_head(first_slice).groups


def transactions_in(first_slice: bytes) -> TransactionTable:
    """Return the `SystemState.transactions` of a snapshot."""
    return _decode_head(first_slice).transactions


class SystemState:
    def __init__(self, machine: StateMachine) -> None:
        self.machine = machine
        self.version = 1
        """The state machines of all members are at least of this version. Commands of newer versions are refused."""

        self.settings: Mapping[str, str] = {}
        """Name -> value of each setting that CONFIG SET has set for all members. The values are texts, as in flags, and
        have no meaning here. Each change makes a new mapping."""

        self.settings_time_ms = 0
        """The time of the entry that last changed `settings`. 0 after a snapshot was restored. Not part of the state.
        """

        self.users = UserTable()
        self.sessions = Sessions()
        self.outbox = Outbox()
        self.groups: GroupTable | None = None
        """None: the cluster has never had a second group, as far as this log says."""

        self.transactions = TransactionTable()

    @property
    def history(self) -> bytes:
        """Tells this data from that of a cluster with the same id that has begun anew, because a majority had lost its
        data. Empty: this member has no data yet."""
        return _history_of(self.sessions.key)

    def require_version(self, version: int) -> None:
        """Raises MachineTooOld if this member's state machine is older than `version`."""
        if version > self.machine.version:
            raise MachineTooOld(self.machine.name, self.machine.version, version)

    def snapshot(self) -> Iterator[bytes]:
        """See `StateMachine.snapshot`: slices of the state as it is at the first `next`."""
        with closing(self._parts()) as parts:
            yield _encode(next(parts)[0])
            yield from map(_encode, parts)

    def digests(self) -> Iterator[int]:
        """See `StateMachine.digests`: numbers that are added up, of the state as it is at the first `next`."""
        with closing(self._parts()) as parts:
            for items in parts:
                yield sum(part_hash(_encode(item)) for item in items)

    def _parts(self) -> Generator[Sequence[Any], None, None]:
        """The state as it is at the first `next`: the head, then slices of the users, the sessions and the outbox."""
        walk = self.sessions.walk()
        try:
            outbox = list(self.outbox.waiting.items())
            users = list(self.users.texts.items())
            yield [self._head()]
            for at in range(0, len(users), USERS_SLICE):
                yield users[at : at + USERS_SLICE]
            yield from walk.slices()
            for at in range(0, len(outbox), OUTBOX_SLICE):
                yield outbox[at : at + OUTBOX_SLICE]
        finally:
            walk.close()

    def _head(self) -> _Head:
        sessions, users = self.sessions, self.users
        head = _Head(
            self.version,
            sessions.limits,
            sessions.opened,
            len(sessions.table),
            dict(self.settings),
            len(users.texts),
            users.index,
            sessions.key,
        )
        if self.groups is None:
            return head
        return _HeadWithGroups(**msgspec.structs.asdict(head), groups=self.groups, transactions=self.transactions)

    def restore(self, slices: Iterator[bytes]) -> None:
        """Raises MachineTooOld if this member's state machine is older than the snapshot."""
        head = _decode_head(next(slices))
        self.require_version(head.version)
        self.version = head.version
        self.settings, self.groups, self.transactions = head.settings, head.groups, head.transactions
        self.settings_time_ms = 0
        texts: dict[bytes, bytes] = {}
        while len(texts) < head.users:
            texts.update(_decode_users(next(slices)))
        self.users.index, self.users.texts = head.users_index, texts
        table: dict[int, Session] = {}
        while len(table) < head.sessions:
            table.update(_decode_sessions(next(slices)))
        self.sessions.restore(head.limits, head.session_key, head.sessions_opened, table)
        self.outbox.restore({effect_id: effect for part in slices for effect_id, effect in _decode_outbox(part)})

    def digest(self) -> bytes:
        """A hash that is equal on all members at the same entry."""
        digest = hashlib.sha256(_encode(self._head()))
        for item in (*self.users.texts.items(), *self.sessions.table.items(), *self.outbox.waiting.items()):
            digest.update(_encode(item))
        return digest.digest()
