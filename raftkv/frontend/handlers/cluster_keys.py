"""CLUSTER COUNTKEYSINSLOT, GETKEYSINSLOT and SLOT-STATS: the keys of slots, from this member's memory.

Redis keeps an index by slot, which every write pays for. Here the keys are looked for when somebody asks, which is
rare. A walk over all keys takes one slice of some milliseconds in each tick, and a member does one walk at a time. So
nobody is delayed by more than a slice. A million keys take about a second and a half.

The walk covers the keys that existed when it began, and leaves out those that are gone when it reaches them.
"""

from collections import Counter
from collections.abc import Callable, Iterator
from itertools import islice
from typing import Final

from raftkv.commands.keys import SLOTS, hash_slot
from raftkv.commands.numbers import parse_integer
from raftkv.commands.refusals import SYNTAX, Refused, wrong_words
from raftkv.commands.replies import Error, LazyItems, Reply
from raftkv.commands.slots import slots_in
from raftkv.frontend.frontend import MUST_NOT_WAIT, ClientState
from raftkv.frontend.no_reply import NO_REPLY, NoReply
from raftkv.frontend.parts.usage import BYTES_IN, BYTES_OUT, TIME_NS
from raftkv.frontend.shards import DATABASE, own_slots
from raftkv.redis.handlers.arguments import integer

SLICE_KEYS: Final = 8192
"""About three milliseconds."""

INVALID_SLOT: Final = Error("ERR Invalid slot")
INVALID_SLOT_OR_COUNT: Final = Error("ERR Invalid slot or number of keys")
REPEATED: Final = Error("ERR Multiple filters of the same type are disallowed.")

_MEASURED: Final = {
    b"cpu-usec": (TIME_NS, 1000),
    b"network-bytes-in": (BYTES_IN, 1),
    b"network-bytes-out": (BYTES_OUT, 1),
}
"""Field of SLOT-STATS -> its position in `Usage.slots`, and its unit there."""


def slot_in(arg: bytes) -> int:
    """Parse a slot number. Raises Refused."""
    slot = parse_integer(arg)
    if slot is None or not 0 <= slot < SLOTS:
        raise Refused(Error("ERR Invalid or out of range slot"))
    return slot


def count_keys_in_slot(client: ClientState, argv: list[bytes]) -> Reply | NoReply:
    slot = integer(argv[2])
    if not 0 <= slot < SLOTS:
        return INVALID_SLOT
    walk = KeyWalk(client, slot, None)
    return walk.begin(lambda: len(walk.found))


def get_keys_in_slot(client: ClientState, argv: list[bytes]) -> Reply | NoReply:
    slot, count = integer(argv[2]), integer(argv[3])
    if not 0 <= slot < SLOTS or count < 0:
        return INVALID_SLOT_OR_COUNT
    walk = KeyWalk(client, slot, count)
    return walk.begin(lambda: list(walk.found))


def slot_stats(client: ClientState, argv: list[bytes]) -> Reply | NoReply:
    walk, frontend = KeyWalk(client, None, None), client.frontend
    fields = [b"key-count", *(_MEASURED if frontend.settings.log.slot_stats else ())]
    mode, metric = argv[2].lower(), argv[3].lower()
    if mode == b"slotsrange" and len(argv) == 5:
        first, last = slot_in(argv[3]), slot_in(argv[4])
        if first > last:
            return Error(f"ERR Start slot number {first} is greater than end slot number {last}")
        slots, limit, sign = range(first, last + 1), SLOTS, 0
    elif mode != b"orderby":
        return wrong_words("CLUSTER", argv[1])
    elif metric not in fields:
        return Error("ERR Unrecognized sort metric for ORDERBY.")
    else:
        slots, (limit, sign) = range(SLOTS), _read_order(argv[4:])

    def figure(slot: int, field: bytes) -> int:
        if field not in _MEASURED:
            return walk.counts[slot]
        position, unit = _MEASURED[field]
        return frontend.usage.slots[slot][position] // unit if slot in frontend.usage.slots else 0

    def answer() -> Reply:
        shown = [slot for slot in slots_in(own_slots(frontend)) if slot in slots]
        if sign:
            shown = sorted(shown, key=lambda slot: sign * figure(slot, metric))[:limit]
        return LazyItems(len(shown), lambda: ([slot, {each: figure(slot, each) for each in fields}] for slot in shown))

    return walk.begin(answer)


def _read_order(args: list[bytes]) -> tuple[int, int]:
    """Return the LIMIT, and 1 for ASC or -1 for DESC. Raises Refused."""
    limit = sign = 0
    left = iter(args)
    for arg in map(bytes.lower, left):
        if arg in (b"asc", b"desc"):
            is_repeated, sign = sign, 1 if arg == b"asc" else -1
        elif arg == b"limit" and (text := next(left, None)) is not None:
            is_repeated, limit = limit, parse_integer(text) or 0
            if not 1 <= limit <= SLOTS:
                raise Refused(Error(f"ERR Limit has to lie in between 1 and {SLOTS} (maximum number of slots)."))
        else:
            raise Refused(SYNTAX)
        if is_repeated:
            raise Refused(REPEATED)
    return limit or SLOTS, sign or -1


class KeyWalk:
    """Looks for the keys of `slot`, at most `limit` of them. None: all. Without a slot, counts the keys of each one."""

    def __init__(self, client: ClientState, slot: int | None, limit: int | None) -> None:
        self.client = client
        self.counts: Counter[int] = Counter()
        self.found: list[bytes] = []
        self._slot = slot
        self._limit = limit
        self._left: Iterator[bytes] = iter(())

    def begin(self, answer: Callable[[], Reply]) -> Reply | NoReply:
        """Reply with `answer()` when the walk is over. Return the result from a handler."""
        reply = self.client.answer_when(lambda: answer() if self._scan_slice() else NO_REPLY)
        if reply is MUST_NOT_WAIT and self.client.frontend.key_walker is self.client:
            # Nobody continues this walk, and the next one would wait until the client is gone.
            self.client.frontend.key_walker = None
        return reply

    def _scan_slice(self) -> bool:
        """Look through one slice. Returns whether it was the last."""
        frontend = self.client.frontend
        if frontend.key_walker is not self.client:
            if frontend.key_walker is not None and not frontend.key_walker.closed:
                return False
            frontend.key_walker = self.client
            self._left = frontend.replica.machine_info.list_keys(DATABASE)
        keys = list(islice(self._left, SLICE_KEYS))
        self._look_at(keys)
        is_over = len(keys) < SLICE_KEYS or len(self.found) == self._limit
        if is_over:
            frontend.key_walker, self._left = None, iter(())
        return is_over

    def _look_at(self, keys: list[bytes]) -> None:
        slot, existing_keys = self._slot, self.client.frontend.replica.machine_info.existing_keys
        if slot is None:
            self.counts.update(map(hash_slot, existing_keys(DATABASE, keys)))
            return
        self.found += existing_keys(DATABASE, [key for key in keys if hash_slot(key) == slot])
        if self._limit is not None:
            del self.found[self._limit :]
