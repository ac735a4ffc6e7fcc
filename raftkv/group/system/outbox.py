"""The outbox: durable effects that were perhaps not carried out yet. A part of the replicated state; see
`group/parts/effects.py`."""

from __future__ import annotations

from collections.abc import Iterable

import msgspec

from raftkv.machine.interface import Effect

_encode = msgspec.msgpack.Encoder().encode


class Outbox:
    """The waiting effects, oldest first. Only committed entries change them."""

    def __init__(self) -> None:
        self.waiting: dict[str, Effect] = {}
        self.size_bytes = 0
        """The size of their names and arguments, encoded."""

    def __len__(self) -> int:
        return len(self.waiting)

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
