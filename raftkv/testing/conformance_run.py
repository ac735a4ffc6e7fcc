"""Applies a log to a state machine, in this process or in a new one, and records the result of each entry.

The new process has another hash seed, environment, working directory and time zone, and its clocks are three years
ahead. So a machine that depends on any of these gives another result there. The machine's factory is sent by pickle,
which sends only its name. So it must be defined at the top level of a module that can be imported.
"""

import logging
import os
import pickle
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any, Final

import msgspec

from raftkv.commands.replies import Error, Reply
from raftkv.errors import InvalidRequest, NonDeterministic
from raftkv.machine.declared.machine import Machine, declared_machine, executor_of
from raftkv.machine.declared.migrations import run_migrations
from raftkv.machine.declared.snapshots import complete_state
from raftkv.machine.interface import Context, ReadContext, StateMachine, as_state_machine
from raftkv.machine.low_level import is_low_level
from raftkv.machine.meter import Meter
from raftkv.machine.outcomes.changes import ChangeCodec
from raftkv.machine.pipelined_reads import execute_by_kind, is_read
from raftkv.machine.return_values import WrongReturnValue, check_nothing_returned, checked_replies
from raftkv.machine.strict import forbidden_call
from raftkv.machine.undo import UndoNeeded
from raftkv.testing.conformance_log import LoggedCommands
from raftkv.testing.failure import RuleBroken
from raftkv.testing.local_outcomes import LocalOutcomes
from raftkv.wire.resp_encode import encode

MachineFactory = Callable[[], StateMachine]
_log = logging.getLogger("raftkv.machine")
_TIMEOUT_S: Final = 300
_CLOCKS_AHEAD_S: Final = 100_000_000

RIGHT_FORM: Final = "callbacks have the right form"

_DATES_AHEAD_MS: Final = (0, 3_600_000, -3_600_000)
"""The date of an entry may go back and forth, because members' clocks differ."""


class ContractBroken(RuleBroken):
    """The machine broke a rule. `index`: the entry at which this was found; 0: at no single entry."""

    def __init__(self, rule: str, index: int, what: str) -> None:
        super().__init__(rule, f"at entry {index}: {what}" if index else what)
        self.index = index


class EntryOutcome(msgspec.Struct, array_like=True):
    """The result of one entry. `replies`: repr of each reply in RESP3. `effects`: the requested effects, in order.
    `state`: the `state_hash()` after the entry. `errors`: the positions of the error replies."""

    replies: list[str]
    effects: list[str]
    state: bytes
    errors: list[int]


def new_machine(factory: MachineFactory) -> StateMachine:
    """Make a machine and initialize it."""
    machine = as_state_machine(factory())
    call_without_result(machine, "init", 0)
    return machine


def call_without_result(machine: StateMachine, callback: str, index: int, *arguments: object) -> None:
    """Call `init`, `restore` or `handle_system_write`. Raises ContractBroken if it returns something."""
    returned = getattr(machine, callback)(*arguments)
    with right_form(index):
        check_nothing_returned(machine, callback, returned)


@contextmanager
def right_form(index: int, rule: str = RIGHT_FORM) -> Iterator[None]:
    """Around a check of `return_values.py`: a wrong return value breaks `rule`."""
    try:
        yield
    except WrongReturnValue as error:
        raise ContractBroken(rule, index, str(error)) from error


def context_of(entry: LoggedCommands, index: int, *, wants_replies: bool = True) -> Context:
    """Make the context with which the machine gets an entry."""
    return Context(
        index=index,
        term=1,
        time_ms=entry.time_ms,
        seed=entry.seed,
        members=tuple(entry.members or (1, 2, 3)),
        databases=entry.databases,
        version=entry.version,
        wants_replies=wants_replies,
        date_ms=entry.time_ms + _DATES_AHEAD_MS[entry.seed % len(_DATES_AHEAD_MS)],
    )


@contextmanager
def must_not_raise(rule: str, index: int, what: object) -> Iterator[None]:
    """Around a call of the machine: an exception breaks `rule`. `what` names the call."""
    try:
        yield
    except UndoNeeded as needed:
        raise InvalidRequest(f"use smaller samples, because {what} is undone: {needed.undone.error}") from None
    except ContractBroken:
        raise
    except NonDeterministic as error:
        raise ContractBroken("nothing from outside", index, str(error)) from error
    except (Exception, SystemExit) as error:
        raise ContractBroken(rule, index, f"{error!r} was raised by {what}") from error


