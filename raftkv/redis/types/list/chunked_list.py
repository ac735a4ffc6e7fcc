"""A long list of byte strings, with cheap ends and an affordable middle.

A Python list moves all its elements for each one that comes or goes at the front. A deque is slow in the middle. So the
elements lie in chunks of at most CHUNK_MAX:

    chunks    [a b c ...][k l m ...][x y z]

A change at one end touches one chunk only. To find an index, the lengths of the chunks are added up from the nearer
end. This takes 40 microseconds for the middle of a million elements.

A copy, also of a part, shares its chunks with the original, except those at its ends. Each of the two lists copies a
shared chunk before its first change there. A full copy would touch every element to count the new reference: 60
milliseconds for a million.
"""

from collections.abc import Callable, Iterable, Iterator
from itertools import chain, islice
from typing import Final

from raftkv.redis.engine.lazy_free import free_parts_later
from raftkv.redis.engine.sizes import block_bytes

CHUNK_MAX: Final = 512
_FEW: Final = 4
"""Up to this many elements of a chunk are removed one by one. This is faster than to make a new chunk."""

_Chunk = list[bytes]


def _in_chunks(elements: Iterable[bytes]) -> list[_Chunk]:
    source, chunks = iter(elements), []
    while chunk := list(islice(source, CHUNK_MAX)):
        chunks.append(chunk)
    return chunks


