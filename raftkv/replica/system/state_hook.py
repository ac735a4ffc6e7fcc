"""The hook by which `sharding/` adds to the replicated state. Its entries are the internal command RAFT.GROUPS."""

from contextlib import AbstractContextManager, nullcontext

import msgspec

from raftkv.commands.replies import Reply, unknown_command
from raftkv.errors import BrokenInvariant
from raftkv.machine.interface import Context

StoredFields = tuple[msgspec.Raw, msgspec.Raw]
"""The two fields that the head of a snapshot has for the hook, in MessagePack."""


class StateHook:
    """This base class has no state, and knows no command."""

    watches_entries = False
    """Whether to call `before_entry` and `after_entry`, around each entry with commands."""

    def apply(self, context: Context, position: int, argv: list[bytes]) -> Reply:
        return unknown_command(argv)

    def before_entry(self) -> None:
        pass

    def after_entry(self, index: int) -> None:
        pass

    def copies_users(self) -> bool:
        """Whether another group decides on the users."""
        return False

    def snapshot(self) -> StoredFields | None:
        """Return the hook's fields for a snapshot, or None if there is nothing to store."""
        return None

    def restore(self, fields: StoredFields | None) -> None:
        if fields is not None:
            raise BrokenInvariant("the snapshot is one of a sharded cluster, and was opened without sharding")

    def on_machine_restored(self) -> None:
        """The state machine is restored, too."""

    def rewinding(self) -> AbstractContextManager[None]:
        """The block applies entries again (`replica/rewind.py`). Forget what they note beside the state."""
        return nullcontext()

    # ---- what the leader must know of a command before it enters the log

    def spare_bytes_for(self, argv: list[bytes]) -> int:
        """How much memory must be spare, because this command may cause no eviction. 0: it has no such condition."""
        return 0

    def adds_data(self, argv: list[bytes]) -> bool:
        """Whether to refuse it while memory or disks are full."""
        return False

    def machine_command_in(self, argv: list[bytes]) -> list[bytes] | None:
        return None

    def opens_session(self, argv: list[bytes]) -> bool:
        return False

    def may_serve_waiters(self, argv: list[bytes]) -> bool:
        """Whether it may write or unlock keys that blocked clients wait for."""
        return False
