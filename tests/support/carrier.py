"""Import into a machine. A stand-in for the cluster executes each command at once."""

from collections.abc import Sequence
from typing import Any, cast

import trio

from raftkv.commands.replies import OK, Error
from raftkv.errors import CommandError
from raftkv.import_export.carrier import Carrier, ImportCommand, Position
from raftkv.import_export.layout import Layout
from raftkv.import_export.loading import Loader, Report
from raftkv.import_export.rdb_file import RdbFile
from tests.redis_machine.casework import MachineClient


class MachineCarrier:
    """Takes the place of a `Carrier`."""

    def __init__(self) -> None:
        self.client = MachineClient()
        self.steps: list[ImportCommand] = []
        self.stream, self.layout = b"", Layout()
        self.direct = self.private = None
        self.settings = {b"script-steps-max": b"0"}

    async def carry(self, steps: Sequence[ImportCommand]) -> list[Any]:
        self.steps += steps
        replies = [self.call(step.database, *step.args) for step in steps]
        return [b"OK" if reply == OK else reply for reply in replies]

    async def finish(self) -> None:
        self.steps.clear()

    async def ask(self, *commands: Sequence[Any]) -> list[Any]:
        database, replies = 0, []
        for command in commands:
            if command[0] == "SELECT":
                database = command[1]
                replies.append(None)
            elif command[0] == "CONFIG":
                replies.append(self.settings)
            else:
                replies.append(self.call(database, *command))
        return replies

    async def keyspace(self) -> str:
        return "".join(f"{name}:{text}\n" for name, text in self.client.machine.info()["Keyspace"].items())

    def call(self, database: int, *args: Any) -> Any:
        self.client.database = database
        reply = self.client.call(*(arg if isinstance(arg, bytes) else str(arg).encode() for arg in args))
        return CommandError(reply.text) if isinstance(reply, Error) else reply


def load(carrier: MachineCarrier, path: str, *, replace: bool = False) -> Report:
    async def run() -> Report:
        loader = Loader(
            file,
            cast(Carrier, carrier),
            replace=replace,
            deadline_of=lambda deadline_ms: deadline_ms if deadline_ms > 1000 else None,
            position=Position(),
        )
        return await loader.load(lambda _: None)

    with RdbFile(path) as file:
        file.verify(lambda _: None)
        return trio.run(run)
