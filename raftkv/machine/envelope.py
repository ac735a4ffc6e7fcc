"""A command with its context. Only this file knows how wrappers and transactions are laid out.

In the log and between members, the context stands before the command's own arguments::

    RAFT.ONCE 7 1   LIMITED <permissions>   EVAL <script> 0
    '- session -'   '--- permissions ---'   '---- argv ---'

`decode_envelope` turns this into an `Envelope`, and `Envelope.encode` gives the same bytes back. Commands travel as
lists, so a plain GET or SET needs no envelope. The handlers of the wrappers are in `redis/machine.py`.
"""

from collections.abc import Iterator
from functools import lru_cache
from typing import Final

import msgspec

from raftkv.commands.numbers import parse_integer
from raftkv.machine.internal_commands import (
    AS_REPLICA,
    AWAIT,
    EFFECTS,
    EXEC,
    LIMITED,
    ON_BEHALF,
    ON_COPIES,
    ON_SHARD,
    PROVISIONAL,
    PUT_BACK,
    REWATCH,
    WITH_MESSAGES,
    WITH_READS,
    WRAPPERS,
    WatchedTransaction,
    decode_transaction,
    watch_command,
)

_ONCE: Final = b"raft.once"

ENVELOPE_NAMES: Final = frozenset(
    spelling for name in (_ONCE, EXEC, *WRAPPERS) for spelling in (name.lower(), name.upper())
)
"""The names of the commands that contain others, in lower and in upper case. Hot paths skip all other commands."""

ONLY_TRANSACTIONS: Final = frozenset({EXEC.lower()})
"""The `names_of` commands that are all transactions without wrappers."""

_ROUTED_LIKE_INNER: Final = frozenset({LIMITED, WITH_MESSAGES, WITH_READS, AS_REPLICA, REWATCH, PROVISIONAL})
"""These only contain a script or a WATCH."""

ROUTED_BY_CONTENT: Final = frozenset({_ONCE, EXEC, *WRAPPERS}) - _ROUTED_LIKE_INNER
"""These may need another shard than that of their database."""


class SessionStamp(msgspec.Struct, frozen=True, gc=False):
    """The arguments of RAFT.ONCE, as the client has spelled them. They may be invalid."""

    name: bytes
    session_id: bytes
    seq: bytes


class Envelope(msgspec.Struct, gc=False):
    """A command, and the context that its wrappers carry.

    argv: the command that the state machine executes.

    session: the exactly-once session. Only this part comes from the client.
    origin: the ticket of a client that does not want invalidations for its own writes. 0: any other client.
    needs: `CommandNeeds` in MessagePack, for a write that the sequencer executes on copies.
    returns_messages: whether a script returns its messages with its reply, instead of publishing them.
    returns_reads: whether a script returns the undeclared keys that it has read with its reply.
    shard: the shard whose keys a command without keys covers.
    is_at_replica: whether the writes of a script get -READONLY.
    permissions: the ACL rules of a script's user.
    held_stamp: the argument of REWATCH.
    is_provisional: whether the leader may answer a WATCH without a log entry.
    is_probe: whether a blocking command only waits, and takes nothing.
    put_back_ticket: for a write that requeues what was popped for a client that is gone, the ticket of that client.
    """

    argv: list[bytes]
    session: SessionStamp | None = None
    origin: int = 0
    needs: bytes | None = None
    returns_messages: bool = False
    returns_reads: bool = False
    shard: int | None = None
    is_at_replica: bool = False
    permissions: bytes | None = None
    held_stamp: int | None = None
    is_provisional: bool = False
    is_probe: bool = False
    put_back_ticket: int | None = None

    def encode(self) -> list[bytes]:
        """The order is part of the log format."""
        prefix: list[bytes] = []
        if self.session is not None:
            prefix += self.session.name, self.session.session_id, self.session.seq
        if self.origin:
            prefix += ON_BEHALF, b"%d" % self.origin
        if self.needs is not None:
            prefix += ON_COPIES, self.needs
        if self.returns_messages:
            prefix += WITH_MESSAGES, b""
        if self.returns_reads:
            prefix += WITH_READS, b""
        if self.shard is not None:
            prefix += ON_SHARD, b"%d" % self.shard
        if self.is_at_replica:
            prefix += AS_REPLICA, b""
        if self.permissions is not None:
            prefix += LIMITED, self.permissions
        if self.held_stamp is not None:
            prefix += REWATCH, b"%d" % self.held_stamp
        if self.is_provisional:
            prefix += PROVISIONAL, b""
        if self.is_probe:
            prefix += AWAIT, b""
        if self.put_back_ticket is not None:
            prefix += PUT_BACK, b"%d" % self.put_back_ticket
        return prefix + self.argv if prefix else self.argv

    @property
    def sent(self) -> list[bytes]:
        """The command as its client has sent it."""
        return self.argv if self.session is None else Envelope(self.argv, self.session).encode()

    @property
    def is_transaction(self) -> bool:
        return len(self.argv) == 2 and self.argv[0] == EXEC

    def transaction(self) -> WatchedTransaction | None:
        """Decode the queued commands, which have envelopes of their own. A malformed transaction has none."""
        if not self.is_transaction:
            return None
        try:
            return decode_transaction(self.argv[1])
        except msgspec.DecodeError:
            return WatchedTransaction([], {}, [])


