"""Collections whose members may have deadlines: the fields of a hash, and the members of a set. A hash or a set takes
this form with its first deadline, so others pay nothing.

Deadlines are like those of keys (engine/deadlines.py). A member has *expired* if the last applied entry has reached its
deadline. It is a part of the state until an entry removes it (engine/member_expiry.py). Meanwhile, reads get a `Living`
collection, which hides it.
"""

from abc import abstractmethod
from collections.abc import Callable, Container, Iterator, Mapping, MutableMapping
from random import Random
from typing import TYPE_CHECKING, Any, ClassVar, Final, Protocol, Self, cast

from raftkv.redis.engine.deadlines import RELATIVE_MS_MIN, Now, count_absolute, first_names, is_absolute
from raftkv.redis.engine.overlay import Overlay, with_frozen_view
from raftkv.redis.engine.sizes import block_bytes
from raftkv.redis.engine.tables import HashTable, copy_of, deadline_bytes, free_mapping_later, grown
from raftkv.redis.engine.values import LISTED_MAX, later
from raftkv.redis.types.dict_collection import DictCollection
from raftkv.redis.types.order import PAIR_BYTES, Order

if TYPE_CHECKING:
    _Collection = DictCollection[Any]
else:
    _Collection = object  # `isinstance` is slow for abstract classes, and a snapshot asks it for each key

EXPIRING_SLOTS: Final = ("_by_deadline", "deadlines", "entry", "queue")
LIVING_SLOTS: Final = ("_listed", "_living", "_whole", "deadlines")
"""For the subclasses of the two mixins. Only one base of a class can have slots."""

DATE_MS_MAX: Final = 2**46 - 1
"""The latest end of a member, as in Redis: in the year 4199."""

UNORDERED_MAX: Final = 32
"""Up to this many deadlines are searched, and need no memory for an order. This limit is no part of the state."""

_PASSED_PER_UNIT: Final = 3
"""How many expired members a read passes over in one cost unit."""

_DRAW_COST: Final = 8
_DRAWS_MAX: Final = 100
"""How often a member is drawn, if the drawn ones have expired. Then the others are listed."""


QueueEntry = tuple[bytes, int] | tuple[bytes, int, int]
"""The key of a collection, and its earliest deadline of each kind, in ascending order."""


class Queue(Protocol):
    """What a collection needs of its `ExpiryQueue`."""

    def enter(self, key: bytes, value: Expiring) -> QueueEntry: ...
    def leave(self, entry: QueueEntry) -> None: ...


