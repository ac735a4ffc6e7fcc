"""The description of a command: its spec in a command table. This module executes nothing."""

from __future__ import annotations

import enum
from collections.abc import Callable, Iterable, Mapping
from typing import Any, Literal, TypeVar

import msgspec

from raftkv.commands.replies import Error, printable, wrong_arity


class Kind(enum.IntEnum):
    """How a command is executed. The order matters: a pipeline with several kinds is treated like its lowest
    kind."""

    WRITE = 0  # goes through the log; every member executes it
    READ = 1  # linearizable, without an entry in the log
    DIRTY = 2  # answered at once by the member that was asked, from a state that may be old
    LOCAL = 3  # executed by the connection itself: PING, CLIENT, INFO ...
    ADMIN = 4  # changes of the cluster's members, for the leader (`group/parts/members.py`)


KINDS = tuple(Kind)
WRITE, READ, DIRTY, LOCAL, ADMIN = KINDS
"""The same objects, for hot functions: to find `Kind.WRITE` takes as long as to call a small function, and `Kind(0)` as
long as to parse a command."""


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
    """The spec of a command. COMMAND, COMMAND DOCS, the check of arity and the help texts are all made from it.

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
    """A later version that added options, and whether a line has one of them. Such a line is refused like a new
    command. The function must say no to each line that was correct without these options."""

    deprecated_since: str = ""
    replaced_by: str = ""

    # Where a command may be used. `frontend/access.py` is the one place that asks.

    before_login: bool = False
    """Whether clients may send this command before they have logged in."""

    while_subscribed: bool = False
    """Whether a RESP2 client with subscriptions may send this command. It could not tell other replies from
    messages."""

    in_transaction: Literal["queued", "at once", "refused"] = "queued"
    """What happens to this command between MULTI and EXEC."""

    is_quick: bool = False
    """A connection's own command that takes microseconds, and neither changes anything for other commands nor depends
    on them. The dispatcher answers it at once in the middle of a pipeline. All others wait for the commands before
    them."""

    quick_with: frozenset[bytes] = frozenset()
    """With one of these arguments as its only argument, the command can be answered in the middle of a pipeline,
    too."""

    is_system: bool = False
    """Whether raftkv's own replicated state executes this command, and not the machine (`group/system/machine.py`)."""

    wait_ms: Callable[[list[bytes]], int | None] | None = None
    """For a command whose client may have to wait for a key. Reads from the arguments how many milliseconds the client
    wants to wait. 0 means for ever, and None that it does not want to wait at all. Raises Refused."""

    takes_many_words: bool = False
    """Whether a connection's own command may have more than `ARGS_MAX` arguments."""

    scope: Scope = "keys"
    merge: Merge = "first"

    # How much work a command is. Only the Redis machine uses this (`redis/handlers/costs.py`).

    cost: Callable[..., Any] | None = None
    """Computes how much work a call will be, from the arguments and the sizes of the values. None: the length of the
    command line tells it."""

    cost_use: Literal["spent first", "spent by handler", "upper limit"] = "spent first"
    """Who takes the units of `cost` from the budget (`redis/engine/limits.py`). "spent first": the machine, before it
    calls the handler. "spent by handler": the handler takes the same number of units itself, because it has found the
    value anyway. "upper limit": the handler usually needs far fewer units, and takes only those."""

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

    def subcommand(self, word: bytes) -> Command | None:
        """Return the spec of the subcommand `word`, or None."""
        return self.by_word.get(word) or self.by_word.get(word.lower())

    def meant(self, argv: list[bytes]) -> Command:
        """Return the spec of the subcommand that `argv` asks for, or this spec if there is none."""
        return (self.subcommands and len(argv) > 1 and self.subcommand(argv[1])) or self

    def version_for(self, argv: list[bytes]) -> int:
        """Return the version of the machine that this line needs, with its subcommand and its options."""
        spec = self.meant(argv)
        if spec.new_options is not None and spec.takes(len(argv)) and spec.new_options[1](argv):
            return spec.new_options[0]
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


_Spec = TypeVar("_Spec", bound=Command)


def command_table(rows: Iterable[_Spec]) -> dict[bytes, _Spec]:
    """Return the name of each command -> its spec. Each name is there in lower and in upper case, so that most look-ups
    need no conversion."""
    return {spelling: spec for spec in rows for spelling in (spec.name.encode(), spec.name.upper().encode())}
