"""The replicated state that raftkv keeps beside the machine: shared settings, users, exactly-once sessions, durable
effects."""

import hashlib
from collections.abc import Generator, Iterator, Mapping, Sequence
from contextlib import closing
from itertools import islice
from typing import Any, Final

import msgspec

from raftkv.acl.old_categories import VERSION_0_5
from raftkv.errors import MachineTooOld, ReplayNeeded, WrongMachine
from raftkv.machine.batch import Batch
from raftkv.machine.declared.decimals import encode as _encode  # the arguments of effects may have decimals
from raftkv.machine.declared.machine import declared_machine
from raftkv.machine.digests import part_hash
from raftkv.machine.extensions import ActiveVersions, missing_extension, newest_of
from raftkv.machine.interface import Effect, StateMachine
from raftkv.machine.lineage import Lineage
from raftkv.machine.low_level import Fingerprint, fingerprint_of, has_incremental_snapshots, is_low_level
from raftkv.machine.meter import Meter
from raftkv.machine.options import Options, Values, as_flag
from raftkv.machine.schemas.schema import Schemas, later_of
from raftkv.replica.system.formats import FORMAT_0_8, FORMAT_0_17, FORMAT_0_18, NEWEST_FORMAT
from raftkv.replica.system.machine_record import (
    UNREACHABLE_VERSION,
    MachineRecord,
    base_version_of_writer,
    check_unrecorded,
)
from raftkv.replica.system.outbox import Outbox
from raftkv.replica.system.schemas import LoadedSchemas
from raftkv.replica.system.sessions import Session, SessionLimits, Sessions, without_replies
from raftkv.replica.system.state_hook import StateHook, StoredFields
from raftkv.replica.system.users import UserTable

_NIL: Final = msgspec.Raw(msgspec.msgpack.encode(None))
_EMPTY: Final = msgspec.Raw(msgspec.msgpack.encode([]))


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
    groups: msgspec.Raw = _NIL
    transactions: msgspec.Raw = _EMPTY
    record_of_0_5: MachineRecord | None = None
    record: MachineRecord | None = None

    @property
    def stored_fields(self) -> StoredFields | None:
        return None if self.groups == _NIL else (self.groups, self.transactions)

    @property
    def machine_record(self) -> MachineRecord | None:
        return self.record or self.record_of_0_5


class _HeadWithFingerprint(_Head):
    """That of a low-level machine, from format 12 on. The fingerprint is no part of the state."""

    fingerprint: Fingerprint | None = None


OUTBOX_SLICE: Final = 500
USERS_SLICE: Final = 500
_decode_head: Final = msgspec.msgpack.Decoder(_HeadWithFingerprint).decode
_decode_users: Final = msgspec.msgpack.Decoder(list[tuple[bytes, bytes]]).decode
_decode_sessions: Final = msgspec.msgpack.Decoder(list[tuple[int, Session]]).decode
_decode_outbox: Final = msgspec.msgpack.Decoder(list[tuple[str, Effect]]).decode


def _history_of(key: bytes) -> bytes:
    return hashlib.blake2b(b"history", key=key, digest_size=8).digest() if key else b""


def history_in(first_slice: bytes) -> bytes:
    """Return the `SystemState.history` of a snapshot."""
    return _history_of(_decode_head(first_slice).session_key)


def extension_in(first_slice: bytes) -> StoredFields | None:
    """Return the `StateHook.snapshot` in a snapshot."""
    return _decode_head(first_slice).stored_fields


def machine_record_in(first_slice: bytes) -> MachineRecord | None:
    """Return the `SystemState.record` of a snapshot."""
    return _decode_head(first_slice).machine_record