def decode_envelope(command: list[bytes]) -> Envelope:
    """Never raises: a wrapper without a command stays in `argv`, and its handler refuses it."""
    envelope = Envelope(command)
    start = 0
    if len(command) > 3 and command[0].lower() == _ONCE:
        envelope.session = SessionStamp(*command[:3])
        start = 3
    while len(command) > start + 2 and command[start] in WRAPPERS:
        _read_wrapper(envelope, command[start], command[start + 1])
        start += 2
    if start:
        envelope.argv = command[start:]
    return envelope


def _read_wrapper(envelope: Envelope, name: bytes, argument: bytes) -> None:
    if name == LIMITED:
        envelope.permissions = argument
    elif name == PROVISIONAL:
        envelope.is_provisional = True
    elif name == REWATCH:
        envelope.held_stamp = parse_integer(argument) or 0
    elif name == ON_BEHALF:
        envelope.origin = parse_integer(argument) or 0
    elif name == ON_COPIES:
        envelope.needs = argument
    elif name == WITH_MESSAGES:
        envelope.returns_messages = True
    elif name == WITH_READS:
        envelope.returns_reads = True
    elif name == ON_SHARD:
        envelope.shard = parse_integer(argument)
    elif name == AS_REPLICA:
        envelope.is_at_replica = True
    elif name == AWAIT:
        envelope.is_probe = True
    elif name == PUT_BACK:
        envelope.put_back_ticket = parse_integer(argument)


def unwrap(command: list[bytes]) -> list[bytes]:
    """Return `Envelope.argv`, without the cost of making the envelope."""
    if len(command) > 3 and command[0].lower() == _ONCE:
        command = command[3:]
    while len(command) > 2 and command[0] in WRAPPERS:
        command = command[2:]
    return command


def as_provisional(watch: list[bytes]) -> list[bytes]:
    """Encode a WATCH with `Envelope.is_provisional`, without making the envelope."""
    return [PROVISIONAL, b"", *watch]


def is_provisional(command: list[bytes]) -> bool:
    """Whether the command comes from `as_provisional`."""
    return len(command) > 2 and command[0] == PROVISIONAL


def client_commands(command: list[bytes], database: int) -> Iterator[tuple[Envelope, int]]:
    """Yield the commands of a transaction, or else the command itself, each with its database."""
    envelope = decode_envelope(command)
    transaction = envelope.transaction()
    if transaction is None:
        yield envelope, database
        return
    for position, queued in enumerate(transaction.commands):
        yield decode_envelope(queued), transaction.databases.get(position, 0)


def queued_in(command: list[bytes]) -> list[list[bytes]]:
    """Return the `client_commands` with their wrappers."""
    transaction = decode_envelope(command).transaction()
    return [command] if transaction is None else transaction.commands


