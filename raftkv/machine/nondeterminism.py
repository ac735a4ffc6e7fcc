"""Warns of the calls that strict mode forbids (`strict.py`), once for each line of user code. The write goes on.
It also turns on the full check of what storing drops (`declared/losses.py`).

Watching makes a write about ten times slower. So under load, only the first commands of each second are watched.
"""

from __future__ import annotations

import sys
import traceback
from collections.abc import Callable
from types import FrameType
from typing import Any, Final

from raftkv.commands.replies import Reply
from raftkv.machine.declared.losses import EveryValue
from raftkv.machine.declared.machine import declared_machine, executor_of
from raftkv.machine.interface import Context, StateMachine
from raftkv.machine.strict import forbidden_call

COMMANDS_PER_S_MAX: Final = 200


class NondeterminismWarnings:
    def __init__(self, log: Any) -> None:
        self._log = log
        self._places: set[str] = set()
        self._second = self._commands = 0

    def watch(self, machine: StateMachine) -> None:
        unwatched, watched = machine.handle_write, self._watched(machine.handle_write)

        def handle_write(context: Context, commands: list[list[bytes]]) -> list[Reply]:
            handler = watched if self._may_watch(context.time_ms // 1000, len(commands)) else unwatched
            return handler(context, commands)

        put = object.__setattr__  # a declared machine accepts only declared state otherwise
        put(machine, "handle_write", handle_write)
        put(machine, "handle_system_write", self._watched(machine.handle_system_write))
        declared, every_value = declared_machine(machine), EveryValue()
        if declared is None:
            put(machine, "handle_write", every_value.checked()(machine.handle_write))
        else:  # migrations do not pass through `handle_write`
            executor = executor_of(declared)
            put(declared, "init", every_value.checked()(declared.init))
            put(executor, "execute", every_value.checked()(executor.execute))

    def _may_watch(self, second: int, commands: int) -> bool:
        earlier = self._commands if second == self._second else 0
        self._second, self._commands = second, earlier + commands
        return earlier < COMMANDS_PER_S_MAX

    def _watched(self, method: Callable[..., Any]) -> Callable[..., Any]:
        def watched(*arguments: Any) -> Any:
            before = sys.getprofile()
            sys.setprofile(self._on_call)
            try:
                return method(*arguments)
            finally:
                sys.setprofile(before)

        return watched

    def _on_call(self, frame: FrameType, event: str, called: Any) -> None:
        forbidden = forbidden_call(frame, event, called)
        if forbidden is None or (place := _place_in_user_code(frame)) is None or place in self._places:
            return
        self._places.add(place)
        call, instead = forbidden
        reason = f"{place} uses {call} in a write, so the members may diverge"
        self._log.warning("nondeterministic_call", reason=reason, to_do=f"Use {instead}")


def _place_in_user_code(innermost: FrameType) -> str | None:
    """Return file:line, preferably outside of installed libraries. None: the call is raftkv's own, or harmless."""
    place = None
    for frame, line in traceback.walk_stack(innermost):
        package = frame.f_globals.get("__name__", "").partition(".")[0]
        if package in ("raftkv", "logging", "importlib"):
            return place if package == "raftkv" else None
        if package not in sys.stdlib_module_names:
            place = f"{frame.f_code.co_filename}:{line}"
            if "site-packages" not in place:
                break
    return place
