"""Messages that are published when the writes before them have been executed, without ending the pipeline.

Celery stores and announces each result in a transaction, and other programs do so in a plain pipeline::

    MULTI   SETEX result 86400 ...   PUBLISH result ...   EXEC
    SET a 1   PUBLISH changed a   SET b 2   PUBLISH changed b

The machine gets the commands without the messages, so all of them share a commit. This member publishes the messages in
order when it has the replies, even if the client has closed.

What the machine publishes itself, for scripts or as notifications, takes another way. To keep the order, the dispatcher
defers messages only among commands that publish nothing (`CommandTable.never_publishing`).
"""

from itertools import islice
from typing import Final

import msgspec

from raftkv.commands.failures import REPLY_TOO_LARGE
from raftkv.commands.replies import Encoded, Reply
from raftkv.frontend.frontend import ClientState, Frontend
from raftkv.frontend.no_reply import ForMachine
from raftkv.frontend.parts.pubsub.publishing import CHANNEL_KINDS
from raftkv.frontend.preparation import may_publish
from raftkv.redis.engine.notifier import concerns_commands
from raftkv.replica.abandoned import SheddableClient
from raftkv.wire.resp_interleave import extended
from raftkv.wire.resp_values import error_in, is_array

DEFERRED_BYTES_MAX: Final = 16 * 1024
"""Backpressure cannot hold up a deferred message. So a pipeline ends when its messages have this size."""


class DeferredMessages(msgspec.Struct):
    """A slot among a pipeline's replies. It stands for one PUBLISH, or follows the slot of its transaction's EXEC."""

    client: ClientState
    commands: list[list[bytes]]
    is_transaction: bool


def may_defer(frontend: Frontend) -> bool:
    """Whether the state of this member lets the dispatcher defer messages."""
    if frontend.watching or concerns_commands(frontend.settings.redis.notify_keyspace_events):
        return False
    return frontend.publishing.takes_many


def publish_deferred(deferred: dict[int, DeferredMessages], replies: list[Reply]) -> None:
    """Publish the messages of a pipeline together, and complete their `replies`. `deferred`: by position in these.

    Like any command of a pipeline, a plain PUBLISH is executed after a failed one, but not after one that was shed."""
    client = next(iter(deferred.values())).client
    shed_with = client.shed_with if isinstance(client, SheddableClient) else None
    due: dict[int, DeferredMessages] = {}
    for position, messages in deferred.items():
        if not messages.is_transaction and shed_with is not None:
            replies[position] = shed_with
        elif not messages.is_transaction or _was_executed(replies[position]):
            due[position] = messages
    commands = [argv for messages in due.values() for argv in messages.commands]
    client.frontend.meter.add_calls(commands)
    counts = iter(client.frontend.publishing.publish_all(commands))
    for position, messages in due.items():
        own: list[Reply] = [*islice(counts, len(messages.commands))]
        replies[position] = _with_counts(replies[position], own) if messages.is_transaction else own[0]


def publish_each(frontend: Frontend, messages: list[list[bytes]]) -> list[Reply]:
    """Publish the messages of one transaction, however many patterns there are."""
    frontend.meter.add_calls(messages)
    return [frontend.publishing.publish(CHANNEL_KINDS[argv[0].lower()], argv) for argv in messages]


def split_messages(client: ClientState, commands: list[list[bytes]]) -> tuple[list[list[bytes]], list[list[bytes]]]:
    """Divide a pipeline that begins with MULTI into the rest, and the PUBLISH commands that precede its last one."""
    start = last = len(commands) - 1
    if commands[last - 1][0] not in CHANNEL_KINDS:  # nearly always
        return commands, []
    while start and may_publish(client, commands[start - 1]):
        start -= 1
    if start == last or len(commands) - 2 > client.frontend.settings.client.transaction_commands_max:
        return commands, []
    return [*commands[:start], commands[last]], commands[start:last]


def with_messages(frontend: Frontend, request: ForMachine, messages: list[list[bytes]]) -> ForMachine:
    """Let an EXEC of the fast path publish these messages if it succeeds, and append their replies to its own."""

    def translate(machine_reply: Reply) -> Reply:
        reply = request.translate(machine_reply)
        return _with_counts(reply, publish_each(frontend, messages)) if _was_executed(reply) else reply

    return ForMachine(request.kind, request.argv, translate, request.cost)


def _was_executed(exec_reply: Reply) -> bool:
    return is_array(exec_reply) or error_in(exec_reply) == REPLY_TOO_LARGE


def _with_counts(exec_reply: Reply, counts: list[Reply]) -> Reply:
    """Append the replies to the messages of an executed transaction."""
    if isinstance(exec_reply, list):
        return exec_reply + counts
    if isinstance(exec_reply, Encoded) and is_array(exec_reply):
        return Encoded(extended(exec_reply.data, counts))
    return exec_reply
