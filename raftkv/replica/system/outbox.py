"""The outbox: durable effects that were perhaps not executed yet. A part of the replicated state; see
`replica/parts/effects.py`."""

from collections.abc import Iterable, Iterator
from hashlib import blake2b
from typing import Any, Final

import msgspec
from sortedcontainers import SortedList

from raftkv.machine.interface import Context, Effect
from raftkv.replica.system.formats import FORMAT_0_10

_NUMBERS_PER_ENTRY: Final = 2**64
_encode = msgspec.msgpack.Encoder().encode


def ids_of_effects(context: Context, data_format: int) -> list[str]:
    """Return the IDs of an entry's effects. `data_format`: the group's format after the entry.

    A restored cluster uses log indexes again. So the numbers count from a hash of the entry's seed and time. The seed
    itself must stay secret, because it determines the entry's random numbers."""
    first = 0
    if data_format >= FORMAT_0_10:
        first = int.from_bytes(blake2b(b"%d %d" % (context.seed, context.time_ms), digest_size=6).digest())
    return [f"{context.index}.{first + number}" for number in range(len(context.effects))]


def _position_of(effect_id: str) -> int:
    index, _, number = effect_id.partition(".")
    return int(index) * _NUMBERS_PER_ENTRY + int(number)


class Outbox:
    """The waiting effects, oldest first. Only committed entries change them."""

    def __init__(self) -> None:
        self.waiting: dict[str, Effect] = {}
        self.size_bytes = 0
        """The size of their names and arguments, encoded."""

        self._positions: Any = SortedList()
        """The IDs as integers, so that a listing can continue after one that has been removed."""

    def __len__(self) -> int:
        return len(self.waiting)

    def __contains__(self, effect_id: str) -> bool:
        return effect_id in self.waiting

    def after(self, cursor: str) -> Iterator[tuple[str, Effect]]:
        """Yield the effects that are newer than the ID `cursor`, or all if it is empty."""
        for position in self._positions.irange(_position_of(cursor) + 1 if cursor else 0):
            index, number = divmod(position, _NUMBERS_PER_ENTRY)
            effect_id = f"{index}.{number}"
            yield effect_id, self.waiting[effect_id]

    def put_durable(self, context: Context, data_format: int) -> None:
        """Add the durable effects that an entry has asked for."""
        for effect_id, (_, effect) in zip(ids_of_effects(context, data_format), context.effects, strict=True):
            if effect.durable:
                self.put(effect_id, effect)

    def put(self, effect_id: str, effect: Effect) -> None:
        # The effect is encoded and decoded. Otherwise this member would have a tuple where a restored member has a
        # list.
        encoded = _encode(effect)
        if effect_id not in self.waiting:
            self._positions.add(_position_of(effect_id))
        self.waiting[effect_id] = msgspec.msgpack.decode(encoded, type=Effect)
        self.size_bytes += len(encoded)

    def remove(self, effect_ids: Iterable[str]) -> list[str]:
        """Return the IDs that were in the outbox."""
        removed = []
        for effect_id in effect_ids:
            effect = self.waiting.pop(effect_id, None)
            if effect is not None:
                self.size_bytes -= len(_encode(effect))
                self._positions.remove(_position_of(effect_id))
                removed.append(effect_id)
        return removed

    def restore(self, waiting: dict[str, Effect]) -> None:
        self.waiting = waiting
        self._positions = SortedList(map(_position_of, waiting))
        self.size_bytes = sum(map(len, map(_encode, waiting.values())))
