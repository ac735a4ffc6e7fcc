"""One client's request whose keys are in several groups: its branches, and its answer."""

from collections.abc import Iterable, Iterator, Mapping
from itertools import repeat
from typing import Final

import msgspec
from msgspec.structs import replace

from raftkv.commands.command import READ, WRITE
from raftkv.commands.failures import GROUP_SILENT, OUTDATED, REPLY_TOO_LARGE, Certainty, Failure
from raftkv.commands.replies import NULL_ARRAY, Error, Reply
from raftkv.machine.envelope import decode_envelope, unwrap
from raftkv.machine.interface import IN_DATABASE_0
from raftkv.machine.internal_commands import WatchStamp, exec_command
from raftkv.redis.types.module.value import MODULE
from raftkv.redis.used_keys import CommandKeys
from raftkv.replica.deferral import give_replies
from raftkv.replica.request import INTERNAL, NOBODY, Request, names_of
from raftkv.sharding.partition import split
from raftkv.sharding.scatter import Plan, Routes, Step, run_plan, step_of
from raftkv.sharding.state import keyspace_of
from raftkv.sharding.transactions.branches import Branches
from raftkv.wire.resp_values import error_in, unavailability_in, value_of

TOO_LARGE: Final = Error(
    "ERR the command or its reply is too large for several groups (peer.frame_bytes_max); it was not carried out. Send"
    " fewer keys"
)


class _Contents(msgspec.Struct, gc=False):
    """What has to be split. origin: the `Envelope.origin` of the client's command, which each branch takes along."""

    commands: list[list[bytes]]
    database: int
    watched: list[WatchStamp] = []
    origin: int = 0
    is_exec: bool = False
    is_flush: bool = False


def _contents_of(command: list[bytes], database: int, keys: CommandKeys) -> _Contents:
    resolved = keys.resolve(command)
    origin = resolved.envelope.origin
    if (transaction := resolved.transaction) is not None:
        if transaction.watched:
            database, _, _ = transaction.watched[0]
        else:
            database = transaction.databases.get(0, 0)
        return _Contents(transaction.commands, database, transaction.watched, origin, is_exec=True)
    if origin:
        command = replace(resolved.envelope, origin=0).encode()
    return _Contents([command], database, origin=origin, is_flush=keys.writes_all_keys(resolved.envelope.argv))


class SplitRequest:
    """One transaction, one command that is split, or several commands of a pipeline. The commands of several clients
    that need the same groups also count as a pipeline.

    one_by_one: only for a pipeline. It runs if the commands are refused as a whole, since some of them may not be.
    """

    def __init__(self, routes: Routes, request: Request, one_by_one: Plan[None] | None = None) -> None:
        self._meter = routes.replica_context.state.meter
        began_ns = self._meter.begin_long()
        self.request = request
        self.placement = routes.placement
        self._routes = routes
        self._one_by_one = one_by_one
        selected = request.databases.get(0, 0)
        if one_by_one is None:
            contents = _contents_of(request.commands[0], selected, self.placement.keys)
            self.names = names_of([*map(unwrap, contents.commands)])
        else:
            contents = _Contents(request.commands, selected)
            self.names = names_of(contents.commands)
        self.database = contents.database
        self.origin = contents.origin
        self.has_watches = bool(contents.watched)
        self.is_flush = contents.is_flush
        self._is_exec = contents.is_exec
        self.libraries = b""
        """See `RoundBranch.libraries`."""

        if self.calls_functions:
            self.libraries = keyspace_of(routes.replica_context.state.system_machine).scripts.libraries_digest
        self._branches = Branches(self.database, self.placement, routes.executor, resp3=request.responder.resp3)
        if self.is_flush:
            self._branches.add_to_each(contents.commands[0], self.placement.owners_for(request))
        else:
            self._branches.add_all(contents.commands, contents.watched, is_exec=contents.is_exec)
        self.of_group = self._branches.of_group
        self.has_copies = self._branches.has_copies
        self._sends_exec = self._is_exec or self.has_copies or (one_by_one is None and self._needs_exec(contents))
        self._commands = contents.commands
        self._splitting_ns = self._meter.taken_ns(began_ns)

    def _needs_exec(self, contents: _Contents) -> bool:
        """Whether a command that is split needs a transaction around its pieces. In the write of an extension, each
        piece can meet a limit."""
        spec = self.placement.keys.spec_of(unwrap(contents.commands[0]))
        return spec is not None and (spec.name == "xread" or (spec.kind is WRITE and MODULE in spec.flags))

    @property
    def is_pipeline(self) -> bool:
        return self._one_by_one is not None

    @property
    def calls_functions(self) -> bool:
        return b"fcall" in self.names or b"fcall_ro" in self.names

    @property
    def reads_named_keys(self) -> bool:
        """Whether it only reads, and only keys that it names."""
        uses_slots = any(own.used.slots for own in self.of_group.values())
        return self.request.kind is READ and not uses_slots and not self.calls_functions

    def exec_for(self, group: int, watched: list[WatchStamp]) -> list[bytes]:
        commands = self.of_group[group].commands
        databases = dict.fromkeys(range(len(commands)), self.database) if self.database else {}
        return exec_command(commands, databases, watched)

    def commands_for(self, group: int) -> list[list[bytes]]:
        """Return the commands of a group's branch (`RoundBranch.commands`)."""
        commands = [self.exec_for(group, [])] if self._sends_exec else self.of_group[group].commands
        return [replace(decode_envelope(commands[0]), origin=self.origin).encode()] if self.origin else commands

    def count_for(self, group: int) -> int:
        """The length of `commands_for`."""
        return 1 if self._sends_exec else len(self.of_group[group].commands)

    # ---- the answer

    def answer(self, replies: Mapping[int, list[Reply]]) -> None:
        """Answer the request. `replies`: group -> those to its `commands_for`."""
        if self.is_pipeline:
            return self.answer_from_arrays(replies)
        only = {group: reply for group, [reply] in replies.items()}
        for error in filter(None, map(error_in, only.values())):
            is_too_large = error == REPLY_TOO_LARGE and self.request.kind is READ
            return give_replies(self.request.responder, [TOO_LARGE if is_too_large else error])
        return self.answer_from_arrays(only if self._sends_exec else replies)

    def answer_from_arrays(self, arrays: Mapping[int, Reply]) -> None:
        """Join the groups' replies, and answer the request. `arrays`: group -> the reply to its `exec_for`."""
        began_ns = self._meter.begin_long()
        replies = self._branches.joined(arrays, self._routes.replica_context.random)
        self._count(self._commands)
        self._find_slow(joining_ns=self._meter.taken_ns(began_ns))
        if self.request.clients > 1:  # hot: their responder encodes all replies in one call
            self.request.responder.on_replies(replies, 0, len(replies))
        else:
            give_replies(self.request.responder, [replies] if self._is_exec else replies)

    def _count(self, executed: list[list[bytes]]) -> None:
        """The shards only time the parts. The attempts of a blocked client have no sender, and do not count."""
        if self.request.senders and self._commands:
            self._meter.add_calls(executed + self.request.commands if self._is_exec else executed)

    def _find_slow(self, joining_ns: int) -> None:
        """No shard knows all keys of a command like MSET, so the time of this member decides whether it is slow."""
        keys, duration_ns = self.placement.keys, self._splitting_ns
        if self.names <= keys.key_steps.keys():  # otherwise joining may have executed a read on copies
            duration_ns += joining_ns
        if duration_ns < self._meter.slow_ns_min:
            return
        if splittable := [argv for argv in self._commands if keys.split_step(argv)]:
            share = sum(map(len, splittable)) / sum(map(len, self._commands))
            self._meter.find_slow(splittable, int(duration_ns * share))

    def fail_watch(self) -> None:
        self._count([])
        give_replies(self.request.responder, [NULL_ARRAY])

    def retry(self) -> None:
        self._routes.retries.retry([self.request])

    def refuse(self, error: Error) -> None:
        """Retry or refuse a request that was certainly not executed."""
        if error == OUTDATED:
            self.retry()
        elif self._one_by_one is not None:
            run_plan(self._routes, self._one_by_one)
        elif (failure := unavailability_in(error)) is not None:
            self.request.responder.on_not_done(_without_effect(failure))
        else:
            give_replies(self.request.responder, [error])

    def tell_doubt(self, error: Error) -> None:
        """Report an error after which the request may have been executed. A read is retried if the cluster was
        unavailable."""
        request = self.request
        if (failure := unavailability_in(error)) is None:
            give_replies(request.responder, [error] * len(request.commands))
        elif request.kind is WRITE:
            request.responder.on_unknown(failure)
        else:
            self.retry()