def begin_entry(machine: StateMachine, entry: LoggedCommands, index: int, *, wants_replies: bool = True) -> Context:
    """Return the context of an entry, after the migrations that it causes."""
    context = context_of(entry, index, wants_replies=wants_replies)
    if 0 < entry.version_before < entry.version:
        with must_not_raise("migrations succeed", index, f"the upgrade to version {entry.version}"):
            run_migrations(machine, context, entry.version_before, entry.version)
        if (declared := declared_machine(machine)) is not None:
            complete_state(declared, executor_of(declared))
    return context


def call_write(machine: StateMachine, context: Context, commands: list[list[bytes]]) -> list[Reply]:
    """Call `handle_write` and check what must hold for every call. Raises ContractBroken."""
    with must_not_raise("every argv is answered", context.index, f"one of {commands}"):
        copies = [list(argv) for argv in commands]
        if any(is_read(machine, argv) for argv in commands) and is_low_level(machine):
            replies = _call_by_kind(machine, context, copies)
        else:
            replies = machine.handle_write(context, copies)
    return check_replies("handle_write", replies, commands, context.index) if context.wants_replies else []


def _call_by_kind(machine: StateMachine, context: Context, commands: list[list[bytes]]) -> list[Reply]:
    """Pass the reads to `handle_read`, as a member does, but raise what it would log."""

    def on_raised(_work: str, error: Exception) -> None:
        try:
            raise error
        finally:
            del error  # its traceback has this frame, and the cycle would keep the machine's objects alive

    meter = Meter()
    meter.on_raised = on_raised
    with right_form(context.index, "one reply for each command"):
        return execute_by_kind(machine, meter, context, commands)


def check_replies(callback: str, returned: object, commands: list[list[bytes]], index: int) -> list[Reply]:
    """Check that there is one reply for each command, and that RESP2 and RESP3 can encode it. Return the replies."""
    with right_form(index, "one reply for each command"):
        replies = checked_replies(callback, returned, len(commands))
    for reply, argv in zip(replies, commands, strict=True):
        try:
            encode(reply, resp3=False)
            encode(reply, resp3=True)
        except Exception as error:
            raise ContractBroken("replies are encodable", index, f"{argv} is answered {reply!r}: {error!r}") from error
    return replies


def apply_entry(
    machine: StateMachine, entry: LoggedCommands, index: int, *, wants_replies: bool = True
) -> EntryOutcome:
    """Apply one entry and return its result."""
    if (declared := declared_machine(machine)) is not None:
        store_outcome(declared, entry, index)
        return result_of_reads(machine, entry, index)
    context = begin_entry(machine, entry, index, wants_replies=wants_replies)
    replies: list[Reply] = []
    if entry.members is not None:
        call_system_write(machine, entry, context)
    else:
        replies = call_write(machine, context, entry.commands)
    _log_exceptions(machine, context)
    return outcome_of(machine, replies, context)


def _log_exceptions(machine: StateMachine, context: Context) -> None:
    for name, error in context.exceptions:
        _log.error("%s: %r raised", type(machine).__name__, name, exc_info=error)


def execute_entry(machine: Machine, outcomes: LocalOutcomes, entry: LoggedCommands, index: int) -> LoggedCommands:
    """Execute an entry as a leader does, and return it with its changes."""
    context = begin_entry(machine, entry, index)
    with must_not_raise("every argv is answered", index, f"one of {entry.commands}"):
        outcome = outcomes.apply(context, entry.commands, tells_members=entry.members is not None)
    if outcomes.refusal is not None:
        raise ContractBroken("data stays in fields", index, outcomes.refusal.text.removeprefix("ERR "))
    _log_exceptions(machine, context)
    groups = filter(None, (outcome.opening, *outcome.groups))
    return msgspec.structs.replace(entry, changes=[bytes(each) for group in groups for each in group.encoded])


def store_outcome(machine: Machine, entry: LoggedCommands, index: int) -> None:
    """Apply a result of `execute_entry` as a follower does."""
    assert entry.changes is not None
    begin_entry(machine, entry, index)
    codec = ChangeCodec(machine)
    codec.begin(entry.time_ms, is_first=not machine.time_ms)
    with must_not_raise("the same log gives the same", index, f"storing the changes of {entry.commands}"):
        for each in entry.changes:
            codec.store(codec.decoded(msgspec.Raw(each)))