class Expiring(_Collection):
    """A mixin for a `DictCollection`. `put` keeps the deadline of a member, and `discard` removes it.

    deadlines: member -> deadline. Anybody may read it. Its order is no part of the state.
    queue, entry: the `ExpiryQueue` that has this collection, and its entry there; None if there is none.
    """

    if not TYPE_CHECKING:
        __slots__ = ()

    letter: ClassVar[str]
    """The class of its keyspace notifications. The names of its commands and events begin with it, too."""

    def __init__(
        self,
        members: MutableMapping[bytes, Any] | None = None,
        deadlines: MutableMapping[bytes, int] | None = None,
        *,
        is_compact: bool = True,
    ) -> None:
        super().__init__(members, is_compact=is_compact)
        self.deadlines: MutableMapping[bytes, int] = {} if deadlines is None else grown(deadlines)
        self.queue: Queue | None = None
        self.entry: QueueEntry | None = None
        self._by_deadline: Order | None = None
        """(deadline, member) in order, if there are many."""

        if len(self.deadlines) > UNORDERED_MAX:
            self._by_deadline = Order(self.deadlines)

    @classmethod
    def in_place_of(cls, plain: DictCollection[Any]) -> Self:
        """Return a collection with the members of `plain`, which becomes empty."""
        made = cls(is_compact=plain.is_compact)
        made.members, plain.members = plain.members, made.members
        made._index, plain._index = plain._index, None
        return made

    def __del__(self, free_later: Callable[[MutableMapping[bytes, Any]], None] = free_mapping_later) -> None:
        self.leave_queue()
        for table in (self.members, self.deadlines):
            free_later(table)

    @abstractmethod
    def living(self, now: Now, expired: int, spend: Callable[[int], None]) -> Living:
        """Return the view that hides the expired members."""

    def deadline_text(self, name: bytes) -> bytes:
        """Return the piece with the deadline of a member. It is empty if there is none."""
        return b"%d" % self.deadlines[name] if name in self.deadlines else b""

    # Deadlines

    def expire_at(self, member: bytes, deadline_ms: int) -> None:
        """Set the deadline of an existing member. Then call `Database.note_deadlines`."""
        deadlines, order = self.deadlines, self._by_deadline
        if member not in deadlines:
            if type(self.members) is HashTable:
                member = self.members.stored_key(member)
                self.deadlines = deadlines = grown(deadlines)
            else:
                member = _SameName(member).stored_in(self.members)
            if order is not None:
                order.put(deadline_ms, member)
        elif order is not None:
            order.move(deadlines[member], deadline_ms, member)
        deadlines[member] = deadline_ms
        if order is None and len(deadlines) > UNORDERED_MAX:
            self._by_deadline = Order(dict(deadlines))

    def persist(self, member: bytes) -> bool:
        """Remove the deadline of a member. Return whether it had one."""
        deadline_ms = self.deadlines.pop(member, None)
        if deadline_ms is None:
            return False
        if self._by_deadline is not None:
            self._by_deadline.take(deadline_ms, member)
        if self.entry is not None and deadline_ms in (self.entry[1], self.entry[-1]):
            self._tell_queue()
        return True

    def discard(self, name: bytes) -> bool:
        self.persist(name)
        return super().discard(name)

    def is_entered(self, deadline_ms: int, key: bytes) -> bool:
        return self.entry is not None and self.entry[0] == key and deadline_ms in (self.entry[1], self.entry[-1])

    def leave_queue(self) -> None:
        if self.queue is not None and self.entry is not None:
            self.queue.leave(self.entry)
            self.queue = self.entry = None

    def _tell_queue(self) -> None:
        """The first deadline may be gone."""
        if not self.deadlines:
            self.leave_queue()
        elif self.queue is not None and self.entry is not None:
            self.queue.enter(self.entry[0], self)

    def queue_entry(self, key: bytes) -> QueueEntry:
        """There must be a deadline."""
        order = self._by_deadline
        first_ms = min(self.deadlines.values()) if order is None else int(order.pairs(0, 1)[0][0])
        if first_ms >= RELATIVE_MS_MIN:
            return key, first_ms
        if order is None:
            relative_ms = min((each for each in self.deadlines.values() if not is_absolute(each)), default=None)
        else:
            split = count_absolute(order)
            relative_ms = int(order.pairs(split, split + 1)[0][0]) if split < len(order) else None
        return (key, first_ms) if relative_ms is None else (key, first_ms, relative_ms)

    def count_expired(self, now: Now) -> int:
        if self._by_deadline is None:
            now_ms = now.time_ms
            return len([each for each in self.deadlines.values() if each <= now_ms and now.has_reached(each)])
        return sum(map(len, now.reached(self._by_deadline)))

    def all_expired(self, now: Now) -> bool:
        """Whether all members have expired."""
        return len(self.deadlines) == len(self.members) == self.count_expired(now)

    def remove_expired(self, now: Now, most: int) -> list[bytes]:
        """Remove at most `most` expired members, in the order of (deadline, member). Return them."""
        if self._by_deadline is None:
            pairs = sorted([(each, member) for member, each in self.deadlines.items() if now.has_reached(each)])
            members = [member for _, member in pairs[:most]]
        else:
            dated, timed = now.reached(self._by_deadline)
            members = first_names(self._by_deadline, (dated, timed), most)
            self._by_deadline.cut(timed.start, timed.start + max(0, len(members) - len(dated)))
            self._by_deadline.cut(0, min(len(members), len(dated)))
        deadlines, discard = self.deadlines, super().discard
        for member in members:
            del deadlines[member]
            discard(member)
        self._tell_queue()
        return members

    # As a collection

    def copy(self) -> Self:
        return type(self)(copy_of(self.members), copy_of(self.deadlines), is_compact=self.is_compact)

    def layered_copy(self) -> Self:
        """The order of the deadlines would have to be built anyway."""
        return self.copy()

    def changes_aside(self) -> int:
        return super().changes_aside() + (self.deadlines.changes_aside() if isinstance(self.deadlines, Overlay) else 0)

    def frozen_copy(self) -> Self:
        """The copy has no order, which only changes need."""
        if len(self) <= LISTED_MAX:
            frozen_copy = type(self)(dict(self.members), is_compact=self.is_compact)
            frozen_copy.deadlines = dict(self.deadlines)
            return frozen_copy
        frozen_copy = super().frozen_copy()
        self.deadlines, frozen_copy.deadlines = with_frozen_view(self.deadlines)
        return frozen_copy

    def merge_changes(self, budget: int) -> bool:
        if isinstance(self.deadlines, Overlay) and self.deadlines.merge(budget):
            self.deadlines = self.deadlines.base
        return super().merge_changes(budget) and not isinstance(self.deadlines, Overlay)

    def size_bytes(self, samples: int) -> int:
        each = deadline_bytes(self.deadlines) + (0 if self._by_deadline is None else PAIR_BYTES)
        return super().size_bytes(samples) + block_bytes(self.deadlines) + each * len(self.deadlines)

    def add_chunk(self, chunk: Self) -> None:
        super().add_chunk(chunk)
        for member, deadline_ms in chunk.deadlines.items():
            self.expire_at(member, deadline_ms)

    def shift_times(self, shift_ms: int) -> None:
        self.convert_deadlines(lambda each: later(each, shift_ms))

    def convert_deadlines(self, convert: Callable[[int], int]) -> None:
        """The value was just decoded: it has no copy, and no key holds it."""
        self.deadlines = grown({member: convert(each) for member, each in self.deadlines.items()})
        if self._by_deadline is not None:
            self._by_deadline = Order(self.deadlines)


