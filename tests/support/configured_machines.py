"""Machines with options, and a subclass of the Redis machine. Releases from 0.2.0 on can run this file."""

import msgspec

import raftkv
from raftkv.redis.machine import RedisMachine


class Seats(raftkv.Machine):
    sold: int = 0
    first_limit: int = 0

    def __init__(self, limit: int = 5, token: str = "", smtp_port: int = 25, worker: int = 0) -> None:
        self._limit, self._token, self._smtp_port, self._worker = limit, token, smtp_port, worker

    def setup(self) -> None:
        self.first_limit = self._limit

    @raftkv.write
    def buy(self) -> bool:
        if self.sold >= self._limit:
            return False
        self.sold += 1
        return True

    @raftkv.dirty
    def seats(self) -> list[int]:
        return [self.sold, self._limit, self.first_limit]

    @raftkv.effect
    def mail(self) -> None:
        print(self._worker, self._token)


def with_hit(version):
    spec = msgspec.structs.replace(RedisMachine.commands[b"incr"], name="hit", version=version)
    return {**RedisMachine.commands, b"hit": spec, b"HIT": spec}


class Hits(RedisMachine):
    commands = with_hit(1)

    def __init__(self, step: int = 1) -> None:
        super().__init__()
        self._step = b"%d" % step

    def handle_write(self, context, commands):
        if context.version >= self.commands[b"hit"].version:
            commands = [[b"INCRBY", argv[1], self._step] if argv[:1] == [b"HIT"] else argv for argv in commands]
        return super().handle_write(context, commands)


class RelativeHits(Hits):
    version = RedisMachine.version + 1
    commands = with_hit(version)


class LaterHits(RelativeHits):
    version = RelativeHits.version + 1


class FixedHits(Hits):
    version = 100
    commands = with_hit(version)