class SystemState:
    def __init__(self, machine: StateMachine, *, only_copies: bool = False) -> None:
        """`only_copies`: no entries will be executed, so `machine` need not be the one that wrote the data."""
        self.machine = machine
        self.meter = Meter()
        self._only_copies = only_copies
        self.lineage = Lineage(machine)
        self.is_low_level = is_low_level(machine)
        self.options = Options(machine, self.lineage.fixed_options)
        self.loaded_extensions = machine.inspection_part.extensions
        self.loaded_schemas = LoadedSchemas(machine, self.options)
        self.record: MachineRecord | None = None
        self.has_outcomes = False
        """Whether the leader executes the writes, and logs their outcomes (`replica/outcomes/`)."""

        self.version_offset = 0
        """How far the logged version of a subclass is above `version`, which is its base version."""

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
        self.hook = StateHook()

    @property
    def history(self) -> bytes:
        """Tells this data from that of a cluster with the same id that has begun anew, because a majority had lost its
        data. Empty: this member has no data yet."""
        return _history_of(self.sessions.key)

    @property
    def format(self) -> int:
        """The newest format that this group may write (`formats.py`)."""
        return 0 if self.record is None else self.record.format

    @property
    def unwraps_transactions(self) -> bool:
        """Whether raftkv executes transactions for the machine (`machine/transactions.py`)."""
        return not self.machine.has_transactions and self.format >= FORMAT_0_8

    @property
    def logged_version(self) -> int:
        return self.version + self.version_offset

    @property
    def own_version(self) -> int:
        """The version in force for the machine's own commands (`machine/lineage.py`)."""
        return self.lineage.renumbered(self.logged_version, self.version)

    @property
    def needs_record(self) -> bool:
        return self.lineage.has_base or bool(self.options.in_use)

    @property
    def recorded_options(self) -> Values:
        return {} if self.record is None else self.record.options

    def follow_writer(self, batch: Batch, encoded: bytes) -> None:
        """Until the first record, a subclass executes each entry by the rules of the leader that wrote it."""
        if self.record is None:
            version = self.logged_version
            self.version = min(version, batch.base_version or base_version_of_writer(encoded))
            self.version_offset = version - self.version

    def raise_version(self, version: int) -> None:
        """Apply a version that was logged without a record. Raises MachineTooOld and WrongMachine."""
        if version > self.logged_version:
            self._use_unrecorded(version)
            if self.record is not None:
                self.record = msgspec.structs.replace(self.record, version=version, base_version=self.version)

    def apply_record(self, record: MachineRecord) -> None:
        """Put a logged machine record into force. Raises MachineTooOld, WrongMachine and MemberFailed."""
        if self.options.changes_in(record.options).keys() - self.recorded_options.keys():
            raise ReplayNeeded(f"the machine options {as_flag(record.options)}", "start again with these options")
        self._use_record(self._with_extensions(record, self.active_extensions, self.schemas), keeps_state=True)

    @property
    def active_extensions(self) -> ActiveVersions:
        return {} if self.record is None else self.record.extensions

    @property
    def has_search_of_0_5(self) -> bool:
        return self.version == VERSION_0_5 and "search" in self.active_extensions

    @property
    def schemas(self) -> Schemas | None:
        return None if self.record is None else self.record.schemas

    def activate_extensions(self, versions: ActiveVersions, schemas: Schemas | None = None) -> None:
        """Follow another group, which has activated these versions. Raises WrongMachine."""
        present = self.record or MachineRecord(self.logged_version, self.version)
        if (record := self._with_extensions(present, versions, schemas)) != present:
            self._use_record(record, keeps_state=True)
        for schema in self.loaded_extensions.missing:
            if schema.extension not in present.extensions:  # a new group must not take keys that it cannot serve
                raise missing_extension(schema, "first stop using it")

    @staticmethod
    def _with_extensions(record: MachineRecord, versions: ActiveVersions, schemas: Schemas | None) -> MachineRecord:
        """An active version never falls, even if a record was proposed before its activation."""
        extensions = newest_of(record.extensions, versions)
        return msgspec.structs.replace(record, extensions=extensions, schemas=later_of(schemas, record.schemas))

    def _use_record(self, record: MachineRecord, *, keeps_state: bool) -> None:
        if record.format > NEWEST_FORMAT:
            raise WrongMachine("a newer release of raftkv, whose upgrade was finalized", "use that release")
        if not self._only_copies:
            record.check(self.lineage)
            self.loaded_extensions.activate(record.extensions, record.all_schemas)
        self._use_versions(record.version, record.base_version)
        if not self._only_copies:
            self.loaded_schemas.follow(record, keeps_state=keeps_state)
        self.options.use(record.options, keeps_state=keeps_state)
        self.record = record
        self.has_outcomes = record.format >= FORMAT_0_18 and declared_machine(self.machine) is not None

    def _use_unrecorded(self, version: int) -> None:
        self._use_versions(version, self.lineage.base_of_unrecorded(version))
        check_unrecorded(version, self.lineage)

    def _use_versions(self, version: int, base_version: int) -> None:
        if base_version > self.lineage.base_version:
            raise MachineTooOld(self.machine.name, self.lineage.base_version, base_version)
        own_version = self.lineage.renumbered(version, base_version)
        if own_version > self.machine.version and not self._only_copies:
            raise MachineTooOld(self.machine.name, self.machine.version, own_version)
        self.version, self.version_offset = base_version, version - base_version

    def snapshot(self) -> Iterator[bytes]:
        """Yield slices of the state as it is at the first `next`. See `StateMachine.snapshot`."""
        with closing(self._parts()) as parts:
            [head] = next(parts)
            # Hashing the state at once would defeat an incremental snapshot.
            if self.format >= FORMAT_0_17 and not has_incremental_snapshots(self.machine):
                head = _HeadWithFingerprint(*msgspec.structs.astuple(head), fingerprint_of(self.machine))  # type: ignore[call-arg]
            yield _encode(head)
            yield from map(_encode, parts)

    def digests(self) -> Iterator[int]:
        """Yield numbers that are added up, of the state as it is at the first `next`. See `StateMachine.digests`.

        The kept replies do not count. Each member builds them with its own code, and a harmless edit, such as a new
        field, changes them. They outlast the edited code, so this also holds for a member without user code.
        """
        with closing(self._parts(has_replies=self.format < FORMAT_0_17)) as parts:
            for items in parts:
                yield sum(part_hash(_encode(item)) for item in items)

    def _parts(self, *, has_replies: bool = True) -> Generator[Sequence[Any]]:
        """The state as it is at the first `next`: the head, then slices of the users, the sessions and the outbox."""
        walk = self.sessions.walk()
        try:
            # Making all pairs of a full outbox at once would stall the member.
            outbox = zip(list(self.outbox.waiting), list(self.outbox.waiting.values()), strict=True)
            users = list(self.users.texts.items())
            yield [self._head()]
            for at in range(0, len(users), USERS_SLICE):
                yield users[at : at + USERS_SLICE]
            yield from walk.slices() if has_replies else map(without_replies, walk.slices())
            while effects := list(islice(outbox, OUTBOX_SLICE)):
                yield effects
        finally:
            walk.close()

    def _head(self) -> _Head:
        sessions, users = self.sessions, self.users
        return _Head(
            self.logged_version if self.record is None else UNREACHABLE_VERSION,
            sessions.limits,
            sessions.opened,
            len(sessions.table),
            dict(self.settings),
            len(users.texts),
            users.index,
            sessions.key,
            *(self.hook.snapshot() or (_NIL, _EMPTY)),
            record=self.record,
        )

    def restore(self, slices: Iterator[bytes]) -> Fingerprint | None:
        """Return what the machine's state must match, if the snapshot tells. Raises MachineTooOld if this member's
        state machine is older than the snapshot, and WrongMachine."""
        head = _decode_head(next(slices))
        if head.machine_record is None:
            self.record, self.has_outcomes = None, False
            self.loaded_extensions.activate({})  # a rewind may go back to before their activation
            self.loaded_schemas.follow(None)
            self._use_unrecorded(head.version)
        else:
            self._use_record(head.machine_record, keeps_state=False)
        self.hook.restore(head.stored_fields)
        self.settings = head.settings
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
        self.loaded_schemas.check_effects(self.outbox.waiting.values())
        return head.fingerprint

    def digest(self) -> bytes:
        """A hash that is equal on all members at the same entry."""
        digest = hashlib.sha256(_encode(self._head()))
        for item in (*self.users.texts.items(), *self.sessions.table.items(), *self.outbox.waiting.items()):
            digest.update(_encode(item))
        return digest.digest()
