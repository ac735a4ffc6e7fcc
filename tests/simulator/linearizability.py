"""Checks whether the clients' history is linearizable: whether one single copy of the data could have given the same
replies.

For that, each operation needs one moment between its request and its answer, so that executing all operations in the
order of these moments gives exactly the replies that the clients saw. Keys do not depend on each other, so each key is
checked alone.

  client 1   |-- SET a 1 --|
  client 2         |---- GET a -> 1 ----|            linearizable: SET, then GET
  client 3                                |-- GET a -> nothing --|      not linearizable: nobody has deleted the key

The algorithm is the search of Wing and Gong, with Lowe's improvement: it remembers which states have failed. It places
one operation after the other. The next operation must have been requested before the first answer among the operations
that are not placed yet. An operation of unknown outcome has no answer, so it may be placed anywhere after its request,
or nowhere. These are tried last, because most of them had no effect. Of several equal ones only the oldest is tried.
A state is skipped if the search has reached it with only some of the same unknown operations: that left more choices.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence

import msgspec

from raftkv.commands.command import Kind
from raftkv.testing.failure import RuleBroken
from tests.simulator.history import Operation, Outcome
from tests.simulator.key_model import INITIAL, States, key_of, step

NEVER_US = 1 << 62
SEARCH_MAX = 300_000
"""The search gives up after this many placements. This is reported as a failure with a text of its own."""


class KeyOperation(msgspec.Struct, frozen=True):
    """The part of an operation that concerns one key. When the outcome is unknown, `replies` is None and `returned_us`
    is NEVER_US."""

    number: int
    invoked_us: int
    returned_us: int
    commands: tuple[tuple[bytes, ...], ...]
    replies: tuple[object, ...] | None


def check_history(operations: Sequence[Operation]) -> None:
    """Raises RuleBroken when no order explains the replies about some key."""
    for key, of_key in sorted(split_by_key(operations).items()):
        if not is_linearizable(of_key):
            raise RuleBroken("linearizability", f"key {key!r}: no order explains\n{_table(of_key)}")


def split_by_key(operations: Sequence[Operation]) -> dict[bytes, list[KeyOperation]]:
    """Return the operations of each key, without those that certainly had no effect."""
    keys: dict[bytes, list[KeyOperation]] = {}
    for operation in operations:
        if operation.is_part or isinstance(operation.database, list):
            continue  # the whole is in the history as one operation
        known = operation.outcome is Outcome.OK
        if operation.outcome is Outcome.NOT_DONE or (not known and operation.kind is not Kind.WRITE):
            continue
        positions: dict[bytes, list[int]] = {}
        for position, argv in enumerate(operation.commands):
            positions.setdefault(b"%d/%b" % (operation.database, key_of(argv)), []).append(position)
        for key, at in positions.items():
            part = KeyOperation(
                operation.number,
                operation.invoked_us,
                operation.returned_us if known else NEVER_US,
                tuple(tuple(operation.commands[p]) for p in at),
                tuple(operation.replies[p] for p in at) if known else None,
            )
            keys.setdefault(key, []).append(part)
    return keys


def is_linearizable(operations: Sequence[KeyOperation]) -> bool:
    """Return whether some order explains the replies. The first search leaves out operations of unknown outcome whose
    value appears in no reply. This is allowed, because such an operation may never have been executed."""
    seen = b"\n".join(repr(op.replies).encode() for op in operations if op.replies is not None)
    traced = [op for op in operations if op.replies is not None or _may_have_been_seen(op, seen)]
    unseen = [_without_values(op) for op in operations if op.replies is None and not _may_have_been_seen(op, seen)]
    return _search(traced) or (bool(unseen) and _search(traced + unseen))


def _without_values(operation: KeyOperation) -> KeyOperation:
    """Of a value that no reply shows, only the length matters. The model does not know the length of a time to live.
    So most such operations become equal, and the search need not try all their combinations."""
    commands = tuple(
        (*argv[:2], b"?" * len(argv[2]), *(b"?" for _ in argv[3:])) if argv[2:] and not argv[2].isdigit() else argv
        for argv in operation.commands  # a number stays, because INCR may count on from it
    )
    return msgspec.structs.replace(operation, commands=commands)


def _may_have_been_seen(operation: KeyOperation, seen: bytes) -> bool:
    """Return whether some reply may show the effect of this operation. Written values are unique and longer than two
    bytes, so they are searched for in the replies. Commands that write no value (INCR, DEL) always count as seen."""
    tokens = [argv[-1] if argv[0] != b"SET" else argv[min(2, len(argv) - 1)] for argv in operation.commands]
    return any(len(argv) < 3 and argv[0] != b"SET" for argv in operation.commands) or any(t in seen for t in tokens)


class _Search:
    def __init__(self, operations: Sequence[KeyOperation]) -> None:
        self.known = sorted((op for op in operations if op.replies is not None), key=lambda op: op.invoked_us)
        self.unknown = sorted((op for op in operations if op.replies is None), key=lambda op: op.invoked_us)
        self.operations = [*self.known, *self.unknown]
        self.all_known = (1 << len(self.known)) - 1
        self._final_read = self._find_final_read()

    def _find_final_read(self) -> tuple[int, bytes]:
        """For a key that is only appended to: return the position and the value of the last read. Every earlier value
        must be a beginning of this one. That shortens the search when many appends have an unknown outcome."""
        names = {argv[0] for op in self.operations for argv in op.commands}
        if names <= {b"APPEND", b"GET", b"STRLEN"}:
            for position in range(len(self.known) - 1, -1, -1):
                op = self.known[position]
                if op.commands[-1][0] == b"GET" and op.replies is not None and isinstance(op.replies[-1], bytes):
                    return position, op.replies[-1]
        return -1, b""

    def is_dead_end(self, placed: int, states: States) -> bool:
        """Return whether the states cannot lead to the value of the last read."""
        position, value = self._final_read
        if position < 0 or placed >> position & 1:
            return False
        return not any(value.startswith(held or b"") for held, expires in states if not expires)

    def candidates(self, placed: int) -> Iterator[int]:
        """Yield the positions in `operations` that may come next. `placed` is the bit set of those that are placed
        already."""
        first_answer_us = NEVER_US
        open_now = []
        missing = self.all_known & ~placed
        position = (missing & -missing).bit_length() - 1
        while position < len(self.known):
            op = self.known[position]
            if op.invoked_us > first_answer_us:
                break
            if not placed >> position & 1:
                open_now.append(position)
                first_answer_us = min(first_answer_us, op.returned_us)
            position += 1
        yield from (p for p in open_now if self.known[p].invoked_us <= first_answer_us)
        tried = set()
        for position, op in enumerate(self.unknown, len(self.known)):
            if op.invoked_us > first_answer_us:
                break
            if not placed >> position & 1 and op.commands not in tried:
                tried.add(op.commands)
                yield position


def _search(operations: Sequence[KeyOperation]) -> bool:
    search = _Search(operations)
    reached: defaultdict[tuple[int, States], list[int]] = defaultdict(list)
    stack = [(0, INITIAL, search.candidates(0))] if search.all_known else []
    tries = 0
    while stack:
        placed, states, candidates = stack[-1]
        for position in candidates:
            op = search.operations[position]
            after = step(states, [list(argv) for argv in op.commands], op.replies)
            now_placed = placed | 1 << position
            if not after or search.is_dead_end(now_placed, after):
                continue
            earlier = reached[now_placed & search.all_known, after]
            if any(each & now_placed == each for each in earlier):
                continue
            if now_placed & search.all_known == search.all_known:
                return True
            tries += 1
            if tries > SEARCH_MAX:
                raise RuleBroken(
                    "linearizability", f"gave up the search after {SEARCH_MAX} placements\n{_table(operations)}"
                )
            earlier.append(now_placed)
            stack.append((now_placed, after, search.candidates(now_placed)))
            break
        else:
            stack.pop()
    return not search.all_known


def _table(operations: Sequence[KeyOperation]) -> str:
    lines = []
    for op in sorted(operations, key=lambda op: op.invoked_us):
        until = "?" if op.replies is None else f"{op.returned_us / 1e6:.6f}"
        commands = "; ".join(b" ".join(argv).decode() for argv in op.commands)
        answer = "unknown" if op.replies is None else ", ".join(map(repr, op.replies))
        lines.append(f"  #{op.number:<5} {op.invoked_us / 1e6:.6f} .. {until:>10}  {commands} -> {answer}")
    return "\n".join(lines)
