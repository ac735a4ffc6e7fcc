"""What a procedure needs of the member that runs it, and what it yields to this host."""

from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple, Protocol

from raftkv.commands.command import Command, Kind
from raftkv.commands.replies import Encoded
from raftkv.redis.extensions.procedure_memory import ProcedureMemory
from raftkv.redis.extensions.views.interface import Steps

OWNER_TAGS: Final = 1024
"""A local ID equals its member's ID modulo this. A whole member ID would leave too few random bits."""

PAUSE: Final = sentinel("PAUSE")
"""Resume after a few milliseconds."""


class Submit(NamedTuple):
    """Resume with the reply to this command as a RESP3 value, or with its error as `Refused`.

    member: the one that executes a QUERYVIEW. The reply is None if it is unreachable. 0: the router decides.
    """

    kind: Kind
    argv: list[bytes]
    member: int = 0


class ProcedureHost(Protocol):
    """What one call of a procedure needs of its member and its client.

    commands: those of the machine. reply_bytes: set when the procedure ends.
    """

    member_id: int
    in_transaction: bool
    user: bytes
    database: int
    wants_resp3: bool
    search_default_dialect: int
    memory: ProcedureMemory
    commands: Mapping[bytes, Command]
    command_bytes_max: int
    result_bytes_max: int
    query_timeout_ms: int
    reply_bytes: int

    def now_ms(self) -> int: ...

    def machine_version(self) -> int: ...

    def check_prefixes(self, prefixes: Sequence[bytes]) -> None: ...

    def check_deletion(self, prefixes: Sequence[bytes]) -> None: ...

    def load_modules(self, modules: Sequence[str]) -> bool: ...

    def other_members(self, group: int) -> list[int]:
        """Return whom to ask while a view of this group is being built."""

    def forward_to_owner(self, local_id: int) -> Steps[Encoded | None]: ...
