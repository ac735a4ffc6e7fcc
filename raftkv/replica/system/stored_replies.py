"""Replies as bytes, and back. A repeated command gets its first reply again, so replies are kept.

The format is MessagePack. Types that it lacks are extensions with a code for each type. Text is encoded with
"surrogatepass", because an error may quote bytes of a client that are no UTF-8 (as lone surrogates).
"""

from collections.abc import Callable
from typing import Any, Final

import msgspec
from msgspec.msgpack import Ext

from raftkv.commands.failures import Failure
from raftkv.commands.replies import (
    NULL_ARRAY,
    OK,
    BigNumber,
    ByProtocol,
    Error,
    Excerpt,
    KeyedReplies,
    LazyItems,
    MapReply,
    NullArray,
    Pairs,
    Push,
    Reply,
    SetReply,
    Simple,
    SpelledDouble,
    Verbatim,
    stream_id_text,
)

NO_REPLY: Final = Error("ERR the machine answered with what is no reply; what the command did stands")

_SIMPLE, _ERROR, _NULL_ARRAY, _SET, _VERBATIM, _PUSH, _TEXT, _LARGE, _PAIRS, _DOUBLE, _BIG, _KEYED = range(1, 13)
_BY_PROTOCOL: Final = 13
_UNMEASURED: Final = frozenset({int, Simple, str, type(None)})
"""Common replies to which `is_longer` adds nothing."""

_INT_MIN, _INT_MAX = -(1 << 63), (1 << 64) - 1


def pack(reply: Reply) -> bytes:
    """Encode a reply for storage. Raises TypeError if `reply` is no reply."""
    return _encode(_plain(reply))


def unpack(packed: bytes) -> Reply:
    reply: Reply = _decoder.decode(packed)
    return reply


def is_longer(reply: Reply, bytes_max: int) -> bool:
    """Whether the packed reply would certainly have more than `bytes_max` bytes. This only looks at lengths: packing a
    reply of 512 MB would take as much memory again."""
    if type(reply) in _UNMEASURED:
        return bytes_max < 0
    parts: list[Any] = [reply]
    while parts and bytes_max >= 0:
        part = parts.pop()
        if isinstance(part, SetReply | MapReply | Pairs | KeyedReplies):
            part = part.items
        if isinstance(part, bytes | Excerpt | list | LazyItems):
            bytes_max -= len(part)
        if isinstance(part, tuple) or (isinstance(part, list | LazyItems) and bytes_max >= 0):
            parts += part
    return bytes_max < 0


def _plain(reply: Reply) -> Any:
    if reply is None or isinstance(reply, (bytes, float, bool)):
        return reply
    if writer := _WRITERS.get(type(reply)):
        return writer(reply)
    if isinstance(reply, Excerpt):
        return reply[:]
    if isinstance(reply, int):
        return int(reply) if _INT_MIN <= reply <= _INT_MAX else Ext(_LARGE, b"%d" % reply)
    if isinstance(reply, str):
        return Ext(_TEXT, _bytes(reply))
    if isinstance(reply, tuple):
        return [stream_id_text(reply[0]), reply[1]]
    if isinstance(reply, list | LazyItems):
        return [_plain(item) for item in reply]
    if isinstance(reply, dict | MapReply):
        pairs = reply.items() if isinstance(reply, dict) else reply.items
        return {key: _plain(value) for key, value in pairs}
    raise TypeError(f"{type(reply).__name__} is not a reply value")


def _bytes(text: str) -> bytes:
    return text.encode("utf-8", "surrogatepass")


def _text(data: bytes) -> str:
    return data.decode("utf-8", "surrogatepass")


_WRITERS: Final[dict[type, Callable[[Any], Ext]]] = {
    Simple: lambda reply: Ext(_SIMPLE, _bytes(reply.text)),
    Error: lambda reply: Ext(_ERROR, _bytes(reply.text)),
    Failure: lambda reply: Ext(_ERROR, _bytes(reply.text)),
    NullArray: lambda reply: Ext(_NULL_ARRAY, b""),  # noqa: ARG005
    SetReply: lambda reply: Ext(_SET, pack([*reply.items])),
    Verbatim: lambda reply: Ext(_VERBATIM, reply.format.encode() + b"\0" + reply.text),
    SpelledDouble: lambda reply: Ext(_DOUBLE, reply.text),
    BigNumber: lambda reply: Ext(_BIG, reply.text),
    ByProtocol: lambda reply: Ext(_BY_PROTOCOL, pack([reply.resp2, reply.resp3])),
    Push: lambda reply: Ext(_PUSH, pack(reply.items)),
    Pairs: lambda reply: Ext(_PAIRS, pack([item for pair in reply.items for item in pair])),
    KeyedReplies: lambda reply: Ext(_KEYED, pack([item for pair in reply.items for item in pair])),
}


def _verbatim(data: bytes) -> Verbatim:
    format_, _, text = data.partition(b"\0")
    return Verbatim(text, format_.decode())


def _in_pairs(flat: list[Any]) -> list[tuple[Any, Any]]:
    return list(zip(flat[::2], flat[1::2], strict=True))


_READERS: Final[dict[int, Callable[[bytes], Reply]]] = {
    _SIMPLE: lambda data: OK if data == b"OK" else Simple(_text(data)),
    _ERROR: lambda data: Error(_text(data)),
    _NULL_ARRAY: lambda data: NULL_ARRAY,  # noqa: ARG005
    _SET: lambda data: SetReply(_decoder.decode(data)),
    _VERBATIM: _verbatim,
    _DOUBLE: SpelledDouble,
    _BIG: BigNumber,
    _PUSH: lambda data: Push(_decoder.decode(data)),
    _TEXT: _text,
    _PAIRS: lambda data: Pairs(_in_pairs(_decoder.decode(data))),
    _KEYED: lambda data: KeyedReplies(_in_pairs(_decoder.decode(data))),
    _BY_PROTOCOL: lambda data: ByProtocol(*_decoder.decode(data)),
    _LARGE: int,
}

_encode: Final = msgspec.msgpack.Encoder().encode
_decoder: Final[msgspec.msgpack.Decoder[Any]] = msgspec.msgpack.Decoder(
    ext_hook=lambda code, data: _READERS[code](bytes(data))
)