class ChunkedList:
    """No chunk is ever empty. An index counts from the left, and must be within the list."""

    __slots__ = ("_chunks", "_length", "_shared")

    def __init__(self, elements: Iterable[bytes] = ()) -> None:
        self._chunks: list[_Chunk] = []  # `__del__` needs it, even if reading the elements raises
        self._chunks = _in_chunks(elements)
        self._length = sum(map(len, self._chunks))
        self._shared: set[int] | None = None
        """Ids of the chunks that another list may also use. If there are none, this is None: an empty set would take as
        much memory as a short list. To save memory, the ids of removed chunks are removed, too."""

    def __len__(self) -> int:
        return self._length

    def __del__(self, free_parts_later: Callable[[list[_Chunk]], None] = free_parts_later) -> None:
        # The function is bound as a default, because the module's names may be gone when the process ends.
        free_parts_later(self._chunks)

    def __iter__(self) -> Iterator[bytes]:
        return chain.from_iterable(self._chunks)

    def __reversed__(self) -> Iterator[bytes]:
        return chain.from_iterable(map(reversed, reversed(self._chunks)))

    def copy(self) -> ChunkedList:
        return self.part(0, self._length) if self._length else ChunkedList()

    def part(self, start: int, stop: int) -> ChunkedList:
        """Return an independent list with the elements from `start` up to, but not including, `stop`."""
        part = ChunkedList()
        part._chunks = self._cut(*self._find(start), *self._find(stop - 1))
        part._length = stop - start
        if shared := set(map(id, part._chunks[1:-1])):
            part._shared = shared
            self._shared = shared if self._shared is None else self._shared | shared
        return part

    def _cut(self, first: int, place: int, last: int, last_place: int) -> list[_Chunk]:
        """Return the chunks from one element up to and including another. The first and the last chunk are copies."""
        kept = self._chunks[first : last + 1]
        kept[-1] = kept[-1][: last_place + 1]
        kept[0] = kept[0][place:]
        return kept

    def _own(self, number: int) -> _Chunk:
        """Return a chunk that may be changed. A shared one is copied first."""
        chunk = self._chunks[number]
        if self._shared and id(chunk) in self._shared:
            self._shared.discard(id(chunk))
            chunk = self._chunks[number] = chunk.copy()
        return chunk

    # Ends

    def push_left(self, element: bytes) -> None:
        chunks = self._chunks
        if chunks and len(chunks[0]) < CHUNK_MAX:
            self._own(0).insert(0, element)
        else:
            chunks.insert(0, [element])
        self._length += 1

    def push_right(self, element: bytes) -> None:
        chunks = self._chunks
        if chunks and len(chunks[-1]) < CHUNK_MAX:
            self._own(-1).append(element)
        else:
            chunks.append([element])
        self._length += 1

    def extend_left(self, elements: list[bytes]) -> None:
        chunks = self._chunks
        if chunks and len(chunks[0]) + len(elements) <= CHUNK_MAX:
            self._own(0)[:0] = elements[::-1]
        else:
            chunks[:0] = _in_chunks(reversed(elements))
        self._length += len(elements)

    def extend_right(self, elements: list[bytes]) -> None:
        chunks = self._chunks
        if chunks and len(chunks[-1]) + len(elements) <= CHUNK_MAX:
            self._own(-1).extend(elements)
        else:
            chunks += _in_chunks(elements)
        self._length += len(elements)

    def pop_left(self) -> bytes:
        return self._pop(0)

    def pop_right(self) -> bytes:
        return self._pop(-1)

    def _pop(self, end: int) -> bytes:
        chunk = self._own(end) if self._shared else self._chunks[end]
        element = chunk.pop(end)
        if not chunk:
            del self._chunks[end]
        self._length -= 1
        return element

    # Middle

    def get(self, index: int) -> bytes:
        number, place = self._find(index)
        return self._chunks[number][place]

    def set(self, index: int, element: bytes) -> None:
        number, place = self._find(index)
        self._own(number)[place] = element

    def insert(self, index: int, element: bytes) -> None:
        """Insert before the element at `index`, or at the end if `index` is the length."""
        if index == self._length:
            self.push_right(element)
            return
        number, place = self._find(index)
        chunk = self._own(number)
        chunk.insert(place, element)
        self._length += 1
        if len(chunk) > CHUNK_MAX:
            self._chunks[number : number + 1] = [chunk[: CHUNK_MAX // 2], chunk[CHUNK_MAX // 2 :]]

    def range(self, start: int, stop: int) -> list[bytes]:
        """Return the elements from `start` up to, but not including, `stop`. It must hold that 0 <= start < stop <=
        length."""
        number, place = self._find(start)
        found = self._chunks[number][place : place + stop - start]
        while len(found) < stop - start:
            number += 1
            found += self._chunks[number][: stop - start - len(found)]
        return found

    def trim(self, start: int, stop: int) -> None:
        """Keep only the elements that `range` would return."""
        if stop - start == self._length:
            return
        first, place = self._find(start)
        last, last_place = self._find(stop - 1)
        gone = self._chunks[: first + 1] + self._chunks[last:]
        self._chunks = self._cut(first, place, last, last_place)
        self._length = stop - start
        if self._shared:
            self._shared.difference_update(map(id, gone))
        free_parts_later(gone)

    def remove(self, element: bytes, most: int, *, from_right: bool) -> tuple[int, int]:
        """Remove elements that equal `element`, at most `most` of them. Return how many were removed, and how many
        were searched. Neither depends on the sizes of the chunks, which differ between members."""
        chunks = self._chunks
        removed = kept = distance = number = 0
        numbers = range(len(chunks))
        for number in reversed(numbers) if from_right else numbers:
            found = chunks[number].count(element) if most - removed > _FEW else 0
            if _FEW < found < most - removed:
                chunks[number] = [each for each in self._own(number) if each != element]
                removed += found
            while removed < most and element in chunks[number]:
                chunk = self._own(number)
                distance = (chunk[::-1] if from_right else chunk).index(element)
                del chunk[-1 - distance if from_right else distance]
                removed += 1
            if removed == most:
                kept += distance
                break
            kept += len(chunks[number])
        if removed:
            searched = slice(number, None) if from_right else slice(number + 1)
            chunks[searched] = filter(None, chunks[searched])
            self._length -= removed
        return removed, removed + kept

    def places_of(self, element: bytes, most: int, *, from_right: bool = False) -> Iterator[int]:
        """Yield the places of all elements that equal `element`, among the first `most` elements from one end. Places
        count from this end."""
        before = 0
        for chunk in reversed(self._chunks) if from_right else self._chunks:
            if before >= most:
                break
            if element in chunk:  # this is much quicker than to look at each element here
                for place, each in enumerate(reversed(chunk) if from_right else chunk, before):
                    if each == element and place < most:
                        yield place
            before += len(chunk)

    def _find(self, index: int) -> tuple[int, int]:
        """Return (number of the chunk, place in this chunk)."""
        chunks = self._chunks
        if index < self._length // 2:
            for number, chunk in enumerate(chunks):
                if index < len(chunk):
                    return number, index
                index -= len(chunk)
        left = self._length
        for number in range(len(chunks) - 1, -1, -1):
            left -= len(chunks[number])
            if index >= left:
                return number, index - left
        raise IndexError(index)

    def size_bytes(self, samples: int) -> int:
        """Estimate the memory from the first `samples` elements, or from all if that is 0. See
        `Collection.size_bytes`."""
        looked_at = min(samples, self._length) or self._length
        each = sum(map(block_bytes, islice(self, looked_at))) / max(1, looked_at)
        chunks = self._chunks
        lists = len(chunks) * block_bytes(chunks[len(chunks) // 2]) if chunks else 0
        own = block_bytes(self) + block_bytes(chunks) + block_bytes(self._shared)
        return own + lists + int(each * self._length)
