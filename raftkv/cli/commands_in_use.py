"""Before a database is sharded: watch its clients, and find the commands that would be refused or span shards.

MONITOR shows only the clients of one member, and any member serves every database. So all members are watched, each by
a thread. MONITOR does not show which keys a script touches, so every script is named, unless its keys and arguments
stay in whole prefixes of one group. Nor does it show which commands were sent as one pipeline.
"""

import re
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from hashlib import sha1
from itertools import pairwise
from threading import Event
from time import monotonic
from typing import Final, NamedTuple

from raftkv.archive.descriptions import shown_args
from raftkv.cli.options import explained
from raftkv.cli.prefix_advice import prefix_in
from raftkv.client.admin import AdminClient
from raftkv.commands.numbers import parse_integer
from raftkv.commands.shares import longest_prefix
from raftkv.commands.slots import WHOLE_SLOT, DatabaseOwner
from raftkv.errors import RaftkvError
from raftkv.import_export.layout import databases_named
from raftkv.import_export.registry import REGISTRY
from raftkv.machine.envelope import decode_envelope, inside_once
from raftkv.redis.engine.reach import Reach, common_slot
from raftkv.redis.handlers.sort import reaches_patterns

SCRIPTS_MAX: Final = 20
"""Further scripts are counted together. Some programs make a new one for each call."""

TRANSACTIONS_MAX: Final = 10_000
"""How many open transactions of one member are remembered. MONITOR does not tell that a client has gone."""

NUMBERED: Final = "keys in several slots, inside RAFT.ONCE"
TWO_DATABASES: Final = "uses two databases"
PATTERNS: Final = "a pattern reaches other slots"
NOT_IN_TRANSACTION: Final = "asks all shards, inside MULTI"
SCRIPT: Final = "may use undeclared keys only in the slot or whole prefix of its declared ones"

_SCRIPTS: Final = frozenset({b"eval", b"eval_ro", b"evalsha", b"evalsha_ro", b"fcall", b"fcall_ro"})
_ARG: Final = re.compile(rb'"([^"\\]*(?:\\.[^"\\]*)*)"')
_LEFT_OUT: Final = re.compile(rb"\.\.\. \(\d+ more arguments\)")


class Resharding(NamedTuple):
    """The owner of a database before and after a move."""

    database: int
    before: DatabaseOwner
    after: DatabaseOwner


@dataclass
class Finding:
    example: str = ""
    count: int = 0

    def add(self, other: Finding) -> None:
        self.example = self.example or other.example
        self.count += other.count


@dataclass
class Findings:
    """What watching the clients of a database has shown.

    commands: how many had keys of the database. found: by (what, why). gaps: why members were not watched.
    spanning: the commands that stay in one shard, and would span several, alone or with their transaction.
    unsuitable_prefixes: those that should not be sharded, because scripts or commands on several keys use them.
    """

    commands: int = 0
    spanning: Finding = field(default_factory=Finding)
    found: dict[tuple[str, str], Finding] = field(default_factory=dict)
    gaps: list[str] = field(default_factory=list)
    unsuitable_prefixes: set[bytes] = field(default_factory=set)

    def add(self, what: str, why: str, example: Sequence[bytes] | str, count: int = 1) -> None:
        is_new_script = why == SCRIPT and (what, why) not in self.found
        if is_new_script and sum(each == SCRIPT for _, each in self.found) >= SCRIPTS_MAX:
            what = "other scripts"
        if (what, why) not in self.found:
            self.found[what, why] = Finding(example if isinstance(example, str) else shown_args(example))
        self.found[what, why].count += count

    def merge(self, other: Findings) -> None:
        self.commands += other.commands
        self.spanning.add(other.spanning)
        self.gaps += other.gaps
        self.unsuitable_prefixes |= other.unsuitable_prefixes
        for (what, why), finding in other.found.items():
            self.add(what, why, finding.example, finding.count)


