"""Executes commands on copies of their keys (`redis/copies/`): reads at the client's member, writes at the sequencer.

The transactions of a round are executed in its order on the same copies, so each one may depend on all before it.
"""

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from functools import partial
from itertools import chain

import msgspec
from msgspec.structs import replace

from raftkv.commands.command import WRITE
from raftkv.commands.refusals import Refused, too_large_to_copy
from raftkv.commands.replies import Reply
from raftkv.machine.envelope import Envelope, client_commands, decode_envelope, effects_command, unwrap
from raftkv.machine.interface import Context
from raftkv.machine.internal_commands import decode_needs, exec_command
from raftkv.redis.admission.check import needs_admission
from raftkv.redis.copies.copying import PIECE_BYTES, Copier, KeyCopy, decode_copies
from raftkv.redis.copies.scratch import Scratch
from raftkv.redis.engine.limits import ENTRY_COST_MAX, TRANSACTION_TOO_LONG
from raftkv.redis.sharing import Libraries, libraries_of
from raftkv.redis.used_keys import CommandKeys
from raftkv.replica.part import ReplicaContext
from raftkv.replica.system.stored_replies import is_longer, pack
from raftkv.sharding.state import keyspace_of
from raftkv.sharding.transactions.entries import AGAIN, Refusals
from raftkv.sharding.transactions.limits import copy_bytes_max
from raftkv.wire.resp_values import value_of

_Transaction = dict[int, list[bytes]]
"""Group -> the internal EXEC of its branch."""


class ExecutedCopies(msgspec.Struct):
    """The result of executing a round's writes on copies.

    commands: group -> its `StoreEffects.commands`. units: about how many microseconds they are at each end.
    """

    commands: dict[int, dict[int, list[bytes]]] = {}
    refusals: Refusals = {}
    units: int = 0


class Executor:
    def __init__(self, replica_context: ReplicaContext) -> None:
        self._replica_context = replica_context
        self._scratch: Scratch | None = None

    @property
    def bytes_max(self) -> int:
        return copy_bytes_max(self._replica_context)

    @contextmanager
    def _loaded(self, database: int, copies: Iterable[KeyCopy], libraries: Libraries) -> Iterator[Scratch]:
        replica_context = self._replica_context
        time = self._replica_context.state.time
        keyspace = keyspace_of(replica_context.state.system_machine)
        if self._scratch is None or self._scratch.registry is not keyspace.registry:
            self._scratch = Scratch(keyspace.registry, len(keyspace.databases))
        now = Context(
            index=replica_context.node.now_ms,
            term=replica_context.node.term,
            time_ms=time.now_ms,
            date_ms=time.now_ms + time.applied_date_ahead_ms + replica_context.state.date_lag_ms,
            date_lag_ms=replica_context.state.date_lag_ms,
            seed=replica_context.random.getrandbits(63),
            version=replica_context.state.system_machine.version,
        )
        try:
            self._scratch.begin(keyspace, libraries, database, copies, now)
            yield self._scratch
        finally:
            self._scratch.end()
            for name, error in now.exceptions:
                replica_context.report(name, error)

    def reader(self, command: list[bytes], database: int) -> Callable[[list[Reply]], Reply]:
        """Return a function that executes a read on the replies to COPYKEYS, with the libraries of this moment."""
        return partial(
            self._read, command, database, libraries_of(keyspace_of(self._replica_context.state.system_machine))
        )

    def _read(self, command: list[bytes], database: int, libraries: Libraries, replies: list[Reply]) -> Reply:
        copies = [copy for each in replies for copy in decode_copies(value_of(each))]
        with self._loaded(database, copies, libraries) as scratch:
            return scratch.read(command)

    def write(
        self,
        transactions: Mapping[int, _Transaction],
        database: int,
        copies: list[KeyCopy],
        full_groups: Mapping[int, bool],
    ) -> ExecutedCopies:
        """Execute writing transactions on the copies, and return their effects. `transactions`: by id, in the order of
        their round. `full_groups`: see `Scratch.check_memory`."""
        result = ExecutedCopies(refusals=dict.fromkeys(transactions, AGAIN))
        keyspace = keyspace_of(self._replica_context.state.system_machine)
        outdated = _Outdated(keyspace.registry.keys)
        with self._loaded(database, copies, libraries_of(keyspace)) as scratch:
            copiers = defaultdict[int, Copier](partial(scratch.copier, self.bytes_max))
            for id_, transaction in transactions.items():
                commands = {
                    group: [each for each, _ in client_commands(argv, database)] for group, argv in transaction.items()
                }
                if result.commands and _must_be_first(keyspace.registry.keys, commands.values()):
                    continue
                if scratch.units > ENTRY_COST_MAX or not outdated.admit([*chain(*commands.values())]):
                    continue
                try:
                    self._replace_marked(scratch, commands, copiers, full_groups)
                except Refused as refused:  # the copies have a part of its writes, so no other can follow
                    result.refusals[id_] = AGAIN if result.commands else refused.reply.text
                    break
                scratch.end_transaction()
                del result.refusals[id_]
                for group, own in commands.items():
                    branch = decode_envelope(transaction[group])
                    databases = dict.fromkeys(range(len(own)), database)
                    branch.argv = exec_command([each.encode() for each in own], databases, [])
                    result.commands.setdefault(group, {})[id_] = branch.encode()
            result.units = scratch.units + sum(each.size_bytes for each in copiers.values()) // PIECE_BYTES
        return result

    def _replace_marked(
        self,
        scratch: Scratch,
        commands: Mapping[int, list[Envelope]],
        copiers: Mapping[int, Copier],
        full_groups: Mapping[int, bool],
    ) -> None:
        """Execute each ONCOPIES of a transaction, and put its EFFECTS in its place. Raises Refused."""
        for marked in _marked_in(commands):
            if scratch.is_spent:
                raise Refused(TRANSACTION_TOO_LONG)
            reply, effects = scratch.write(marked.command, marked.groups, copiers)
            scratch.check_memory(unwrap(marked.command), effects, full_groups)
            first_key, first_group = next(iter(marked.groups.items()))
            if is_longer(reply, self.bytes_max):
                raise Refused(too_large_to_copy(first_key, self.bytes_max))
            effects[first_group].reply = pack(reply)
            copiers[first_group].count(first_key, [effects[first_group].reply])
            for group, place in marked.places.items():
                packed = msgspec.msgpack.encode(effects[group])
                commands[group][place] = Envelope(effects_command(packed, unwrap(marked.command)))


