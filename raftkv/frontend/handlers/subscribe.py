"""SUBSCRIBE and related commands: what a client wants to hear. `publish.py` has the other side.

As in Redis, these commands have no reply but a message for each name, and RESP2 clients with subscriptions may send
only a few other commands (`while_subscribed`). In a transaction, the messages take the place of the reply.
"""

from collections.abc import Callable
from itertools import islice
from typing import Final

from raftkv.commands.glob import may_be_slow, must_search
from raftkv.commands.replies import Encoded, Error, Push, Reply
from raftkv.frontend.frontend import ClientState
from raftkv.frontend.no_reply import NO_REPLY, UNFINISHED, NoReply
from raftkv.frontend.parts.pubsub.subscriptions import (
    CHANNEL,
    NAME_BYTES_MAX,
    NAME_TOO_LONG,
    PATTERN,
    SHARD_CHANNEL,
    Audiences,
    NameKind,
    Subscriptions,
)
from raftkv.frontend.specs import LocalSpecs
from raftkv.wire.resp_encode import encode

command: Final = LocalSpecs("pubsub", while_subscribed=True, takes_many_words=True)


NAMES_MAX: Final = 100_000
"""How many names a client can subscribe to. When it leaves, all are removed at once."""

PATTERNS_MAX: Final = 10_000
"""How many different patterns there can be in the cluster. Each message to a channel is compared with all of them."""

SLOW_PATTERNS_MAX: Final = 100
"""How many of them can have `?` or `[` behind a star. To compare one with a long channel takes up to 100
microseconds."""

NAMES_PER_PASS: Final = 2000
"""A longer SUBSCRIBE is executed in parts, so that other clients are served in between."""

NAME_COST_BYTES: Final = 500
"""The memory for a name beside its text, on all members together."""

TOO_MANY_NAMES: Final = Error(f"ERR a connection can subscribe to at most {NAMES_MAX} names")
TOO_MANY_PATTERNS: Final = Error(f"ERR all clients together can subscribe to at most {PATTERNS_MAX} patterns")
TOO_MANY_SLOW: Final = Error(
    f"ERR all clients together can subscribe to at most {SLOW_PATTERNS_MAX} patterns with ? or [ behind a star"
)
TOO_MANY_IN_TRANSACTION: Final = Error(f"ERR in a transaction, a command can have at most {NAMES_PER_PASS} names")
PATTERN_TOO_LONG: Final = Error("ERR pattern is too long")


def _subscribing(kind: NameKind) -> Callable[[ClientState, list[bytes]], Reply | NoReply]:
    def subscribe(client: ClientState, argv: list[bytes]) -> Reply | NoReply:
        mine = client.subscriptions or Subscriptions()
        audiences = client.frontend.publishing.audiences
        refusal = _refusal(mine, kind, argv[1:], audiences)
        if not client.may_wait:  # the rules of the user may have changed since EXEC came
            refusal = refusal or client.account.refusal(argv) or _too_many_at_once(len(argv) - 1)
        if refusal is not None:
            return refusal
        client.subscriptions, client.has_subscribed = mine, True
        # As in Redis, CLIENT REPLY SKIP hides neither these messages nor the next reply.
        client.hidden_replies = min(client.hidden_replies, 0)
        client.frontend.publishing.leader_watch.look()
        names, arg, messages = mine.of(kind), argv[0].lower(), []
        for name in argv[1 : NAMES_PER_PASS + 1]:
            if name not in names:
                audiences.add(client, kind, name)
                names[name] = None
                mine.size_bytes += len(name) + NAME_COST_BYTES
            messages.append(Push([arg, name, mine.counted_with(kind)]))
        return _told(client, argv, messages, has_more=len(argv) - 1 > NAMES_PER_PASS)

    return subscribe


def _refusal(mine: Subscriptions, kind: NameKind, names: list[bytes], audiences: Audiences) -> Error | None:
    """Why a client cannot subscribe to `names`. None: it can."""
    if max(map(len, names)) > NAME_BYTES_MAX:
        return PATTERN_TOO_LONG if kind is PATTERN else NAME_TOO_LONG
    if len(mine) + len(names) > NAMES_MAX:
        return TOO_MANY_NAMES
    if kind is not PATTERN:
        return None
    if len(audiences.of[PATTERN]) + len(names) > PATTERNS_MAX:
        return TOO_MANY_PATTERNS
    slow = sum(map(must_search, names))
    if slow and audiences.counts.patterns.slow + slow > SLOW_PATTERNS_MAX:
        return TOO_MANY_SLOW
    return PATTERN_TOO_LONG if any(map(may_be_slow, names)) else None


def _unsubscribing(kind: NameKind) -> Callable[[ClientState, list[bytes]], Reply | NoReply]:
    def unsubscribe(client: ClientState, argv: list[bytes]) -> Reply | NoReply:
        """End subscriptions; without names, all of them. There is one message in any case."""
        client.hidden_replies = min(client.hidden_replies, 0)
        mine = client.subscriptions or Subscriptions()
        names, arg, messages = mine.of(kind), argv[0].lower(), []
        if not client.may_wait and (refusal := _too_many_at_once(len(argv[1:] or names))) is not None:
            return refusal
        ended: list[bytes | None] = list(islice(argv[1:] or names, NAMES_PER_PASS))
        for name in ended or [None]:
            if name is not None and name in names:
                client.frontend.publishing.audiences.remove(client, kind, name)
                del names[name]
                mine.size_bytes -= len(name) + NAME_COST_BYTES
            messages.append(Push([arg, name, mine.counted_with(kind)]))
        if not mine:
            client.subscriptions = None
        has_more = len(argv) - 1 > NAMES_PER_PASS if len(argv) > 1 else bool(names)
        return _told(client, argv, messages, has_more=has_more)

    return unsubscribe


def _too_many_at_once(names: int) -> Error | None:
    """A transaction cannot execute a command in parts."""
    return TOO_MANY_IN_TRANSACTION if names > NAMES_PER_PASS else None


def _told(client: ClientState, argv: list[bytes], messages: list[Push], *, has_more: bool) -> Reply | NoReply:
    """Send the messages about the first names of a command, and remove these names from it."""
    data = b"".join([encode(message, client.resp3) for message in messages])
    client.update_memory_usage()
    if not client.may_wait:
        return Encoded(data)
    client.send_message(data)
    del argv[1 : NAMES_PER_PASS + 1]
    return UNFINISHED if has_more else NO_REPLY


command("subscribe", -2, "pubsub noscript loading stale")(_subscribing(CHANNEL))
command("unsubscribe", -1, "pubsub noscript loading stale")(_unsubscribing(CHANNEL))
command("psubscribe", -2, "pubsub noscript loading stale")(_subscribing(PATTERN))
command("punsubscribe", -1, "pubsub noscript loading stale")(_unsubscribing(PATTERN))
command("ssubscribe", -2, "pubsub noscript loading stale", keys="not_key at 1 to -1")(_subscribing(SHARD_CHANNEL))
command("sunsubscribe", -1, "pubsub noscript loading stale", keys="not_key at 1 to -1")(_unsubscribing(SHARD_CHANNEL))