def with_replies(
    requests: Iterable[SplitRequest], replies: Mapping[int, list[Reply]]
) -> Iterator[tuple[SplitRequest, dict[int, list[Reply]]]]:
    """Divide the replies to a batch among its requests. A group is left out if its replies have not all arrived."""
    starts = dict.fromkeys(replies, 0)
    for request in requests:
        own = {}
        for group in request.of_group:
            start = starts[group]
            stop = starts[group] = start + request.count_for(group)
            if stop <= len(replies[group]):
                own[group] = replies[group][start:stop]
        yield request, own


def _without_effect(failure: Failure) -> Failure:
    """Return the failure for a client whose command has no effect, whatever has become of this step of it."""
    return failure if failure.certainty is Certainty.NOT_EXECUTED else GROUP_SILENT


def watch_in_groups(routing: Routes, request: Request) -> Plan[None]:
    """WATCH needs no common moment. Each group counts for itself, so the reply has a stamp for each key."""
    argv = unwrap(request.commands[0])
    database = request.databases.get(0, 0)
    groups = [*map(routing.placement.sharded[database].group_of, argv[1:])]
    pieces = split(argv, 1, groups)
    steps = {number: replace(step_of(request, Step()), commands=[piece]) for number, piece in pieces.items()}
    stamps: dict[int, Iterator[int]] = {}
    errors: list[Reply] = []
    for number, [reply] in (yield steps).items():
        if error_in(reply) is not None:
            errors.append(reply)
        else:
            stamp = value_of(reply)  # a list, if these keys have moved apart
            stamps[number] = iter(stamp) if isinstance(stamp, list) else repeat(stamp)
    if not errors:
        give_replies(request.responder, [[next(stamps[number]) for number in groups]])
        return
    if (failure := unavailability_in(errors[0])) is not None:
        request.responder.on_not_done(_without_effect(failure))
    else:
        give_replies(request.responder, errors[:1])
    if stamps:  # the client gets none of them, so it cannot release these watches
        yield {number: _release_step(database, pieces[number][1:], each) for number, each in stamps.items()}


def _release_step(database: int, keys: list[bytes], stamps: Iterator[int]) -> Request:
    argv = exec_command([], {}, [(database, key, next(stamps)) for key in keys])
    return step_of(Request(WRITE, [argv], IN_DATABASE_0, len(argv[1]), NOBODY, INTERNAL), Step())