def _must_be_first(lookups: CommandKeys, branches: Iterable[list[Envelope]]) -> bool:
    """A group admits a transaction by its own effects, so no earlier one of the round may give it more data."""
    in_groups = ([each.encode() for each in commands if each.needs is None] for commands in branches)
    return any(needs_admission(lookups.commands, commands) for commands in in_groups)


class _Marked(msgspec.Struct):
    """A command that is to be executed on copies.

    groups: that of each key. places: group -> where its branch has the command.
    """

    command: list[bytes]
    groups: dict[bytes, int] = {}
    places: dict[int, int] = {}


def _marked_in(commands: Mapping[int, list[Envelope]]) -> list[_Marked]:
    by_position: dict[int, _Marked] = {}
    for group, own in commands.items():
        for place, envelope in enumerate(own):
            if envelope.needs is not None:
                needs = decode_needs(envelope.needs)
                marked = by_position.setdefault(needs.position, _Marked(replace(envelope, needs=None).encode()))
                marked.groups |= dict.fromkeys(needs.keys, group)
                marked.places[group] = place
    return [by_position[position] for position in sorted(by_position)]


class _Outdated:
    """The keys that the groups themselves write for earlier transactions of the round. The copies lack these writes."""

    def __init__(self, lookups: CommandKeys) -> None:
        self._lookups = lookups
        self._keys: set[bytes] = set()
        self._has_script = False

    def admit(self, commands: list[Envelope]) -> bool:
        """Return whether a transaction with these commands can use the copies. If so, note what it writes."""
        lookups = self._lookups
        copied = (key for each in commands if each.needs is not None for key in decode_needs(each.needs).keys)
        if self._has_script or not self._keys.isdisjoint(copied):
            return False
        for argv in (each.argv for each in commands if each.needs is None):
            if (spec := lookups.spec_of(argv)) is not None and spec.kind is WRITE:
                self._keys.update(lookups.named_keys(argv))
                self._has_script = self._has_script or spec.group == "scripting"
        return True
