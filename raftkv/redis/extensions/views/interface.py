"""`raftkv.View`, which an extension implements, and `raftkv.KeyReader`, with which a view reads keys."""

from abc import ABC, abstractmethod
from collections.abc import Callable, Generator, Iterable, Mapping
from contextlib import AbstractContextManager
from typing import Any, NamedTuple, TypeVar

from raftkv.machine.query_memory import QueryMemory
from raftkv.redis.engine.database import Database
from raftkv.redis.extensions.value_types import ValueType
from raftkv.redis.types.hash.value import Hash
from raftkv.redis.types.module.value import ModuleValue

T = TypeVar("T")

Steps = Generator[Any, Any, T]
"""A generator that returns a T. A bare ``yield`` lets other clients run, so yield after about a millisecond."""


class View(ABC):
    """Data that one member derives from the keys of its shard, for one catalog entry. It need not be deterministic.

    A view starts empty. The member replaces it after a flush, and if `update` or `maintain` raises an exception.
    """

    prefixes: tuple[bytes, ...] = (b"",)
    """The view is updated only for keys with one of these prefixes. Set it in the constructor."""

    on_timer: Callable[[Any], Steps[None]] | None = None
    """A procedure that each member with the view runs about once a second. Its `ClientHandle` has all permissions, and
    may write. The timers of the member's other views wait for it."""

    @abstractmethod
    def update(self, key: bytes) -> Steps[None] | None:
        """The key may have been created, changed or deleted. For long work, return a generator: no query, update or
        maintenance of this view runs until it ends."""

    @abstractmethod
    def query(self, request: bytes) -> Steps[bytes | list[bytes]]:
        """Answer `ClientHandle.query`, or raise `Refused`. The view is up to date whenever the generator runs, but is
        updated during its yields. So the result must be correct for the state after the last yield.

        Return a large result as a list of parts, which are sent about a megabyte at a time.
        """

    def precedes(self, definition: bytes, /) -> bool:  # noqa: ARG002
        """The catalog entry has changed to this definition. Return whether to keep this view until the new one is
        built, if both fit into memory."""
        return False

    def can_answer_for(self, definition: bytes, request: bytes, /) -> bool:  # noqa: ARG002
        """Return whether this view answers a request to the view that it `precedes`. Otherwise the query waits."""
        return True

    def maintain(self) -> bool:
        """Do about a millisecond of background work after updates, such as compaction. Return whether more is left."""
        return False

    def size_bytes(self) -> int:
        """Return a quick estimate of the view's memory, which eviction then counts as data."""
        return 0

    def close(self) -> Steps[None] | None:
        """The view is no longer used. Return a generator to free large data in slices."""
        return None


class KeyReader:
    """Reads the current keys of a view's database in this shard. Reads do not count for eviction or statistics."""

    def __init__(self, db: Database, types: Mapping[type, ValueType], memory: QueryMemory | None = None, /) -> None:
        self.progress = 0.0
        """The fraction of the existing keys that the new view has seen. Its predecessor gets the same number."""

        self.is_out_of_memory = False
        """Whether the build has stopped at `maxmemory`. The view is then empty, and gets only partial queries."""

        self._memory = memory or QueryMemory()
        self._db = db
        self._types = types

    def query_memory(self) -> AbstractContextManager[Callable[[int], None]]:
        """Like `ClientHandle.query_memory`, for use in `View.query`."""
        return self._memory.reservation()

    def hash(self, key: bytes, fields: Iterable[bytes] | None = None) -> dict[bytes, bytes] | None:
        """Return a copy of a hash, or those of `fields` that it has. None: the key is missing or has another type."""
        members = self._hash_members(key)
        if members is None:
            return None
        if fields is None:
            return dict(members.items())
        find = members.get
        return {field: found for field in fields if (found := find(field)) is not None}

    def hash_length(self, key: bytes) -> int:
        """Return the number of fields, or 0 if the key is no hash. Check it before you copy a whole hash, which pauses
        the member for up to a microsecond per field."""
        members = self._hash_members(key)
        return 0 if members is None else len(members)

    def _hash_members(self, key: bytes) -> Any:
        value: Any = self._db.values.get(key)
        return value.members if type(value) is Hash.packed_form or isinstance(value, Hash) else None

    def get[T](self, key: bytes, cls: type[T]) -> T | None:
        """Return a copy of a value, whose class may belong to any loaded extension. None: the key is missing or has
        another type."""
        stored, kind = self._db.values.get(key), self._types.get(cls)
        if kind is None or type(stored) is not ModuleValue or stored.type_name != kind.name:
            return None
        value: T = self._types[kind.subclass or cls].from_chunks(list(stored.chunks), stored.version)
        return value


OpenView = Callable[[KeyReader, bytes, bytes], View | None]


class ViewFactory(NamedTuple):
    """The arguments of `Extension.view`."""

    open: OpenView
    imports: tuple[str, ...]
