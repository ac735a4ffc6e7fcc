"""One journal as a `Machine` and as a low-level machine. Each write appends a word, and replies the new length.

ADD word    GIVE word, which also adds a token    TAKE word [TIMEOUT_MS n], which waits for a token
REFUSE word and BUG word fail    SIZE    WORDS    ADD needs memory, and `is_command` rejects the word "rude"
"""

import msgspec

import raftkv
from raftkv.commands.command import Command, Kind, command_table
from raftkv.commands.replies import Error
from raftkv.machine.interface import DEFERRED
from raftkv.machine.waiting import KeylessWaiting


class Journal(raftkv.Machine):
    lines: raftkv.Map[int, bytes]
    tokens: int = 0

    def is_command(self, argv):
        return b"rude" not in argv

    @raftkv.write(memory="uses")
    def add(self, word: bytes) -> int:
        self.lines[len(self.lines)] = word
        self.context.publish("journal", word)
        self.announce(word)
        return len(self.lines)

    @raftkv.write
    def give(self, word: bytes) -> int:
        self.tokens += 1
        return self.add(word)

    @raftkv.write(wait_until=lambda self: self.tokens > 0)
    def take(self, word: bytes, *, timeout_ms: int | None = None) -> int | None:
        self.tokens -= 1
        return self.add(word)

    @raftkv.write
    def refuse(self, word: bytes) -> int:
        self.add(word)
        raise raftkv.Refused("no")

    @raftkv.write
    def bug(self, word: bytes) -> int:
        return self.add(word) // 0

    @raftkv.read
    def size(self) -> int:
        return len(self.lines)

    @raftkv.read
    def words(self) -> list[bytes]:
        return list(self.lines.values())

    @raftkv.effect(durable=True)
    def announce(self, word: bytes) -> None:
        pass


class _WaitingForTokens(KeylessWaiting):
    def __init__(self, journal):
        self._journal = journal

    def awaited_keys(self, command):
        return [b"tokens"]

    def can_serve(self, waiter):
        return self._journal.tokens > 0


def _spec(name, arity, kind=Kind.WRITE, flags=(), **more):
    category = "write" if kind is Kind.WRITE else "read"
    return Command(name=name, arity=arity, kind=kind, handler=len, flags=flags, categories=(f"@{category}",), **more)


class LowLevelJournal(raftkv.StateMachine):
    """Uses what the contract allows: it serves blocked clients after each command, defers the commands beyond
    `COMMANDS_MAX` in a call, and returns no replies if nobody wants them."""

    COMMANDS_MAX = 3
    name = "low-level-journal"
    commands = command_table(
        [
            _spec("add", 2, flags=("denyoom",)),
            *(_spec(name, 2) for name in ("give", "refuse", "bug")),
            _spec("take", -2, wait_ms=lambda argv: int(argv[3]) if len(argv) == 4 else None),
            *(_spec(name, 1, Kind.READ) for name in ("size", "words")),
        ]
    )

    def init(self):
        self.lines, self.tokens = [], 0
        self.waiting_part = _WaitingForTokens(self)

    def is_command(self, argv):
        return b"rude" not in argv

    def handle_write(self, context, commands):
        replies = []
        self._serve(context)
        for position, argv in enumerate(commands[: self.COMMANDS_MAX]):
            replies.append(self._write(context, position, argv))
            self._serve(context)
        return replies + [DEFERRED] * (len(commands) - len(replies)) if context.wants_replies else []

    def _serve(self, context):
        for waiter in context.still_waiting()[: self.tokens]:
            context.serve(waiter.ticket, self._write(context, 0, waiter.command))

    def _write(self, context, position, argv):
        name = argv[0].lower()
        if name in (b"size", b"words"):
            return self._read(argv)
        if name == b"bug":
            return context.contain(argv, ZeroDivisionError())
        if name == b"take" and not self.tokens:
            return None
        if name not in (b"add", b"give", b"take"):
            return Error("ERR no")
        self.tokens += (name == b"give") - (name == b"take")
        self.lines.append(argv[1])
        context.record_change("add", argv[1])
        context.publish(b"journal", argv[1])
        context.add_effect(position, raftkv.Effect(name="announce", arguments=(argv[1],), durable=True))
        return len(self.lines)

    def handle_read(self, context, commands):
        return [self._read(argv) for argv in commands]

    def _read(self, argv):
        return len(self.lines) if argv[0].lower() == b"size" else list(self.lines)

    def state_hash(self):
        return msgspec.msgpack.encode([self.lines, self.tokens])

    def snapshot(self):
        yield self.state_hash()

    def restore(self, slices):
        self.lines, self.tokens = msgspec.msgpack.decode(b"".join(slices))


JOURNALS = [f"{__name__}:Journal", f"{__name__}:LowLevelJournal"]
