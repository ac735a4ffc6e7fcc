"""A `StateMachine` that relies on ExRaft's contract, and variants of it with one mistake each."""

import hashlib
import os
from pathlib import Path

import msgspec

import raftkv
from raftkv.commands.command import Command, Kind, command_table
from raftkv.machine.interface import DEFERRED


class Visits(raftkv.StateMachine):
    """`handle_write` takes each command for a VISIT."""

    name = "visits"
    commands = command_table(
        [
            Command(name="visit", arity=2, kind=Kind.WRITE, flags=("write",), handler=print),
            Command(name="count", arity=2, kind=Kind.READ, flags=("readonly",), handler=print),
        ]
    )

    def init(self):
        self.counts = {}

    def handle_write(self, context, commands):
        for _, page in commands:
            self.counts[page] = self.counts.get(page, 0) + 1
        return [raftkv.OK] * len(commands)

    def handle_read(self, context, commands):
        return [self.count(page) for _, page in commands]

    def count(self, page):
        if page == b"bug":
            raise KeyError(page)
        return self.counts.get(page, 0)

    def snapshot(self):
        yield msgspec.msgpack.encode(self.counts)

    def restore(self, slices):
        self.counts = {page: count for each in slices for page, count in msgspec.msgpack.decode(each).items()}

    def state_hash(self):
        return hashlib.sha256(msgspec.msgpack.encode(sorted(self.counts.items()))).digest()


class OneForEachEntry(Visits):
    """Defers all other writes, and returns nothing if nobody wants the replies."""

    def init(self):
        super().init()
        self.last_index = 0

    def handle_write(self, context, commands):
        count = int(bool(commands) and context.index > self.last_index)
        self.last_index = context.index if count else self.last_index
        replies = super().handle_write(context, commands[:count]) + [DEFERRED] * (len(commands) - count)
        return replies if context.wants_replies else []


class YieldsLiveState(Visits):
    def snapshot(self):
        for page in sorted(self.counts):
            yield msgspec.msgpack.encode({page: self.counts[page]})


class RestoreReturns(Visits):
    def restore(self, slices):
        return msgspec.msgpack.decode(b"".join(slices))


class ReadAddsPage(Visits):
    def count(self, page):
        return self.counts.setdefault(page, 0)


class KeepsFile(Visits):
    """Has its state in the file $VISITS_FILE, and no snapshots."""

    snapshot, restore = raftkv.StateMachine.snapshot, raftkv.StateMachine.restore

    def init(self):
        self.path = Path(os.environ["VISITS_FILE"])
        self.counts = msgspec.msgpack.decode(self.path.read_bytes()) if self.path.exists() else {}

    def handle_write(self, context, commands):
        replies = super().handle_write(context, commands)
        self.path.write_bytes(msgspec.msgpack.encode(self.counts))
        return replies


class EmptiesFile(KeepsFile):
    def init(self):
        super().init()
        self.counts.clear()