def commands_in(command: list[bytes]) -> list[list[bytes]]:
    """Return the `client_commands` as their client has sent them."""
    envelope = decode_envelope(command)
    transaction = envelope.transaction()
    return [envelope.sent] if transaction is None else [*map(unwrap, transaction.commands)]


# ---- whole batches, for routing

_WithDatabases = tuple[list[list[bytes]], dict[int, int]]
_CACHED_BYTES_MAX: Final = 128 * 1024


def as_routed(commands: list[list[bytes]]) -> list[list[bytes]]:
    """Return the commands without an outer wrapper that has no effect on their route, such as permissions."""
    return [argv[2:] if len(argv) > 2 and argv[0] in _ROUTED_LIKE_INNER else argv for argv in commands]


def queued_together(transactions: list[list[bytes]]) -> _WithDatabases | None:
    """Return all that these EXECs without wrappers contain, as commands with their databases. A watched key becomes a
    WATCH. None: one of them is empty, or no such EXEC.

    Routing asks several times for the same batch, so the result is cached. Callers must not modify it."""
    if not transactions or transactions[0][:1] != [EXEC]:
        return None
    encoded = tuple([argv[1] for argv in transactions if len(argv) == 2 and argv[0] == EXEC])
    if len(encoded) < len(transactions):
        return None
    return _cached_together(encoded) if sum(map(len, encoded)) <= _CACHED_BYTES_MAX else _decoded_together(encoded)


def _decoded_together(encoded: tuple[bytes, ...]) -> _WithDatabases | None:
    commands: list[list[bytes]] = []
    databases: dict[int, int] = {}
    for argument in encoded:
        try:
            each = decode_transaction(argument)
        except msgspec.DecodeError:
            return None
        if not each.commands:
            return None
        for position, database in each.databases.items():
            if not 0 <= position < len(each.commands):
                return None
            databases[len(commands) + position] = database
        commands += each.commands
        for database, key, _ in each.watched:
            databases[len(commands)] = database
            commands.append(watch_command([key]))
    return (commands, databases) if all(commands) else None


_cached_together: Final = lru_cache(8)(_decoded_together)


# ---- transactions without wrappers, which raftkv unwraps for a custom machine


def transaction_in(argv: list[bytes]) -> WatchedTransaction | None:
    return Envelope(argv).transaction()


def is_transaction(argv: list[bytes]) -> bool:
    """Whether this is a transaction without any other wrapper."""
    return len(argv) == 2 and argv[0] == EXEC


def transaction_positions(commands: list[list[bytes]]) -> list[int]:
    """Return the positions of the commands for which `is_transaction` holds."""
    return [position for position, argv in enumerate(commands) if len(argv) == 2 and argv[0] == EXEC]


def is_put_back(command: list[bytes]) -> bool:
    """Whether this requeues what was popped for a client that is gone. Such a write has no other wrapper."""
    return command[:1] == [PUT_BACK]


# ---- RAFT.ONCE alone, for the layers that serve any state machine, and for commands that are not checked yet


def is_once(command: list[bytes]) -> bool:
    """Whether this is a RAFT.ONCE, valid or not."""
    return bool(command) and command[0].lower() == _ONCE


def is_probe(command: list[bytes]) -> bool:
    """Whether this only asks if a blocking command would have to wait."""
    return command[0] == AWAIT


def inside_once(command: list[bytes]) -> list[bytes]:
    """Return what a RAFT.ONCE hands to the state machine, with its other wrappers. Any other command stays."""
    return command[3:] if is_once(command) else command


# ---- the effects of a command on copies


def effects_command(effects: bytes, argv: list[bytes]) -> list[bytes]:
    """Return the internal command that carries a command's effects in place of the command.

    `effects`: the `GroupEffects` of the command `argv`, in MessagePack.
    """
    return [EFFECTS, effects, argv[0]]


def name_in_effects(argv: list[bytes]) -> bytes | None:
    """Return the name of the client's command, if this is an `effects_command`."""
    return argv[2] if len(argv) == 3 and argv[0] == EFFECTS else None