class _SameName:
    """Finds the bytes object that a dict uses as its key, so that a second dict can share it. A copy of the name would
    cost 64 bytes or more for each member. A dict has no method for this, but a look-up passes its key to `__eq__`."""

    __slots__ = ("_name",)

    def __init__(self, name: bytes) -> None:
        self._name = name

    def stored_in(self, table: Container[object]) -> bytes:
        table.__contains__(self)
        return self._name

    def __hash__(self) -> int:
        return hash(self._name)

    def __eq__(self, key: object) -> bool:
        if key != self._name:
            return False
        self._name = key
        return True


class Living(_Collection):
    """The members that have not expired `now`, for one command that reads.

    expired: how many members have expired.
    spend: counts cost units of work. A short reply may have to pass over a million expired members.
    """

    if not TYPE_CHECKING:
        __slots__ = ()

    def __init__(self, whole: Expiring, now: Now, expired: int, spend: Callable[[int], None]) -> None:
        super().__init__(is_compact=whole.is_compact)
        self._whole = whole
        self._living = _LivingMembers(whole, now, expired, spend)
        self._listed: list[bytes] = []
        self.members = cast(MutableMapping[bytes, Any], self._living)
        self.deadlines = whole.deadlines

    @property
    def encoding(self) -> str:
        return self._whole.encoding

    def page(self, cursor: int, count: int) -> tuple[int, list[bytes]]:
        cursor, members = self._whole.page(cursor, count)
        return cursor, [member for member in members if member in self._living]

    def draw(self, generator: Random) -> bytes:
        if not self._listed:
            for _ in range(_DRAWS_MAX):
                if (member := self._whole.draw(generator)) in self._living:
                    return member
                self._living.spend(_DRAW_COST)
            self._listed = list(self._living)
        return generator.choice(self._listed)

    def size_bytes(self, samples: int) -> int:
        return self._whole.size_bytes(samples)

    def changes_aside(self) -> int:
        return self._whole.changes_aside()

    def frozen_copy(self) -> Self:
        living = self._living
        living.spend(living.expired // _PASSED_PER_UNIT)  # now, because the copy is read when the command is over
        return type(self)(self._whole.frozen_copy(), living.now, living.expired, lambda _: None)

    def merge_changes(self, budget: int) -> bool:
        return self._whole.merge_changes(budget)


class _LivingMembers(Mapping[bytes, Any]):
    """The `members` of a `Living` collection."""

    __slots__ = ("_whole", "expired", "now", "spend")

    def __init__(self, whole: Expiring, now: Now, expired: int, spend: Callable[[int], None]) -> None:
        self._whole, self.now, self.expired, self.spend = whole, now, expired, spend

    def __getitem__(self, member: bytes) -> Any:
        if self.now.has_reached(self._whole.deadlines.get(member, self.now.time_ms + 1)):
            raise KeyError(member)
        return self._whole.members[member]

    def __len__(self) -> int:
        return len(self._whole) - self.expired

    def __iter__(self) -> Iterator[bytes]:
        self.spend(self.expired // _PASSED_PER_UNIT)
        deadline_of, now_ms, has_reached = self._whole.deadlines.get, self.now.time_ms, self.now.has_reached
        return (
            member
            for member in self._whole.members
            if (each := deadline_of(member, now_ms + 1)) > now_ms or not has_reached(each)
        )
