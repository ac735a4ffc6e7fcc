"""The description of a command: its spec in a command table. This module executes nothing."""

import enum
from collections.abc import Callable, Iterable, Mapping
from typing import Any, Literal

import msgspec

from raftkv.commands.replies import Error, printable, wrong_arity

__all__ = ["Command", "Kind", "command_table"]


class Kind(enum.IntEnum):
    """How a command is executed. A pipeline that mixes kinds is treated as its lowest kind.

    WRITE goes through the log, READ is linearizable, and DIRTY reads possibly stale local data. LOCAL is handled by the
    connection, and ADMIN by the leader.
    """

    WRITE = 0  # goes through the log; every member executes it
    READ = 1  # linearizable, without an entry in the log
    DIRTY = 2  # answered at once by the member that was asked, from a state that may be old
    LOCAL = 3  # executed by the connection itself: PING, CLIENT, INFO ...
    ADMIN = 4  # changes of the cluster's members, for the leader (`replica/parts/members.py`)


KINDS = tuple(Kind)
WRITE, READ, DIRTY, LOCAL, ADMIN = KINDS


Scope = Literal[
    "keys",  # the group of its keys, which must have one slot. Without keys: that of the client's database
    "each key",  # it is split, and each group gets its own keys
    "database",  # it is about all keys of the client's database, so each group with slots of it does its share
    "all databases",  # the same for all keys of the cluster
    "named database",  # the group of the database that its first argument names
    "database groups",  # it uses no keys, and asks each group with slots of the client's database
    "all groups",
    "first group",  # it changes what group 1 keeps for all
]
"""Which groups of a sharded cluster execute a command."""

Merge = Literal["first", "sum", "by key", "concatenate", "random", "pages", "minimum"]
"""How the replies of several groups become one (`sharding/merging.py`)."""


