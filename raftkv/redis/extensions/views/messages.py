"""The argument and the reply of the internal read QUERYVIEW.

The client's member repeats this read until every shard has finished. Each read runs one slice. So a query ends inside a
linearizable read whose shard has checked which keys it owns, and stops when nobody asks any more. After a failover, the
next read starts it again.
"""

from __future__ import annotations

from typing import Final, Literal

import msgspec


class ViewId(msgspec.Struct, array_like=True, frozen=True):
    """All that a shard needs to build a view, so it does not need the catalog."""

    extension: str
    version: int
    name: bytes
    definition: bytes


QueryState = Literal["loading", "waiting", "running", "done"]


class ShardProgress(msgspec.Struct, array_like=True, frozen=True):
    """owner_version: `DatabaseOwner.version` in this shard. A result is valid only for the keys that it owned then.
    transactions: those that were prepared at the first read, and still are. They may have been acknowledged.
    """

    owner_version: int
    transactions: list[int]
    state: QueryState


class ViewQuery(msgspec.Struct, array_like=True):
    """client: distinguishes equal requests. progress: by group, from the replies to the previous read."""

    view: ViewId
    client: str
    request: bytes
    is_partial: bool
    progress: dict[int, ShardProgress]


class ShardAnswer(msgspec.Struct, array_like=True):
    """result: None unless the query has ended in this read."""

    group: int
    progress: ShardProgress
    result: bytes | None = None


decode_query: Final = msgspec.msgpack.Decoder(ViewQuery).decode
decode_answer: Final = msgspec.msgpack.Decoder(ShardAnswer).decode
