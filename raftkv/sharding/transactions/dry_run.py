"""Finds the transactions of a round that would meet a limit, before the group votes for them.

A commit cannot be undone, because other groups execute their parts. So the commands that can meet a limit run twice:
first on a copy of the keyspace, after those writes of the round on which they depend. The commit then repeats this run.
The keys are locked, and a `Pin` fixes the time, the random numbers and the limits. If a transaction is left out after
the vote, so are those that depend on it (`dependents_of`).
"""

from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from contextlib import closing
from itertools import compress

import msgspec

from raftkv.commands.command import Command
from raftkv.commands.replies import Error
from raftkv.machine.envelope import decode_envelope, name_in_effects, queued_in, unwrap
from raftkv.machine.internal_commands import Pin, exec_command
from raftkv.machine.undo import UndoNeeded
from raftkv.redis.admission.check import is_light, needs_admission
from raftkv.redis.admission.keyspace_copy import CommitCopy
from raftkv.redis.engine.database import Keyspace
from raftkv.redis.engine.limits import NOTHING_WRITTEN
from raftkv.redis.engine.locks import KeySet, Locks, union
from raftkv.redis.machine import run_in_copy
from raftkv.redis.pinning import next_pin
from raftkv.redis.sharing import Libraries
from raftkv.redis.transaction_reads import have_shared_limit
from raftkv.sharding.transactions.entries import AGAIN, GroupWork, Refusals, RoundBranch


class DryRun(msgspec.Struct):
    """The result of a dry run. pinned: transaction -> the only command of its branch from now on."""

    refusals: Refusals = {}
    pinned: dict[int, list[bytes]] = {}


def dry_run(
    keyspace: Keyspace, database: int, branches: Sequence[RoundBranch], libraries: Libraries | None, *, units_max: float
) -> DryRun:
    """On a copy of the keyspace, run the commands that can meet a limit, and the earlier ones that affect them.

    `branches`: those that the group would accept. After `units_max` of work, the others wait for another round. The
    work counts for the present entry.
    """
    result = DryRun()
    planned = _plan(keyspace, database, branches)
    if not planned:
        return result
    with closing(CommitCopy(keyspace, libraries)) as keyspace_copy:
        for branch, commands, is_limited in planned:
            # After a refusal, the copy has half a transaction.
            if result.refusals or keyspace_copy.entry_budget.units > units_max:
                if is_limited:
                    result.refusals[branch.id] = AGAIN
                continue
            envelope = decode_envelope(branch.commands[0])
            if (transaction := envelope.transaction()) is None:
                for argv in commands:
                    run_in_copy(keyspace_copy, argv, database)
                continue
            pin = next_pin(keyspace_copy, keyspace.entry_random.getrandbits(63))
            if (error := _run(keyspace_copy, database, commands, pin)) is not None:
                result.refusals[branch.id] = error
            else:
                envelope.argv = exec_command(transaction.commands, transaction.databases, [], pin)
                result.pinned[branch.id] = envelope.encode()
        keyspace.script_time_us = keyspace_copy.script_time_us  # these microseconds are reserved
        keyspace.budget.add(keyspace_copy.entry_budget.units)
    return result


def _run(keyspace_copy: Keyspace, database: int, commands: list[list[bytes]], pin: Pin) -> str | None:
    """Return the error of a transaction that meets a limit."""
    argv = exec_command(commands, dict.fromkeys(range(len(commands)), database), [], pin)
    try:
        reply = run_in_copy(keyspace_copy, argv, database)
    except UndoNeeded as needed:
        return f"{needed.undone.reason} {NOTHING_WRITTEN}"
    return reply.text if isinstance(reply, Error) else None


def _plan(
    keyspace: Keyspace, database: int, branches: Sequence[RoundBranch]
) -> list[tuple[RoundBranch, list[list[bytes]], bool]]:
    """Return the branches that take part, each with the commands to run, and whether one of them can meet a limit."""
    planned = []
    needed = Locks()
    for branch in reversed(branches):
        commands = _commands_of(branch)
        limited = _can_meet_limits(keyspace, branch, commands)
        if not needed and not any(limited):
            continue
        chosen = []
        for argv, is_limited in zip(reversed(commands), reversed(limited), strict=True):
            is_needed = is_limited or (bool(needed) and _has_hidden_effect(unwrap(argv)))
            if is_needed or needed.overlap(_keys_of(keyspace, database, [argv], only_written=True), keyspace.sharded):
                chosen.append(argv)
                needed.add(_keys_of(keyspace, database, [argv]))
        if chosen:
            planned.append((branch, chosen[::-1], any(limited)))
    return planned[::-1]


def _has_hidden_effect(argv: list[bytes]) -> bool:
    """SPOP takes random numbers from the commands after it, and the effects of a command on copies name no keys."""
    return argv[0].lower() == b"spop" or name_in_effects(argv) is not None


def _commands_of(branch: RoundBranch) -> list[list[bytes]]:
    return [command for argv in branch.commands for command in queued_in(argv)]


def has_limit_without_cost(specs: Mapping[bytes, Command], commands: list[list[bytes]]) -> bool:
    """Whether a transaction can meet a limit although its commands have no cost. A sharded database refuses MOVE."""
    return have_shared_limit(specs, commands) or any(argv[0].lower() == b"move" for argv in commands)


def _can_meet_limits(keyspace: Keyspace, branch: RoundBranch, commands: list[list[bytes]]) -> list[bool]:
    """Tell this for each command. One of a pipeline fails alone and before it writes, so it does not count."""
    known = keyspace.registry.commands
    if not decode_envelope(branch.commands[0]).is_transaction:
        return [False] * len(commands)
    if has_limit_without_cost(known, commands):
        return [True] * len(commands)
    if is_light(keyspace, commands):
        return [False] * len(commands)
    argvs = [*map(unwrap, commands)]
    specs = [known.get(argv[0].lower()) for argv in argvs]
    if needs_admission(known, [*compress(argvs, specs)]):  # their work counts together
        return [True] * len(commands)
    return [spec is not None and spec.cost is not None and spec.cost_use != "spent by handler" for spec in specs]


def _keys_of(keyspace: Keyspace, database: int, commands: list[list[bytes]], *, only_written: bool = False) -> KeySet:
    databases = dict.fromkeys(range(len(commands)), database)
    used = keyspace.registry.keys.keys_used(commands, databases, keyspace.sharded, only_written=only_written)
    return union([KeySet(database), *used])


def has_dry_run(keyspace: Keyspace, work: GroupWork) -> bool:
    """Whether a group may have to run commands of this work before it votes."""
    for branch in (branch for each in work.sub_batches if not each.is_plain for branch in each.branches()):
        commands = [argv for argv in _commands_of(branch) if decode_envelope(argv).needs is None]
        if any(_can_meet_limits(keyspace, branch, commands)):
            return True
    return False


def dependents_of(
    keyspace: Keyspace, database: int, branches: Iterable[RoundBranch], left_out: Container[int]
) -> Iterator[int]:
    """Yield the transactions whose dry run may have seen writes of those that are left out.

    branches: those for which one group has voted.
    """
    missing = Locks()
    for branch in branches:
        is_left_out = branch.id in left_out
        if not is_left_out and not missing:
            continue
        commands = _commands_of(branch)
        if is_left_out or missing.overlap(_keys_of(keyspace, database, commands), keyspace.sharded):
            missing.add(_keys_of(keyspace, database, commands, only_written=True))
            if not is_left_out and any(_can_meet_limits(keyspace, branch, commands)):
                yield branch.id
