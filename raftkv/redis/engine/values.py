"""The values that a key can hold.

A string is a plain bytes object without a wrapper. So a small key needs only its slot in the dict and two bytes
objects. A long string becomes a `Rope` at its first edit (rope.py). Every other type is a class that derives from
`Collection`. Small collections may be stored in a packed form, which has the same methods (packed.py).

A handler gets a collection from `Database.peek_as` or `fetch_as`. It may change only a collection from `fetch_as`.
After the change it calls `Database.touch`, or `Database.touch_or_remove` if members may have gone.
"""

from abc import ABC, abstractmethod
from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Any, ClassVar, Final, Self, final

from raftkv import compiled
from raftkv.commands.numbers import INT64_MAX
from raftkv.redis.engine.deadlines import is_absolute
from raftkv.redis.types.string.rope import String


class Collection(ABC):
    """A value with members. A stored collection is never empty: the command that removes the last member also removes
    the key."""

    __slots__ = ()

    type_name: ClassVar[str]
    """The reply of TYPE."""

    packed_form: ClassVar[Any] = None
    """The class of the packed form, if there is one (packed.py)."""

    ends_waiting: ClassVar[bool] = False
    """Whether clients that wait for something from this value get an error when it is removed."""

    @property
    @abstractmethod
    def encoding(self) -> str:
        """The reply of OBJECT ENCODING. It is part of the state. As in Redis, it changes when the collection grows
        beyond a threshold, but not back when members go or thresholds change."""

    @abstractmethod
    def size_bytes(self, samples: int) -> int:
        """Estimate the memory of the collection from this many of its members. 0 means all members."""

    @abstractmethod
    def copy(self) -> Self:
        """Return an independent value with equal content."""

    def changes_aside(self) -> int:
        """Return how many changes a frozen copy has to copy, because earlier copies still exist."""
        return 0

    def frozen_copy(self) -> Self:
        """Return a copy for reading only. It stays the same while commands change the original, and can be read piece
        by piece.

        Types that may be very large share unchanged parts with the copy, because a full copy would stop the member.
        Only `Keyspace.frozen_copy` may call this.
        """
        return self.copy()

    def merge_changes(self, budget: int) -> bool:  # noqa: ARG002
        """Merge at most `budget` of the changes that were kept aside because of a frozen copy. Return True if no change
        is left and nobody reads the frozen copy any more."""
        return True

    @abstractmethod
    def digest_parts(self) -> Iterable[bytes]:
        """Return the content as bytes for `state_hash`. It must be equal on all members, whatever the order of
        insertion was."""

    @abstractmethod
    def __len__(self) -> int:
        """Return the number of members."""

    @abstractmethod
    def pieces(self) -> Iterable[bytes]:
        """Return the whole state for a snapshot, including the encoding: about one or two pieces for each member,
        produced one by one.

        The pieces and their order must be equal on all members of the cluster, also on one that was restored from a
        snapshot. RAFT.VERIFY hashes them.
        """

    @classmethod
    @abstractmethod
    def from_pieces(cls, pieces: list[bytes]) -> Self:
        """Return the value from the result of `pieces`, in the same order."""


class Splittable(Collection):
    """A collection that can be decoded chunk by chunk: its header and the pieces of any whole members form a value.
    The target of a slot move decodes any other collection in one step, however large it is."""

    __slots__ = ()

    header_pieces: ClassVar[int] = 0
    """How many pieces come before those of the first member."""

    pieces_per_member: ClassVar[int] = 1

    @abstractmethod
    def add_chunk(self, chunk: Self) -> None:
        """Append the members of the next chunk."""


class WithTimes(Collection):
    """A collection that stores running times. Each group has its own running time, so they are shifted when the value
    goes to another group."""

    __slots__ = ()

    @abstractmethod
    def shift_times(self, shift_ms: int) -> None:
        """Add `shift_ms` to all stored times. The value was just decoded: it has no copy, and no key holds it."""


def later(time_ms: int, shift_ms: int) -> int:
    """Shift a running time. An absolute deadline stays."""
    return time_ms if is_absolute(time_ms) else min(time_ms + shift_ms, INT64_MAX)


LISTED_MAX: Final = 1024
"""A reply with at most this many members is a plain list, which takes 8 microseconds. Longer replies are lazy
(`Keyspace.lazy_items`), because one turn may bring a thousand of them."""

Value = String | Collection

if TYPE_CHECKING:

    @final
    class Packed:
        """A small collection in one block of memory (packed.py). It has the methods of its type."""

        type_name: str
        encoding: str
        members: Mapping[bytes, Any]

        def __len__(self) -> int: ...
        def pieces(self) -> list[bytes]: ...
        def digest_parts(self) -> Iterable[bytes]: ...
        def copy(self) -> Self: ...
        def size_bytes(self, samples: int) -> int: ...

else:
    Packed = getattr(compiled.module("packed"), "Packed", type("Packed", (), {}))

Stored = Value | Packed
"""A value in the form in which its database has it."""


def is_same(one: Stored | None, other: Stored | None) -> bool:
    """Like ``is``, for the results of two look-ups. Each may return another copy of a string (tables.py)."""
    return one is other or (type(one) is type(other) is bytes and one == other)


def type_name(value: Stored | None) -> str:
    """Return the type as TYPE replies it: "none" for a missing key."""
    if value is None:
        return "none"
    return "string" if isinstance(value, bytes) else value.type_name
