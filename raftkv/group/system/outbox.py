"""The outbox: durable effects that were perhaps not executed yet. A part of the replicated state; see
`group/parts/effects.py`."""

from __future__ import annotations

from collections.abc import Iterable

import msgspec

from raftkv.machine.interface import Context, Effect

_encode = msgspec.msgpack.Encoder().encode


def id_of_effect(index: int, number: int) -> str:
    """The id of an effect: the entry that has asked for it, and its place among the effects of this entry."""
    return f"{index}.{number}"


class Outbox:
    """The waiting effects, oldest first. Only committed entries change them."""

    def __init__(self) -> None:
        self.waiting: dict[str, Effect] = {}
        self.size_bytes = 0
        """The size of their names and arguments, encoded."""

    def __len__(self) -> int:
        return len(self.waiting)

    def put_durable(self, context: Context) -> None:
        """Add the durable effects that an entry has asked for."""
        for number, (_, effect) in enumerate(context.effects):
            if effect.durable:
                self.put(id_of_effect(context.index, number), effect)

    def put(self, effect_id: str, effect: Effect) -> None:
        # The effect is encoded and decoded. Otherwise this member would have a tuple where a restored member has a
        # list.
        encoded = _encode(effect)
        self.waiting[effect_id] = msgspec.msgpack.decode(encoded, type=Effect)
        self.size_bytes += len(encoded)

    def remove(self, effect_ids: Iterable[str]) -> None:
        for effect_id in effect_ids:
            effect = self.waiting.pop(effect_id, None)
            if effect is not None:
                self.size_bytes -= len(_encode(effect))

    def restore(self, waiting: dict[str, Effect]) -> None:
        self.waiting = waiting
        self.size_bytes = sum(map(len, map(_encode, waiting.values())))
