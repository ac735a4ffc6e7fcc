"""One small `StateMachine` in every form that its callbacks may have, and in the wrong forms that authors try."""

import hashlib
from typing import NamedTuple

from raftkv.commands.command import Command, Kind, command_table
from raftkv.commands.replies import OK, unknown_command, wrong_arity
from raftkv.machine.interface import StateMachine

JOB = {"name": "job", "type": "key"}


class NoSlices(StateMachine):
    """ADD job, DONE job, JOBS. Each job is one slice, so the empty state has none."""

    name = "jobs"
    commands = command_table(
        [
            Command(name="add", arity=2, kind=Kind.WRITE, handler=set.add, arguments=(JOB,)),
            Command(name="done", arity=2, kind=Kind.WRITE, handler=set.discard, arguments=(JOB,)),
            Command(name="jobs", arity=1, kind=Kind.READ, handler=sorted),
        ]
    )

    def init(self):
        self.jobs = set()

    def handle_write(self, context, commands):
        return [self.execute(argv) for argv in commands]

    def handle_read(self, context, commands):
        return [self.execute(argv) for argv in commands]

    def execute(self, argv):
        spec = self.commands.get(argv[0].lower()) if argv else None
        if spec is None:
            return unknown_command(argv)
        if not spec.takes(len(argv)):
            return wrong_arity(spec.name)
        reply = spec.handler(self.jobs, *argv[1:])
        return OK if reply is None else reply

    def snapshot(self):
        yield from (b"+" + job for job in sorted(self.jobs))

    def restore(self, slices):
        self.jobs = {each[1:] for each in slices}

    def state_hash(self):
        return hashlib.sha256(repr(sorted(self.jobs)).encode()).digest()


class EmptySlices(NoSlices):
    """An empty slice precedes each job, and ends the snapshot."""

    def snapshot(self):
        for each in super().snapshot():
            yield from (b"", each)
        yield b""

    def restore(self, slices):
        slices = list(slices)
        assert slices[::2] == [b""] * (len(slices) // 2 + 1)
        super().restore(slices[1::2])


class ListOfSlices(NoSlices):
    def snapshot(self):
        return list(super().snapshot())


class LiveListOfSlices(NoSlices):
    """It returns a list that later writes change."""

    def init(self):
        super().init()
        self.slices = []

    def handle_write(self, context, commands):
        replies = super().handle_write(context, commands)
        self.slices[:] = super().snapshot()
        return replies

    def snapshot(self):
        self.slices[:] = super().snapshot()
        return self.slices


class ReusedBuffer(NoSlices):
    def snapshot(self):
        buffer = bytearray()
        for each in super().snapshot():
            buffer[:] = each
            yield buffer


class TupleOfReplies(NoSlices):
    def handle_write(self, context, commands):
        return tuple(super().handle_write(context, commands))

    def handle_read(self, context, commands):
        return tuple(super().handle_read(context, commands))


class NoUnwantedReplies(NoSlices):
    def handle_write(self, context, commands):
        replies = super().handle_write(context, commands)
        return replies if context.wants_replies else None


VALID = (NoSlices, EmptySlices, ListOfSlices, LiveListOfSlices, ReusedBuffer, TupleOfReplies, NoUnwantedReplies)


class RestoreAdds(NoSlices):
    def restore(self, slices):
        self.jobs.update(each[1:] for each in slices)


class NoRestore(NoSlices):
    restore = StateMachine.restore


class RestoreReturnsState(NoSlices):
    def restore(self, slices):
        return {each[1:] for each in slices}


class InitReturnsState(NoSlices):
    def init(self):
        super().init()
        return {"jobs": set()}


class SystemWriteReturnsState(NoSlices):
    def handle_system_write(self, kind, content, context):
        return {"voters": content}


class AsyncIsCommand(NoSlices):
    async def is_command(self, argv):
        return True


class TextSlices(NoSlices):
    def snapshot(self):
        yield "text"


class NumberSlices(NoSlices):
    def snapshot(self):
        yield from (b"+first", 7)


class SnapshotReturnsBytes(NoSlices):
    def snapshot(self):
        return b"".join(super().snapshot())


class SnapshotReturnsNone(NoSlices):
    def snapshot(self):
        return None


class WriteReturnsTooFew(NoSlices):
    def handle_write(self, context, commands):
        return super().handle_write(context, commands)[1:]


class WriteReturnsTooMany(NoSlices):
    def handle_write(self, context, commands):
        return [OK, *super().handle_write(context, commands)]


class WriteReturnsNone(NoSlices):
    def handle_write(self, context, commands):
        super().handle_write(context, commands)


class WriteGenerator(NoSlices):
    def handle_write(self, context, commands):
        yield from super().handle_write(context, commands)


class AsyncWrite(NoSlices):
    async def handle_write(self, context, commands):
        return super().handle_write(context, commands)


class ReadReturnsTooFew(NoSlices):
    def handle_read(self, context, commands):
        return []


class ReadReturnsNone(NoSlices):
    def handle_read(self, context, commands):
        return None


class ReadGenerator(NoSlices):
    def handle_read(self, context, commands):
        yield from super().handle_read(context, commands)


class AsyncRead(NoSlices):
    async def handle_read(self, context, commands):
        return super().handle_read(context, commands)


class WrongForm(NamedTuple):
    """A machine that breaks the contract. `says`: a part of the conformance check's failure, and of the member's log.
    `fails`: the command that gets an error from a member."""

    machine: type
    says: str
    fails: str = ""


WRONG = (
    WrongForm(NoRestore, "snapshot() is defined, but restore() is not", "SAVE"),
    WrongForm(RestoreReturnsState, "restore() returned an object of type set. It must change self"),
    WrongForm(InitReturnsState, "init() returned an object of type dict. It must change self"),
    WrongForm(SystemWriteReturnsState, "handle_system_write() returned an object of type dict. It must change self"),
    WrongForm(AsyncIsCommand, "is_command() returns a coroutine"),
    WrongForm(TextSlices, "snapshot() returned an object of type str. It must yield only bytes", "SAVE"),
    WrongForm(NumberSlices, "snapshot() returned an object of type int. It must yield only bytes", "SAVE"),
    WrongForm(SnapshotReturnsBytes, "snapshot() returned an object of type bytes. It must yield slices", "SAVE"),
    WrongForm(SnapshotReturnsNone, "snapshot() returned None. It must yield slices", "SAVE"),
    WrongForm(WriteReturnsTooFew, "handle_write() returned a list of length", "ADD"),
    WrongForm(WriteReturnsTooMany, "handle_write() returned a list of length", "ADD"),
    WrongForm(WriteReturnsNone, "handle_write() returned None. It must return a list", "ADD"),
    WrongForm(WriteGenerator, "handle_write() returned an object of type generator. It must return a list", "ADD"),
    WrongForm(AsyncWrite, "handle_write() returned an object of type coroutine. It must return a list", "ADD"),
    WrongForm(ReadReturnsTooFew, "handle_read() returned a list of length 0. It must return a list", "JOBS"),
    WrongForm(ReadReturnsNone, "handle_read() returned None. It must return a list", "JOBS"),
    WrongForm(ReadGenerator, "handle_read() returned an object of type generator. It must return a list", "JOBS"),
    WrongForm(AsyncRead, "handle_read() returned an object of type coroutine. It must return a list", "JOBS"),
)
