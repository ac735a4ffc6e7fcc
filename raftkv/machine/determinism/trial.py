"""Only for data format 12: executes writes of a `Machine` on trial, outside of the log, and rolls them back.

A trial executes its command twice. It finds a call of a clock or of a source of random numbers, a change of data
outside of fields, and results that differ between the two executions. A call or a change that does not recur is a first
use, as when a library initializes itself, and does not count.
"""

import logging
import sys
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from contextvars import ContextVar
from math import inf
from typing import Any, Final

from msgspec.structs import replace

from raftkv.commands.replies import Error
from raftkv.errors import Fatal
from raftkv.machine.declared.declaration import MethodHandler
from raftkv.machine.declared.executor import has_interrupted_map
from raftkv.machine.declared.machine import Machine, executor_of
from raftkv.machine.declared.returned_values import reply_of
from raftkv.machine.declared.state import Undo
from raftkv.machine.determinism.load_check import methods_beside_commands, mistakes_of, stored_classes
from raftkv.machine.determinism.mistakes import IN_MACHINE, IN_SETUP, Cause, Mistake
from raftkv.machine.determinism.own_code import OwnCode
from raftkv.machine.determinism.trap import Trap
from raftkv.machine.determinism.watched_writes import WatchedWrite
from raftkv.machine.interface import Context

EVENTS_MAX: Final = 5000
"""The trap makes calls about ten times slower, so it watches a write without findings for a few milliseconds."""

NewContext = Callable[[], Context]
"""Returns a new context, with the same time and seed at each call."""

_ROLL_BACK: Final = Error("ERR this was a trial")
is_in_trial: Final = ContextVar("is_in_trial", default=False)


FINALIZE: Final = "Or finalize the upgrade of raftkv first, which lifts this rule"


class WriteMethod(WatchedWrite):
    def __init__(self, machine: Machine, handler: MethodHandler) -> None:
        super().__init__(machine, handler.signature.name, handler.call)
        self.handler = handler

    def refusal(self, mistake: Mistake) -> Error:
        refusal = super().refusal(mistake)
        return refusal if mistake.cause is Cause.DATA else Error(f"{refusal.text}. {FINALIZE}")


def refusals_before_outcomes(machine: Machine) -> list[str]:
    """Like `refusals_at_load`, for the code that cannot be tried. A blocking command may run long after its trial."""
    classes = stored_classes(machine)
    found = [(each, IN_MACHINE) for each in mistakes_of(machine, classes, *methods_beside_commands(machine))]
    found += [(each, IN_SETUP) for each in mistakes_of(machine, classes, type(machine).setup)]
    return list(dict.fromkeys(each.text(edits) for each, edits in found if each.cause is not Cause.DATA))


class Trials:
    """The trials of one machine."""

    def __init__(self, machine: Machine) -> None:
        self._machine, self._executor = machine, executor_of(machine)
        self._own = OwnCode.of_class(type(machine))
        self.writes: dict[bytes, WriteMethod] = {}
        """By the name of the command, in lowercase."""

        for name, handler in self._executor.declaration.handlers.items():
            if handler.writes and name == name.lower():
                self.writes[name] = WriteMethod(machine, handler)
        self._undo: list[Undo] = []

    def write_of(self, argv: list[bytes]) -> WriteMethod | None:
        write = self.writes.get(argv[0].lower()) if argv else None
        return write if write is not None and write.handler.signature.fits(len(argv)) else None

    def mistake_in(
        self,
        write: WriteMethod,
        argv: list[bytes],
        new_context: NewContext,
        is_slow: Callable[[], bool] = lambda: False,
    ) -> Mistake | None:
        """Try a command. If `is_slow` returns True after an execution without findings, there is no second one."""
        events_max = inf if write.suspected else EVENTS_MAX
        copies, modules = write.data.copy(), len(sys.modules)
        trap = Trap(self._own, write.suspected, events_max)
        first = self._execute(write, argv, new_context(), trap)
        changed = [(copy, content) for copy in copies if (content := copy.put_back()) is not None]
        watches_again = trap.found is not None or len(sys.modules) != modules  # an import exhausts the trap
        if not (changed or watches_again) and is_slow():
            return None

        trap = Trap(self._own, write.suspected, events_max)
        second = self._execute(write, argv, new_context(), trap if watches_again else nullcontext())
        mistake = trap.found
        for copy, content in changed:
            if copy.put_back() is None:
                copy.write(content)  # whatever has made the change will not make it again
            else:
                mistake = mistake or write.changing(copy.name)
        if mistake is None and not changed and first != second:
            # The trap misses a counter, and a call from C code such as that of a Struct's default factory.
            mistake = next(iter(write.suspected), write.at_definition(Cause.UNKNOWN, write.handler.call.__qualname__))
        if mistake is not None and mistake not in write.suspected:
            write.suspected.append(mistake)
        return mistake

    def assume(self, write: WriteMethod, argv: list[bytes], context: Context) -> None:
        """Execute a command that precedes those to be tried. Its changes stay until `roll_back`, so nothing else may
        use the state meanwhile."""
        self._execute(write, argv, context, nullcontext(), keeps=True)

    @property
    def kept(self) -> int:
        """How many changes `assume` has left in the state."""
        return len(self._undo)

    def roll_back(self, kept: int = 0) -> None:
        while len(self._undo) > kept:
            undo, *arguments = self._undo.pop()
            undo(*arguments)

    def _execute(
        self,
        write: WriteMethod,
        argv: list[bytes],
        context: Context,
        trap: AbstractContextManager[None],
        *,
        keeps: bool = False,
    ) -> dict[str, int]:
        """Return the digest of the changes."""
        machine, executor, handler = self._machine, self._executor, write.handler

        def call(_machine: Machine, /, *arguments: Any, **options: Any) -> Error:
            try:
                reply = reply_of(handler.call(machine, *arguments, **options), 0, executor.stored_form.reply_types)
                if type(reply) is not Error:
                    executor.store_rows()
                    context.record_change("", executor.stored_form.stored_changes(executor.undo_log.net_changes))
                    if keeps:
                        self._undo += executor.undo_log.take_undo()
            except BaseException:
                executor.undo_log.roll_back()  # `execute` does not, if the exception would stop a member
                raise
            return _ROLL_BACK

        outside_of_undo_log = {"context": machine.context, "time_ms": machine.time_ms}
        vars(machine).update(context=context, time_ms=max(machine.time_ms, context.time_ms))
        try:
            with _without_logging(), trap:
                if handler.condition is None or executor.execute(machine, handler.condition, argv) is True:
                    executor.execute(machine, replace(handler, call=call), argv)
        except Fatal, KeyboardInterrupt:
            raise
        except BaseException as error:
            if has_interrupted_map(error):
                raise
        finally:
            vars(machine).update(outside_of_undo_log)
        return context.digests


@contextmanager
def _without_logging() -> Iterator[None]:
    """Drop the records that user code logs in this thread, because they would report what has not happened."""
    new_record = logging.getLogRecordFactory()

    def new_muted_record(*arguments: Any, **options: Any) -> logging.LogRecord:
        record = new_record(*arguments, **options)
        if is_in_trial.get() and record.name != "raftkv.machine":
            record.levelno = logging.NOTSET - 1  # below the level of every handler
        return record

    token = is_in_trial.set(True)
    logging.setLogRecordFactory(new_muted_record)
    try:
        yield
    finally:
        logging.setLogRecordFactory(new_record)
        is_in_trial.reset(token)