@dataclass
class _Footprint:
    """The keys of one command or transaction in the watched database: their groups, and their prefixes."""

    commands: int = 0
    groups_before: set[int] = field(default_factory=set)
    groups_after: set[int] = field(default_factory=set)
    prefixes: set[bytes] = field(default_factory=set)
    shown: list[str] = field(default_factory=list)
    """The first command, and the one that adds a second group."""

    def add(self, argv: list[bytes], keys: list[bytes], resharding: Resharding) -> None:
        was_in_one_group = len(self.groups_after) == 1
        self.commands += 1
        self.groups_before.update(map(resharding.before.group_of, keys))
        self.groups_after.update(map(resharding.after.group_of, keys))
        self.prefixes.update(map(prefix_in, keys))
        if not self.shown or (was_in_one_group and len(self.groups_after) > 1):
            self.shown.append(shown_args(argv))


@dataclass
class _Transaction:
    """From WATCH or MULTI to EXEC.

    examples: whether a key is in the watched database -> the first command with such a key.
    selected: the database after a SELECT inside it. MONITOR shows all its commands with the database of MULTI.
    """

    examples: dict[bool, str] = field(default_factory=dict)
    footprint: _Footprint = field(default_factory=_Footprint)
    is_queuing: bool = False
    selected: int | None = None


class MonitorReader:
    """Reads the lines of one member's MONITOR into `findings`."""

    def __init__(self, resharding: Resharding) -> None:
        self.findings = Findings()
        self._resharding = resharding
        self._database = resharding.database
        self._owner = resharding.after
        self._transactions: dict[bytes, _Transaction] = {}

    def read(self, line: bytes) -> None:
        """A line is like ``1339518083.107412 [0 127.0.0.1:60866] "get" "a"``."""
        head, _, quoted = line.partition(b'] "')
        _, number, client = head.split(b" ", 2)
        argv, database = _unquoted(quoted), int(number[1:])
        if is_numbered := decode_envelope(argv).session is not None:
            argv = inside_once(argv)
        name, transaction = argv[0].lower(), self._transactions.get(client)
        if transaction is None and name in (b"watch", b"multi"):
            transaction = self._begin(client)
        is_queued = transaction is not None and transaction.is_queuing
        if transaction is not None and transaction.selected is not None:
            database = transaction.selected
        keys = argv[1:] if name == b"watch" else REGISTRY.keys.named_keys(argv)
        why = self._refusal(database, name, argv, is_queued=is_queued)
        if keys and database == self._database:
            self._count(argv, keys, transaction if is_queued or name == b"watch" else None)
            why = why or (NUMBERED if is_numbered and common_slot(self._owner, keys) is None else "")
        if why:
            self.findings.add(name.decode(errors="replace").upper(), why, argv)
        elif name in _SCRIPTS and database == self._database and self._may_leave_reach(keys, argv[3:]):
            self.findings.add(_name_of_script(name, argv), SCRIPT, argv)
            self.findings.unsuitable_prefixes.update(prefix_in(arg + b":") for arg in argv[3:])
        if transaction is None:
            return
        if name in (b"exec", b"discard", b"reset") or (name == b"unwatch" and not is_queued):
            self._end(self._transactions.pop(client), is_executed=name == b"exec")
        elif name == b"multi":
            transaction.is_queuing = True
        elif name == b"select" and is_queued:
            transaction.selected = parse_integer(argv[-1])
        elif (is_queued or name == b"watch") and keys and (database == self._database) not in transaction.examples:
            transaction.examples[database == self._database] = shown_args(argv)

    def _count(self, argv: list[bytes], keys: list[bytes], transaction: _Transaction | None) -> None:
        self.findings.commands += 1
        if transaction is not None:
            transaction.footprint.add(argv, keys, self._resharding)
        elif len(keys) > 1:
            footprint = _Footprint()
            footprint.add(argv, keys, self._resharding)
            self._note_spanning(footprint, "{}")

    def _note_spanning(self, footprint: _Footprint, example: str) -> None:
        """`example` has a field for the commands. Keys of two prefixes are separated if only one of those is sharded,
        even if they share a slot."""
        spans = len(footprint.groups_after) > 1
        if spans or len(footprint.prefixes) > 1:
            self.findings.unsuitable_prefixes |= footprint.prefixes
        if spans and len(footprint.groups_before) == 1:
            self.findings.spanning.add(Finding(example.format("; ".join(footprint.shown)), footprint.commands))

    def _may_leave_reach(self, keys: list[bytes], args: list[bytes]) -> bool:
        """Scripts build key names from their arguments, often by adding a colon to a namespace."""
        owner = self._owner
        if common_slot(owner, keys) != WHOLE_SLOT:
            return True
        reach = Reach(owner, owner.group_of(keys[0] if keys else b""), keys)
        names = (arg + b":" for arg in args)
        return any(longest_prefix(name, owner.runs_by_prefix) and name not in reach for name in names)

    def _refusal(self, database: int, name: bytes, argv: list[bytes], *, is_queued: bool) -> str:
        """Why the command would be refused whatever its slots are, or empty."""
        named = databases_named(database, argv)
        if self._database in named and named[0] != named[1]:
            return TWO_DATABASES
        is_own = database == self._database
        if is_queued and (
            REGISTRY.keys.scope_of(argv) == "all databases" or (is_own and REGISTRY.keys.scope_of(argv) == "database")
        ):
            return NOT_IN_TRANSACTION
        if not is_own or name not in (b"sort", b"sort_ro"):
            return ""
        reach = Reach(self._owner, self._owner.group_of(argv[1]), REGISTRY.keys.named_keys(argv))
        return "" if reaches_patterns(reach, _patterns_of_sort(argv)) else PATTERNS

    def _begin(self, client: bytes) -> _Transaction:
        if len(self._transactions) >= TRANSACTIONS_MAX:
            del self._transactions[next(iter(self._transactions))]
        return self._transactions.setdefault(client, _Transaction())

    def _end(self, transaction: _Transaction, *, is_executed: bool) -> None:
        if not is_executed:
            return
        self._note_spanning(transaction.footprint, "a transaction with {}")
        if len(transaction.examples) > 1:
            self.findings.add("MULTI", TWO_DATABASES, "; ".join(transaction.examples.values()))


