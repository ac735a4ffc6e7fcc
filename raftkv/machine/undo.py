"""How a machine has a command undone that one of raftkv's limits has stopped after a write.

The machine raises `UndoNeeded`. Whoever applies the log then restores the state from before the entry, and executes the
entry again with `Context.undone` (`replica/rewind.py`). This time, the machine refuses that command before it begins,
and defers the commands after it. So an entry needs one undo at most.

A machine without snapshots, or one that wraps the Redis machine and hides its `Undoing`, cannot be rewound. Its
commands keep their writes (`Context.can_undo`).
"""

from abc import ABC, abstractmethod
from collections.abc import Callable, Hashable
from contextlib import AbstractContextManager
from typing import Final

import msgspec

WRITES_UNDONE: Final = "Its writes were undone."
"""The end of each `Undone.error`."""


class Undone(msgspec.Struct, array_like=True, frozen=True, gc=False):
    """The command of an entry that is refused. It follows from the log alone, so all members find the same.

    attempt: its number among the entry's commands that can be undone, as the machine counts them.
    reason: the start of its error, which names the limit and the remedy.
    subject: its name for the operator, such as "script" and a SHA-1.
    """

    attempt: int
    reason: str
    subject: str

    @property
    def error(self) -> str:
        return f"{self.reason} {WRITES_UNDONE}"


class UndoableCall(msgspec.Struct, frozen=True, gc=False):
    """A command that can be undone, as the cooldowns see it (`replica/undo_limits.py`).

    script: equal for all calls of one script, function or extension's command, and for all transactions with the same
        command names.
    keys: those that it names.
    is_new: whether it runs a script that has never finished, as far as this member knows.
    """

    script: Hashable
    keys: tuple[bytes, ...]
    is_new: bool


class UndoNeeded(BaseException):
    """The state has writes of a command that must have none. It is no `Exception`, so that no handler contains it."""

    def __init__(self, undone: Undone) -> None:
        super().__init__(undone.error)
        self.undone = undone


class Undoing(ABC):
    """The `inspection_part` of a machine that can raise `UndoNeeded`."""

    @abstractmethod
    def may_undo(self, names: set[bytes]) -> bool:
        """Whether a command with one of these names, in lower case, may be or contain one that is undone."""

    @abstractmethod
    def rewinding(self, restore: Callable[[], None]) -> AbstractContextManager[None]:
        """Call `restore`. The block then applies the log again, up to the entry that the state had reached. What only
        this member has, such as an index, must notice none of this."""

    @abstractmethod
    def call_of(self, argv: list[bytes]) -> UndoableCall | None:
        """Describe a command for the cooldowns. None: it is never undone."""
