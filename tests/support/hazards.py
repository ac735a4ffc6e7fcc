"""A Redis machine with a dangerous GETDEL, for tests with real members that fail while they apply an entry.

GETDEL raise                 raises on all members, after it has changed something
GETDEL differ                raises on the member that is started with TEST_DIVERGES
GETDEL recurse, allocate     uses up the stack, or the memory
GETDEL kill                  kills the process
GETDEL hang                  never ends
"""

import os
import signal
import threading
from typing import Final

from raftkv.commands.replies import OK, Reply
from raftkv.machine.interface import Context
from raftkv.redis import machine
from raftkv.redis.engine.database import Database
from raftkv.redis.wrappers import Use
from tests.support.diverging import DIVERGES

OPTIONS: Final = ("--machine-class", "tests.support.hazards:Hazards", "--supervision-backoff-ms", "0")
"""The flags of members with this machine."""


class Hazards(machine.RedisMachine):
    def handle_write(self, context: Context, commands: list[list[bytes]]) -> list[Reply]:
        # The activation of an extension replaces the registry, and with it the handler tables.
        use = Use(is_entry=True, wants_replies=context.wants_replies)
        machine._table(self.keyspace.registry, use)[b"GETDEL"] = (_getdel, 2)
        return super().handle_write(context, commands)


class Harmless(machine.RedisMachine):
    """Opens the data of `Hazards`, which the plain machine refuses."""


def _getdel(db: Database, argv: list[bytes]) -> Reply:
    db.put(b"half", b"done")
    match argv[1]:
        case b"raise":
            raise ValueError("a bug")
        case b"differ" if DIVERGES:
            raise ValueError("a bug of one member")
        case b"recurse":
            return _getdel(db, argv)
        case b"allocate":
            return bytes(1 << 62)
        case b"kill":
            os.kill(os.getpid(), signal.SIGKILL)
        case b"hang":
            threading.Event().wait()
    db.put(b"whole", b"done")
    return OK
