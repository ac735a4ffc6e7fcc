"""Runs a procedure of an extension for its client, one slice in each pass of the event loop."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from raftkv.commands.command import Command
from raftkv.commands.failures import Failure
from raftkv.commands.refusals import Refused
from raftkv.commands.replies import Encoded, Error, Reply
from raftkv.frontend.access import note_refusal, too_large
from raftkv.frontend.frontend import ClientState
from raftkv.frontend.no_reply import NoReply
from raftkv.group.request import OwnResponder, Request, Route
from raftkv.machine.interface import IN_DATABASE_0
from raftkv.redis.extensions.client_handle import PAUSE, Submit
from raftkv.redis.extensions.views.interface import Steps
from raftkv.wire.limits import command_bytes
from raftkv.wire.resp_encode import encode
from raftkv.wire.resp_values import error_in, value_of

SLICE_MS: Final = 2

HALF_CLOSED_MS: Final = 1000
"""A client that has closed its sending side may be gone, or may wait for its replies. Its reads get this long."""

_NOT_REDIRECTED: Final = Route()


def start(spec: Command, client: ClientState, argv: list[bytes]) -> NoReply:
    client.frontend.event_loop.call_in_turn(_Run(client, spec, argv))
    return client.answer_later()


def resume(steps: Steps[Reply], reply: Reply) -> object:
    """Give a procedure the reply to its `Submit`, and return what it yields next. Raises StopIteration at its end."""
    if (error := error_in(reply)) is not None:
        return steps.throw(Refused(error))
    if reply is None or type(reply) is bytes:
        return steps.send(reply)
    return steps.send(value_of(Encoded(encode(reply, resp3=True))))


class _Run(OwnResponder):
    """The `ProcedureHost` of one call, and the `Responder` of its requests."""

    resp3 = True
    readonly = True
    reply_bytes = 0

    def __init__(self, client: ClientState, spec: Command, argv: list[bytes]) -> None:
        self._frontend = frontend = client.frontend
        self.client_id = f"{frontend.settings.node.id}:{client.id}"
        self.user, self.database, self.wants_resp3 = client.account.name, client.db, client.resp3
        self.memory = frontend.procedures.memory
        self.commands = frontend.replica.machine_view.commands
        self.command_bytes_max = frontend.commands.bytes_max
        self.result_bytes_max = frontend.settings.client.query_result_bytes_max
        self.search_default_dialect = frontend.settings.redis.search_default_dialect
        self._client, self._spec, self._argv = client, spec, argv
        self._writes = "write" in spec.flags
        self._started_ms = frontend.now_ms()
        self._prefixes: list[bytes] = []
        self._reply: Reply = None
        self._steps = self._run()
        frontend.latency.procedures[client] = argv

    def _run(self) -> Steps[Reply]:
        machine, name = self._frontend.replica.machine_view, self._spec.name.encode()
        while (refusal := machine.activation_refusal(self._argv)) is not None:
            if self.now_ms() - self._started_ms >= self._frontend.settings.raft.no_leader_wait_ms:
                return refusal
            yield PAUSE  # this member may not have applied the activation yet
        reply: Reply = yield from machine.extensions.active_spec(name).handler(self, self._argv)
        if not self._writes:
            self.check_prefixes(())  # the user may have lost a permission meanwhile
        return reply

    def go_on(self) -> None:
        client = self._client
        if client.ending and not self._writes and self.now_ms() - self._started_ms > HALF_CLOSED_MS:
            client.close("closed by client")
        try:
            return self._steps.close() if client.closed else self._run_slice()
        except StopIteration as end:
            reply = end.value
        except Refused as refused:
            reply = refused.reply
        except Exception as error:
            self._frontend.report_failure(error, client, self._spec.name)
            reply = Error(
                f"ERR internal error in '{self._spec.name}' ({type(error).__name__}); it may have been carried out in"
                " part. This member's log has the details"
            )
        if isinstance(reply, Error):
            self._frontend.meter.count_error(reply, 1)
        self._frontend.latency.procedures.pop(client, None)
        client.end_wait(reply)
        if client.huge_reply is not None:
            client.huge_reply.charge = self.memory.budget.charge(self.reply_bytes)
        return None

    def _run_slice(self) -> None:
        due_ms = self.now_ms() + SLICE_MS
        reply, self._reply = self._reply, None
        wanted = resume(self._steps, reply)
        while wanted is None and self.now_ms() < due_ms:
            wanted = next(self._steps)
        if isinstance(wanted, Submit):
            self._submit(wanted)
        elif wanted is PAUSE:
            self._frontend.procedures.resume_at_tick(self)
        else:
            self._resume_with(None)

    def _resume_with(self, reply: Reply) -> None:
        self._reply = reply
        self._frontend.event_loop.call_in_turn(self)

    # ---- requests

    def _submit(self, wanted: Submit) -> None:
        client, replica = self._client, self._frontend.replica
        if (refusal := self._refusal(self._argv) or self._refusal(wanted.argv)) is not None:
            return self._resume_with(refusal)
        argv = client.account.limited(wanted.argv)
        size_bytes = command_bytes(argv)
        if size_bytes > self.command_bytes_max:
            return self._resume_with(too_large(self.command_bytes_max))
        databases = {0: self.database} if self.database else IN_DATABASE_0
        cost = replica.keys.cost_of(wanted.argv, self.database) or 0
        client.pipeline = [argv]  # SLOWLOG finds the client by its pipeline
        return replica.router.submit(
            Request(wanted.kind, [argv], databases, size_bytes, self, [client], cost=cost, route=_NOT_REDIRECTED)
        )

    def on_replies(self, replies: list[Reply], start: int, stop: int) -> None:  # noqa: ARG002
        self._resume_with(replies[start])

    def on_encoded(self, replies: Sequence[bytes]) -> None:
        self._resume_with(Encoded(replies[0]))

    def on_failed(self, error: Failure) -> None:
        self._resume_with(error)

    # ---- the host

    def now_ms(self) -> int:
        return self._frontend.now_ms()

    def machine_version(self) -> int:
        return self._frontend.replica.machine_view.version

    def load_modules(self, modules: Sequence[str]) -> bool:
        return self._frontend.procedures.modules.load(modules)

    def check_prefixes(self, prefixes: Sequence[bytes]) -> None:
        if (refusal := self._refusal(self._argv, [*self._prefixes, *prefixes])) is not None:
            raise Refused(refusal)
        self._prefixes += prefixes

    def _refusal(self, argv: list[bytes], prefixes: Sequence[bytes] = ()) -> Error | None:
        if (rights := self._client.account.rights) is None:
            return None
        denial = rights.denial(argv, self.database)
        if denial is None and prefixes:
            denial = rights.prefix_denial(self._spec, argv, self.database, prefixes)
        if denial is None:
            return None
        note_refusal(self._client, denial)
        return denial.error