class Command(msgspec.Struct, frozen=True, kw_only=True, eq=False):
    """The specification of a command, which drives COMMAND, COMMAND DOCS, arity checks and help.

    arity: number of arguments as Redis counts them, including the name. A negative number means at least that many.
    keys: positions of the keys in argv: (first, last, step). A negative `last` counts from the end. (0, 0, 0) means no
        keys.
    flags: Redis's flags, such as "write", "readonly", "denyoom", "fast".
    """

    name: str
    arity: int
    kind: Kind
    handler: Callable[..., Any]
    flags: tuple[str, ...] = ()
    keys: tuple[int, int, int] = (0, 0, 0)
    since: str = "1.0.0"
    group: str = "generic"
    summary: str = ""
    complexity: str = ""
    categories: tuple[str, ...] = ()
    arguments: tuple[Mapping[str, Any], ...] = ()
    subcommands: tuple[Command, ...] = ()
    history: tuple[tuple[str, str], ...] = ()
    key_specs: tuple[Mapping[str, Any], ...] = ()
    tips: tuple[str, ...] = ()
    doc_flags: tuple[str, ...] = ()
    version: int = 1
    """The version of the machine that added this command (`StateMachine.version`)."""

    new_options: tuple[int, Callable[[list[bytes]], bool]] | None = None
    """The version that added options, and a predicate that detects them in argv. Such a call is rejected like a new
    command. The predicate must be false for every call that was valid without these options."""

    later_options: tuple[tuple[int, Callable[[list[bytes]], bool]], ...] = ()
    """Like `new_options`, for each later version that added more, oldest first."""

    deprecated_since: str = ""
    replaced_by: str = ""

    # Where a command may be used. `frontend/access.py` is the one place that asks.

    before_login: bool = False
    """Whether the command is allowed before authentication."""

    while_subscribed: bool = False
    """Whether the command is allowed in RESP2's subscribed mode, where replies could be mistaken for messages."""

    in_transaction: Literal["queued", "at once", "refused"] = "queued"
    """What happens to this command between MULTI and EXEC."""

    is_quick: bool = False
    """Whether this is a fast connection command that is independent of other commands. It is answered immediately
    within a pipeline, whereas the others wait for preceding commands."""

    quick_with: frozenset[bytes] = frozenset()
    """The command also counts as quick if its only argument is one of these."""

    is_system: bool = False
    """Whether raftkv's own replicated state executes this command, and not the machine
    (`replica/system/machine.py`)."""

    is_private: bool = False
    """Whether only the machine's own effects may cause this write. Clients do not see it."""

    wait_ms: Callable[[list[bytes]], int | None] | None = None
    """For a blocking command, parses the timeout in milliseconds from argv. 0 blocks indefinitely, and None does not
    block. Raises `Refused`."""

    check_arguments: Callable[[list[bytes]], Error | None] | None = None
    """Returns an error if the arguments violate a constraint. raftkv calls it before a command enters the log or a read
    is executed, and never in a replay. It must not raise, or depend on the state."""

    only_moves: bool = False
    """Whether this command takes elements from one key, and adds only those to another. It runs at the automatic memory
    limit despite "denyoom", so that a full queue can drain."""

    takes_many_words: bool = False
    """Whether this connection command may exceed ARGS_MAX arguments."""

    scope: Scope = "keys"
    merge: Merge = "first"

    # How much work a command is. Only the Redis machine uses this (`redis/handlers/costs.py`).

    cost: Callable[..., Any] | None = None
    """Computes a call's cost from its arguments and the sizes of the values. If None, the cost follows the length of
    argv."""

    cost_use: Literal["spent first", "spent by handler", "upper limit"] = "spent first"
    """How `cost` is charged to the budget (`redis/engine/limits.py`). "spent first": by the machine, before the handler
    runs. "spent by handler": by the handler, which looks up the value anyway. "upper limit": the handler charges only
    what it uses, which is usually far less."""

    cost_bound: Callable[[list[bytes], int], int | None] | None = None
    """For a command of an extension: see `Extension`."""

    by_word: Mapping[bytes, Command] = {}
    """The subcommands by their own name, in lower and in upper case. Made from `subcommands`."""

    is_divided: bool = False
    """Whether the subcommands are executed in different places: those of MEMORY belong to the connection, but USAGE
    to the machine. Found from `subcommands`."""

    def __post_init__(self) -> None:
        if self.subcommands:
            named = ((spec.name.partition("|")[2], spec) for spec in self.subcommands)
            by_word = {spelling.encode(): spec for name, spec in named for spelling in (name, name.upper())}
            msgspec.structs.force_setattr(self, "by_word", by_word)
            is_divided = self.kind is LOCAL and any(spec.kind is not LOCAL for spec in self.subcommands)
            msgspec.structs.force_setattr(self, "is_divided", is_divided)

    @property
    def may_write(self) -> bool:
        """Whether this is a write of the machine, or a procedure that submits writes."""
        return self.kind is Kind.WRITE or "write" in self.flags

    def subcommand(self, word: bytes) -> Command | None:
        """Return the spec of the subcommand `word`, or None."""
        return self.by_word.get(word) or self.by_word.get(word.lower())

    def meant(self, argv: list[bytes]) -> Command:
        """Return the spec of the subcommand that `argv` asks for, or this spec if there is none."""
        return (self.subcommands and len(argv) > 1 and self.subcommand(argv[1])) or self

    def version_for(self, argv: list[bytes]) -> int:
        """Return the machine version that this call requires, given its subcommand and options."""
        spec = self.meant(argv)
        if spec.new_options is not None and spec.takes(len(argv)):
            for version, has_option in reversed((spec.new_options, *spec.later_options)):
                if has_option(argv):
                    return version
        return max(self.version, spec.version)

    def chosen(self, argv: list[bytes]) -> Command | Error:
        """Return the subcommand that `argv` asks for, or an error. `argv` has at least two arguments."""
        found = self.subcommand(argv[1])
        if found is None:
            return self.unknown_subcommand(argv[1])
        return found if found.takes(len(argv)) else wrong_arity(found.name)

    def unknown_subcommand(self, word: bytes) -> Error:
        return Error(f"ERR unknown subcommand '{printable(word)}'. Try {self.name.upper()} {self._names_to_try()}.")

    def _names_to_try(self) -> str:
        names = [spec.name.partition("|")[2].upper() for spec in self.subcommands]
        return "HELP" if "HELP" in names else f"{', '.join(names[:-1])} or {names[-1]}"

    def takes(self, length: int) -> bool:
        """Whether this command may have `length` arguments, including its name."""
        return fits(self.arity, length)


def fits(arity: int, length: int) -> bool:
    """Whether a command of this `arity` may have `length` arguments, including its name."""
    return length == arity or length >= -arity > 0


def command_table[Spec: Command](rows: Iterable[Spec]) -> dict[bytes, Spec]:
    """Index specs by name, in both lowercase and uppercase so that most lookups need no conversion."""
    return {spelling: spec for spec in rows for spelling in (spec.name.encode(), spec.name.upper().encode())}
