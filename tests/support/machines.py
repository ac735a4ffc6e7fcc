"""State machines for tests. One stores words and records its calls, others raise exceptions or take long."""

import hashlib
import os
import time
from collections import Counter

import trio

from raftkv.commands.command import Command, Kind, command_table
from raftkv.commands.replies import OK, Error, Reply
from raftkv.machine.interface import Context, Effect, ReadContext, StateMachine


def _no_handler() -> None:
    raise AssertionError("these machines answer by name")


def _specs(*specs: tuple[str, int, Kind]) -> dict[bytes, Command]:
    made = [Command(name=name, arity=arity, kind=kind, handler=_no_handler) for name, arity, kind in specs]
    return command_table(made)


class Words(StateMachine):
    """PUT word value, TAKE word, DIRTYTAKE word. BOOM raises an exception, as often as `recorder.booms` says.

    A member makes a new machine when it restarts. If a test passes a `Recorder`, all these machines share it.
    """

    name = "words"

    def __init__(self, recorder: Recorder | None = None) -> None:
        self.words: dict[bytes, bytes] = {}
        self.recorder = recorder or Recorder()
        self.recorder.calls["made"] += 1
        self.commands = _specs(
            ("put", 3, Kind.WRITE),
            ("boom", 1, Kind.WRITE),
            ("wrong", 1, Kind.WRITE),
            ("take", 2, Kind.READ),
            ("dirtytake", 2, Kind.DIRTY),
        )

    def init(self) -> None:
        self.recorder.calls["init"] += 1

    def transition(self, role: str) -> None:
        self.recorder.roles.append(role)

    def terminate(self, reason: str) -> None:
        self.recorder.reasons.append(reason)

    def handle_write(self, context: Context, commands: list[list[bytes]]) -> list[Reply]:
        return [self._write(argv) for argv in commands]

    def _write(self, argv: list[bytes]) -> Reply:
        self.recorder.calls["write"] += 1
        name = argv[0].lower()
        if name == b"boom":
            if self.recorder.booms > 0:
                self.recorder.booms -= 1
                raise ZeroDivisionError("boom")
            return OK
        if name == b"wrong":
            return Error("WORDS this one is always wrong")
        if name == b"put":
            self.words[argv[1]] = argv[2]
            return OK
        return self.words.get(argv[1])

    def handle_read(self, context: ReadContext, commands: list[list[bytes]]) -> list[Reply]:
        self.recorder.calls["read"] += len(commands)
        return [self.words.get(argv[1]) for argv in commands]

    def state_hash(self) -> bytes:
        return hashlib.sha256(repr(sorted(self.words.items())).encode()).digest()


class Recorder:
    def __init__(self, booms: int = 0) -> None:
        self.calls: Counter[str] = Counter()
        self.roles: list[str] = []
        """The roles that `transition` was called with."""

        self.reasons: list[str] = []
        """The reasons that `terminate` was called with."""

        self.booms = booms


class Watched(Words):
    """PUT has a side effect. `is_command` refuses WRONG."""

    name = "watched"

    def is_command(self, argv: list[bytes]) -> bool:
        self.recorder.calls["is_command"] += 1
        return argv[0].lower() != b"wrong"

    def handle_write(self, context: Context, commands: list[list[bytes]]) -> list[Reply]:
        for position, argv in enumerate(commands):
            if argv[0].lower() == b"put":
                context.add_effect(position, Effect(name="tell", before_reply=True))
        return super().handle_write(context, commands)

    def run_effect(self, effect: Effect, effect_id: str) -> None:
        self.recorder.calls["effect"] += 1


class AlwaysBooms(Words):
    """For real processes: BOOM raises each time, also after a restart."""

    def __init__(self) -> None:
        super().__init__(Recorder(booms=1_000_000))


class Slow(Words):
    """CONSIDER ms is a read, which keeps the leader busy. COMPUTE ms pid is a write, which all members execute. It
    keeps only the process `pid` busy, as if the others were much faster machines."""

    name = "slow"

    def __init__(self) -> None:
        super().__init__()
        self.commands = {**self.commands} | _specs(("compute", 3, Kind.WRITE), ("consider", 2, Kind.READ))

    def handle_write(self, context: Context, commands: list[list[bytes]]) -> list[Reply]:
        return [_compute(argv) if argv[0].lower() == b"compute" else self._write(argv) for argv in commands]

    def handle_read(self, context: ReadContext, commands: list[list[bytes]]) -> list[Reply]:
        return [_compute(argv) if argv[0].lower() == b"consider" else self.words.get(argv[1]) for argv in commands]


def _compute(argv: list[bytes]) -> Reply:
    """Keep the processor busy with Python code, as most commands of a machine do."""
    is_meant = len(argv) == 2 or int(argv[2]) == os.getpid()
    end_s = time.perf_counter() + is_meant * int(argv[1]) / 1000
    while time.perf_counter() < end_s:
        pass
    return OK


class Mailer(Words):
    """`PUT word path` has a durable effect, which appends a line with the word to the file `path`. The effect fails
    while there is a file `path`.closed."""

    name = "mailer"

    def handle_write(self, context: Context, commands: list[list[bytes]]) -> list[Reply]:
        for position, argv in enumerate(commands):
            context.add_effect(position, Effect(name="append", arguments=tuple(argv[1:]), durable=True))
        return super().handle_write(context, commands)

    async def run_effect(self, effect: Effect, effect_id: str) -> None:
        word, path = (argument.decode() for argument in effect.arguments)
        if await trio.Path(f"{path}.closed").exists():
            raise OSError("the letter box is closed")
        async with await trio.open_file(path, "a") as file:
            await file.write(f"{effect_id} {word}\n")
