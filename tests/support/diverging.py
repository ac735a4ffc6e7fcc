"""A machine with a bug: SET stores another value on the member that is started with TEST_DIVERGES."""

import os

from raftkv.commands.replies import Reply
from raftkv.machine.interface import Context
from raftkv.redis.machine import RedisMachine

DIVERGES = "TEST_DIVERGES" in os.environ


class Diverging(RedisMachine):
    def handle_write(self, context: Context, commands: list[list[bytes]]) -> list[Reply]:
        if DIVERGES:
            commands = [[*argv[:-1], b"wrong"] if argv[:2] == [b"SET", b"poisoned"] else argv for argv in commands]
        return super().handle_write(context, commands)
