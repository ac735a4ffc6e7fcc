"""Whole transactions that end with PUBLISH, on the fast path. Celery stores and announces each result this way::

    MULTI   SETEX result 86400 ...   PUBLISH result ...   EXEC

The machine gets the transaction without its messages. This member publishes them once the rest has been executed.
"""

from __future__ import annotations

from raftkv.commands.failures import REPLY_TOO_LARGE
from raftkv.commands.replies import Encoded, Reply
from raftkv.frontend.frontend import ClientState, Frontend
from raftkv.frontend.no_reply import ForMachine
from raftkv.frontend.parts.pubsub.publishing import CHANNEL_KINDS
from raftkv.frontend.preparation import may_publish
from raftkv.wire.resp_interleave import extended
from raftkv.wire.resp_values import error_in, is_null


def split_messages(client: ClientState, commands: list[list[bytes]]) -> tuple[list[list[bytes]], list[list[bytes]]]:
    """Divide a pipeline that begins with MULTI into the rest, and the PUBLISH commands that precede its last one."""
    start = last = len(commands) - 1
    while start and may_publish(client, commands[start - 1]):
        start -= 1
    if start == last or len(commands) - 2 > client.frontend.settings.client.transaction_commands_max:
        return commands, []
    return [*commands[:start], commands[last]], commands[start:last]


def with_messages(frontend: Frontend, request: ForMachine, messages: list[list[bytes]]) -> ForMachine:
    """Let an EXEC publish these messages if it succeeds, and append their replies to its own."""

    def publish() -> list[Reply]:
        frontend.meter.add_calls(messages)
        return [frontend.publishing.publish(CHANNEL_KINDS[argv[0]], argv) for argv in messages]

    def translate(machine_reply: Reply) -> Reply:
        reply = request.translate(machine_reply)
        if isinstance(reply, list):
            return reply + publish()
        if isinstance(reply, Encoded) and not is_null(reply):
            return Encoded(extended(reply.data, publish()))
        if error_in(reply) == REPLY_TOO_LARGE:  # the machine has executed its part
            publish()
        return reply

    return ForMachine(request.kind, request.argv, translate, request.cost)
