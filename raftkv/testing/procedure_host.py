"""Runs the procedures of extensions for `Harness`, as a client with all permissions."""

from collections.abc import Callable, Mapping, Sequence
from random import Random

from raftkv.commands.command import Command
from raftkv.commands.refusals import Refused
from raftkv.commands.replies import Reply
from raftkv.frontend.procedures import resume
from raftkv.frontend.table import command_bytes_max
from raftkv.machine.extensions import import_modules
from raftkv.machine.query_memory import QueryMemory
from raftkv.redis.engine.versions import NEWEST
from raftkv.redis.extensions.procedure_host import Submit
from raftkv.redis.extensions.procedure_memory import ProcedureMemory
from raftkv.redis.extensions.views.interface import Steps
from raftkv.settings import Settings


class HarnessHost:
    """A `ProcedureHost`."""

    member_id = 1
    in_transaction = False
    user = b"default"
    database = 0
    wants_resp3 = True
    search_default_dialect = 0
    reply_bytes = 0
    load_modules = staticmethod(import_modules)

    def __init__(self, commands: Mapping[bytes, Command], now_ms: Callable[[], int]) -> None:
        self.memory = ProcedureMemory(Random(0), QueryMemory())
        self.commands = commands
        self.command_bytes_max = command_bytes_max(Settings())
        self.result_bytes_max = Settings().client.query_result_bytes_max
        self.query_timeout_ms = Settings().client.query_timeout_ms
        self.now_ms = now_ms

    def machine_version(self) -> int:
        return NEWEST

    def check_deletion(self, prefixes: Sequence[bytes]) -> None:
        pass

    def check_prefixes(self, prefixes: Sequence[bytes]) -> None:
        pass

    def other_members(self, group: int) -> list[int]:  # noqa: ARG002
        return []

    def forward_to_owner(self, local_id: int) -> Steps[None]:  # noqa: ARG002
        yield

    def run(self, spec: Command, argv: list[bytes], execute: Callable[[Submit], Reply]) -> Reply:
        self.memory.expire(self.now_ms())
        steps = spec.handler(self, argv)
        reply: Reply = None
        try:
            while True:
                wanted = resume(steps, reply)
                reply = execute(wanted) if isinstance(wanted, Submit) else None
        except StopIteration as end:
            reply = end.value
        except Refused as refused:
            reply = refused.reply
        return reply
