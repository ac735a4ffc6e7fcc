"""Brings a script's messages to the client's member, inside the reply.

If each shard published them itself, one client's messages would take different links, and overtake each other.
"""

from collections.abc import Callable, Iterable
from functools import lru_cache

from msgspec.structs import replace

from raftkv.machine.envelope import decode_envelope
from raftkv.redis.engine.script_store import ScriptStore
from raftkv.sharding.scripts.calls import PUBLISH, Replies, ScriptCall
from raftkv.wire.resp_values import elements_of, is_array, value_of

Publish = Callable[[list[tuple[bytes, bytes, bool]]], None]
"""Sends messages, as in `Context.published`, to the subscribers of all members."""


def may_publish(call: ScriptCall, store: ScriptStore, text: bytes | None = None) -> bool:
    """Whether a script or its arguments name PUBLISH. `text`: that of an EVALSHA, if `store` may lack it."""
    if call.name == b"eval":
        text = call.argv[1]
    elif call.name == b"evalsha":
        text = text or store.find(call.argv[1].lower())
    elif call.name == b"fcall":
        text = store.libraries.get(store.functions.get(call.argv[1].lower(), b""))
    else:
        return False
    return text is not None and (_names_publish(text) or not PUBLISH.isdisjoint(call.argv))


@lru_cache(100)
def _names_publish(text: bytes) -> bool:
    return b"publish" in text.lower()


def returning_messages(command: list[bytes]) -> list[bytes]:
    return replace(decode_envelope(command), returns_messages=True).encode()


def take_messages(replies: Replies, calls: Iterable[ScriptCall]) -> list[tuple[bytes, bytes, bool]]:
    """Remove the messages from the replies to these calls, and return them in order."""
    messages: list[tuple[bytes, bytes, bool]] = []
    for call in calls:
        if is_array(replies[call]):
            replies[call], published = elements_of(replies[call])
            messages += [(channel, message, bool(to_shard)) for channel, message, to_shard in value_of(published)]
    return messages
