"""Questions about keys and scripts that a member asks its state machine beside commands.

Only the Redis machine knows the answers (`redis/inspection.py`). These are the ones that are safe for any other.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from raftkv.commands.replies import Reply
from raftkv.machine.extensions import LoadedExtensions
from raftkv.machine.subscribers import SubscriberCounting

KeySize = tuple[int, bytes, str, int]
"""(database, key, its type, the estimated bytes of name and value)"""


class NeedsEntry(Exception):
    """A speculative read has to go through the log. `script`: the one that has caused this, if any."""

    def __init__(self, script: bytes = b"") -> None:
        super().__init__()
        self.script = script


class Speculation:
    """Finds writes that change nothing (`replica/speculation.py`)."""

    def is_candidate(self, commands: list[list[bytes]]) -> bool:
        """Whether to try the commands of a write request as reads."""
        return False

    def read(self, context: Any, commands: list[list[bytes]]) -> list[Reply] | None:
        """Execute candidates in a `ReadContext`, without changing the state. None: they need a log entry."""
        return None


class Inspection:
    speculation = Speculation()
    can_have_groups = False
    extensions = LoadedExtensions()
    subscribers: SubscriberCounting | None = None

    def last_deadline_ms(self, commands: list[list[bytes]], databases: Mapping[int, int], now_ms: int) -> int | None:
        """The last deadline up to `now_ms` on which the replies to these reads may depend. 0: there is none. None: the
        machine cannot tell."""
        return None

    def preparing_restore(self, argv: list[bytes], version: int) -> Iterator[list[bytes] | None]:
        """Yield None after each step of the work for a FUNCTION RESTORE, and at last the command for the log."""
        return iter([argv])

    def has_no_writes_flag(self, argv: list[bytes]) -> bool:
        """Whether a command runs a script that may not write."""
        return False

    def list_keys(self, database: int) -> Iterator[bytes]:
        """All keys that a database has now, expired ones too."""
        return iter(())

    def existing_keys(self, database: int, keys: Iterable[bytes]) -> list[bytes]:
        """Those keys from `list_keys` that are neither deleted nor expired."""
        return []

    def key_sizes(self) -> Iterator[list[KeySize]]:
        """Yield the keys of all databases in small pages. Commands may run between two pages, as with SCAN."""
        return iter(())
