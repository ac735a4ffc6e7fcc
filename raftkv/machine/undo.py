"""How a machine has a command undone that one of raftkv's limits has stopped after a write.

The machine raises `UndoNeeded`. Whoever applies the log then restores the state from before the entry, and executes the
entry again with `Context.undone` (`group/undo.py`). This time, the machine refuses that command before it begins, and
defers the commands after it. So an entry needs one undo at most.
"""

from __future__ import annotations

import msgspec


class Undone(msgspec.Struct, array_like=True, frozen=True, gc=False):
    """The command of an entry that is refused. It follows from the log alone, so all members find the same.

    attempt: its number among the entry's commands that can be undone, as the machine counts them.
    error: the text of its reply.
    subject: its name for the operator, such as "script" and a SHA-1.
    """

    attempt: int
    error: str
    subject: str


class UndoNeeded(BaseException):
    """The state has writes of a command that must have none. It is no `Exception`, so that no handler contains it."""

    def __init__(self, undone: Undone) -> None:
        super().__init__(undone.error)
        self.undone = undone
