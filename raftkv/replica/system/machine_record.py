"""The machine record: everything besides the entries that decides what the state machine does with them.

The leader logs it as ``RAFT.VERSION n record`` (`replica/parts/machine_config.py`), and snapshots have the last one.
See docs/decisions/state-machines.md#the-machine-record.
"""

from typing import Final

import msgspec

from raftkv.errors import WrongMachine
from raftkv.machine.extensions import ActiveVersions
from raftkv.machine.lineage import UNRECORDED_VERSIONS, Lineage
from raftkv.machine.schemas.schema import CodeSchema, Schemas

SET_VERSION: Final = b"RAFT.VERSION"
UNREACHABLE_VERSION: Final = 2**31 - 1

_BASE_VERSION_BY_FIELDS: Final = dict(zip((5, 7, 8, 9), UNRECORDED_VERSIONS, strict=True))
"""Each release up to 0.4.0 wrote a `Batch` with more fields than the one before."""


class MachineRecord(msgspec.Struct, frozen=True, omit_defaults=True):
    """Stored with the names of its fields, so that fields can be added.

    version, base_version, subclass, fixed_options: see `machine/lineage.py`.
    options: see `machine/options.py`.
    extensions: see `machine/extensions.py`.
    format: see `formats.py`.
    schemas: see `schemas.py`.
    """

    version: int
    base_version: int
    subclass: str = ""
    fixed_options: dict[str, int] = {}
    options: dict[str, bytes] = {}
    extensions: ActiveVersions = {}
    format: int = 0
    schemas: Schemas | None = None

    @property
    def all_schemas(self) -> tuple[CodeSchema, ...]:
        return () if self.schemas is None else self.schemas.items

    def command(self) -> list[bytes]:
        """The second and the last argument make releases up to 0.5.0 stop, instead of ignoring the record."""
        return [SET_VERSION, b"%d" % UNREACHABLE_VERSION, msgspec.msgpack.encode(self), b"FORMAT"]

    def check(self, lineage: Lineage) -> None:
        """Check that this machine may execute the entries. Raises WrongMachine."""
        if self.subclass and lineage.is_base:
            raise _needs_subclass(f"the state machine {self.subclass}", self.subclass)
        for name, own in lineage.fixed_options.items():
            recorded = self.fixed_options.get(name, own)
            if recorded != own:
                setting = f"redis.{name}" if lineage.is_base else f"the machine's option {name}"
                raise WrongMachine(f"{recorded} {name}, not {own}", f"set {setting} to {recorded}")


def check_unrecorded(version: int, lineage: Lineage) -> None:
    """Refuse the base machine if only a subclass can have logged this version without a record. Raises WrongMachine."""
    if lineage.is_base and version > UNRECORDED_VERSIONS[-1]:
        raise _needs_subclass(f"a subclass of the state machine, of version {version}", "MODULE:CLASS")


def _needs_subclass(writer: str, name: str) -> WrongMachine:
    return WrongMachine(writer, f"add --machine {name}")


def base_version_of_writer(encoded_batch: bytes) -> int:
    """Return the base version of the release that wrote an entry without `Batch.base_version`."""
    fields = encoded_batch[0] & 0x0F  # the header of a short MessagePack array
    return _BASE_VERSION_BY_FIELDS.get(fields, UNRECORDED_VERSIONS[-1])


def record_in(argv: list[bytes]) -> MachineRecord | None:
    """Return the record in a command. Raises msgspec.DecodeError."""
    if len(argv) < 3 or argv[0] != SET_VERSION:
        return None
    return msgspec.msgpack.decode(argv[2], type=MachineRecord)