def _unquoted(text: bytes) -> list[bytes]:
    """Split a line of MONITOR into the command's arguments. `text`: the quoted arguments, without the first quote."""
    if b"\\" in text:
        argv = [arg.decode("unicode_escape").encode("latin-1") for arg in _ARG.findall(b'"' + text)]
    else:
        argv = text[:-1].split(b'" "')
    return argv[:-1] if len(argv) > 1 and _LEFT_OUT.fullmatch(argv[-1]) else argv


def _patterns_of_sort(argv: list[bytes]) -> list[bytes]:
    return [arg for option, arg in pairwise(argv[2:]) if option.lower() in (b"by", b"get")]


def _name_of_script(name: bytes, argv: list[bytes]) -> str:
    if name.startswith(b"fcall"):
        return f"function {shown_args(argv[1:2])}"
    digest = argv[1].lower() if b"sha" in name else sha1(argv[1], usedforsecurity=False).hexdigest().encode()
    return f"script {shown_args([digest[:8]])}"


def watch(admin: AdminClient, addresses: Sequence[str], resharding: Resharding, seconds: float) -> Findings:
    """Watch the clients of all these members."""
    is_over = Event()

    def one(address: str) -> Findings:
        reader = MonitorReader(resharding)
        try:
            with admin.at(address).connect() as connection:
                due_s = monotonic() + seconds
                for line in connection.monitor(lambda: is_over.is_set() or monotonic() >= due_s):
                    reader.read(line)
        except RaftkvError as error:
            reader.findings.gaps.append(f"{address}: {explained(error).removeprefix(f'{address}: ')}")
        return reader.findings

    findings = Findings()
    with ThreadPoolExecutor(len(addresses)) as pool:
        try:
            for each in pool.map(one, addresses):
                findings.merge(each)
        finally:
            is_over.set()  # after Ctrl-C
    return findings
