"""The log of a machine that runs without a member. It is kept only so that commands can be undone."""

from collections.abc import Callable

from raftkv.commands.replies import Reply
from raftkv.errors import Unsupported
from raftkv.machine.interface import Context, StateMachine
from raftkv.machine.undo import Undoing, UndoNeeded

NewContext = Callable[[], Context]
"""Makes the context of one entry, the same at each call."""


class MemoryLog:
    """Begins with the machine's present state. `replica/rewind.py` does the same for a member."""

    def __init__(self, machine: StateMachine) -> None:
        self._machine = machine
        self._can_undo = isinstance(machine.inspection_part, Undoing)
        self._begin()

    def _begin(self) -> None:
        try:
            self._snapshot = list(self._machine.snapshot()) if self._can_undo else []
        except Unsupported:
            self._can_undo = False
        self._entries: list[tuple[NewContext, list[list[bytes]]]] = []

    def apply(self, new_context: NewContext, commands: list[list[bytes]]) -> tuple[list[Reply], Context]:
        context = new_context()
        context.can_undo = self._can_undo
        if self._can_undo:
            self._entries.append((new_context, commands))
        try:
            return self._machine.handle_write(context, commands), context
        except UndoNeeded as needed:
            context = new_context()
            context.undone = needed.undone
        self._machine.restore(iter(self._snapshot))
        for earlier_context, earlier_commands in self._entries[:-1]:
            self._machine.handle_write(earlier_context(), earlier_commands)
        replies = self._machine.handle_write(context, commands)
        self._begin()
        return replies, context