def result_of_reads(machine: StateMachine, entry: LoggedCommands, index: int) -> EntryOutcome:
    """Run the reads of a `Machine`'s entry after its writes, which only one instance answers."""
    context = ReadContext(entry.time_ms, index=index)
    replies = [_comparable_read(machine, context, argv) if is_read(machine, argv) else "" for argv in entry.commands]
    return EntryOutcome(replies, [], machine.state_hash(), [])


def _comparable_read(machine: StateMachine, context: ReadContext, argv: list[bytes]) -> str:
    """Execute a read, and return its reply as text.

    Empty: the read uses a clock, randomness or the like, so it may give any reply.
    """
    calls: list[object] = []
    profiler = sys.getprofile()
    sys.setprofile(lambda *event: calls.append(forbidden_call(*event)))
    try:
        [reply] = machine.handle_read(context, [list(argv)])
    finally:
        sys.setprofile(profiler)
    return "" if any(calls) else repr(encode(reply, resp3=True))


def call_system_write(machine: StateMachine, entry: LoggedCommands, context: Context) -> None:
    with must_not_raise("system writes are taken", context.index, f"the new members {entry.members}"):
        call_without_result(machine, "handle_system_write", context.index, "config", entry.members, context)


def outcome_of(machine: StateMachine, replies: list[Reply], context: Context) -> EntryOutcome:
    effects = [f"{position}: {effect}" for position, effect in context.effects]
    errors = [position for position, reply in enumerate(replies) if isinstance(reply, Error)]
    return EntryOutcome([repr(encode(reply, resp3=True)) for reply in replies], effects, machine.state_hash(), errors)


def apply_log(
    machine: StateMachine, log: list[LoggedCommands], first: int = 1, *, wants_replies: bool = True
) -> list[EntryOutcome]:
    """Apply a whole log. Its first entry gets the index `first`."""
    return [apply_entry(machine, entry, index, wants_replies=wants_replies) for index, entry in enumerate(log, first)]


def apply_log_in_new_process(factory: MachineFactory, log: list[LoggedCommands], hash_seed: int) -> list[EntryOutcome]:
    """Apply the log to a new machine in a new process. Raises ContractBroken when the process fails."""
    try:
        pickled = pickle.dumps(factory)
    except Exception as error:
        raise TypeError(
            f"{factory!r} must be defined at the top of a module, so that another process can import it"
        ) from error
    environment = {
        "PATH": os.defpath,
        "PYTHONPATH": os.pathsep.join(os.path.abspath(path) for path in sys.path),
        "PYTHONHASHSEED": str(hash_seed),
        "HOME": f"/nowhere/{hash_seed}",
        "USER": f"user{hash_seed}",
        "TZ": f"XST{hash_seed % 12}",
    }
    done = subprocess.run(
        [sys.executable, "-P", "-m", __name__],
        input=msgspec.msgpack.encode((pickled, log)),
        capture_output=True,
        check=False,
        env=environment,
        cwd=os.sep,
        timeout=_TIMEOUT_S,
    )
    if done.returncode != 0:
        raise ContractBroken(
            "a fresh process does the same", 0, f"the process failed: {done.stderr.decode(errors='replace')}"
        )
    return msgspec.msgpack.decode(done.stdout, type=list[EntryOutcome])


def _shift_clocks() -> None:
    import time

    def ahead(clock: Callable[[], Any], by: int) -> Callable[[], Any]:
        return lambda: clock() + by

    for name in ("time", "monotonic", "perf_counter"):
        setattr(time, name, ahead(getattr(time, name), _CLOCKS_AHEAD_S))
        setattr(time, f"{name}_ns", ahead(getattr(time, f"{name}_ns"), _CLOCKS_AHEAD_S * 10**9))


def _main() -> None:
    pickled, content = msgspec.msgpack.decode(sys.stdin.buffer.read(), type=tuple[bytes, list[LoggedCommands]])
    out, sys.stdout = sys.stdout.buffer, sys.stderr  # the machine may print; that must not get between the results
    _shift_clocks()
    out.write(msgspec.msgpack.encode(apply_log(new_machine(pickle.loads(pickled)), content)))


if __name__ == "__main__":
    _main()
