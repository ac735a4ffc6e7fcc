"""PUBLISH, SPUBLISH and PUBSUB. The subscribers of all members get the messages, and count in all replies."""

from collections.abc import Collection
from typing import Final

from raftkv.commands.glob import matching
from raftkv.commands.refusals import wrong_words
from raftkv.commands.replies import Reply, as_replies
from raftkv.frontend.cluster_node import is_cluster_client
from raftkv.frontend.frontend import ClientState
from raftkv.frontend.no_reply import NO_REPLY, UNFINISHED, NoReply
from raftkv.frontend.parts.pubsub.subscriptions import CHANNEL, PATTERN, SHARD_CHANNEL, Audience, NameKind
from raftkv.frontend.specs import LocalSpecs

command: Final = LocalSpecs("pubsub")


@command("publish", 3, "pubsub loading stale fast", is_quick=True)
def publish(client: ClientState, argv: list[bytes]) -> Reply | NoReply:
    return _publish(client, CHANNEL, argv)


@command("spublish", 3, "pubsub loading stale fast", keys="not_key", is_quick=True)
def publish_to_shard(client: ClientState, argv: list[bytes]) -> Reply | NoReply:
    return _publish(client, SHARD_CHANNEL, argv)


def _publish(client: ClientState, kind: NameKind, argv: list[bytes]) -> Reply | NoReply:
    """Send a message, and reply how many copies the subscribers get. If they get more than members can deliver, the
    reply comes later, so that the client slows down."""
    publishing = client.frontend.publishing
    if client.may_wait and publishing.is_joining:
        return client.answer_when(lambda: NO_REPLY if publishing.is_joining else publishing.publish(kind, argv))
    if client.may_wait and not publishing.may_publish:
        return UNFINISHED  # nothing is done yet: try again in the next pass
    if client.subscriptions is not None and client.held is None:
        client.held = bytearray()
    copies = publishing.publish(kind, argv)
    if publishing.is_congested and client.may_wait:
        return client.answer_when(lambda: NO_REPLY if publishing.is_congested else copies)
    return copies


@command("pubsub|shardchannels", -2, "pubsub loading stale")
@command("pubsub|channels", -2, "pubsub loading stale")
def channels(client: ClientState, argv: list[bytes]) -> Reply:
    if len(argv) > 3:
        return wrong_words("PUBSUB", argv[1])
    names = _subscribed(client, _kind_in(argv[1]))
    return as_replies(matching(argv[2], names) if len(argv) == 3 else list(names))


@command("pubsub|shardnumsub", -2, "pubsub loading stale")
@command("pubsub|numsub", -2, "pubsub loading stale")
def subscribers(client: ClientState, argv: list[bytes]) -> Reply:
    audiences = client.frontend.publishing.audiences.of[_kind_in(argv[1])]
    found = ((name, audiences.get(name) or Audience()) for name in argv[2:])
    is_per_node = is_cluster_client(client)
    return [item for name, each in found for item in (name, len(each.clients if is_per_node else each))]


def _subscribed(client: ClientState, kind: NameKind) -> Collection[bytes]:
    """Return the names that have subscribers. Cluster clients ask every node, and add up the replies."""
    audiences = client.frontend.publishing.audiences.of[kind]
    return [name for name, each in audiences.items() if each.clients] if is_cluster_client(client) else audiences


def _kind_in(subcommand: bytes) -> NameKind:
    return SHARD_CHANNEL if subcommand.lower().startswith(b"shard") else CHANNEL


@command("pubsub|numpat", 2, "pubsub loading stale")
def patterns(client: ClientState, argv: list[bytes]) -> Reply:  # noqa: ARG001
    return len(_subscribed(client, PATTERN))


command.container("pubsub")
