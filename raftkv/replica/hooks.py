"""The hooks by which `sharding/` joins a running group (`ReplicaContext.attach`). A single group has none.

A further hook adds to the replicated state: `system/state_hook.py`.
"""

from typing import Protocol

from raftkv.commands.replies import Error, Reply
from raftkv.machine.batch import Batch
from raftkv.machine.interface import Context
from raftkv.replica.request import Request


class OwnerCheck(Protocol):
    """Tells whether a command's keys belong to this group, by this member's state."""

    def check_writes(self, requests: list[Request]) -> list[Request]:
        """Remove from `requests` those that are not for this group, or have to wait for a lock, and return the rest.
        The hook then retries or answers the removed ones. It also takes over the batches of cross-shard commands."""

    def check_reads(self, requests: list[Request]) -> None:
        """From reads that are about to be answered, remove those that are not for this group, or meet a write lock."""

    def is_here(self, argv: list[bytes], database: int) -> bool:
        """Whether this group has the keys of a command, and may execute it."""

    def has_part_of(self, database: int) -> bool:
        """Whether this group has a database, or some of its slots."""

    def is_foreign_script(self, argv: list[bytes], database: int) -> bool:
        """Whether a command is a script that runs in a single group, which is not this one."""

    def refusal_of(self, argv: list[bytes], database: int) -> Error | None:
        """Why no group may execute a command, as far as this member knows. None: one may."""


class OtherGroups(Protocol):
    """The calls by which a replica hands requests to `sharding/`, and reports its progress there."""

    def requeue(self, request: Request) -> None:
        """Find the group for a request of this member again (`retries.py`)."""

    def wait_again(self, ticket: int, database: int, command: list[bytes]) -> None:
        """The same for a blocked client that was not served."""

    def take_older_than(self, since_ms: int) -> list[Request]:
        """Take the queued requests that arrived before `since_ms`."""

    def on_entry(self, batch: Batch, context: Context, replies: list[Reply]) -> None:
        """An entry with commands was applied."""

    def prepared_commands(self, commands: list[list[bytes]]) -> list[list[bytes]]:
        """Return the commands of the cross-shard transactions that these commands prepare."""

    def before_leader_sync(self, member: int) -> int:
        """Send a member of another group what it needs first. Return `LeaderSync.kept_after`."""

    def before_snapshot(self) -> None:
        """This member begins a snapshot of its present state."""
