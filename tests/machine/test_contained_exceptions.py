"""An unexpected exception of one Redis command costs that command, and nothing else."""

import pytest

from raftkv.commands.command import Kind
from raftkv.commands.replies import OK, Error, Reply
from raftkv.errors import BrokenInvariant
from raftkv.machine.interface import Context, ReadContext
from raftkv.machine.internal_commands import exec_command
from raftkv.redis import machine as module
from raftkv.redis.engine.database import Database
from raftkv.redis.machine import RedisMachine
from raftkv.redis.registry import BUILT_IN
from tests.support.handler_tables import READ_HANDLERS, WRITE_HANDLERS

RAISES: dict[bytes, type[BaseException]] = {
    b"value": ValueError,
    b"memory": MemoryError,
    b"stack": RecursionError,
    b"fatal": BrokenInvariant,
}
INTERNAL = (
    "ERR internal error in 'getex': ValueError; the command may have been carried out in part, in the same way on all"
    " members. Read the data before you repeat it, and see the member's log"
)


def broken(db: Database, argv: list[bytes]) -> Reply:
    db.put(b"half", b"done")
    raise RAISES[argv[1]]("address 0x7f3a")


@pytest.fixture(autouse=True)
def getex_is_broken(monkeypatch: pytest.MonkeyPatch) -> None:
    for handlers in (WRITE_HANDLERS, module._commands_for(BUILT_IN, module.Use(is_entry=True)), READ_HANDLERS):
        monkeypatch.setitem(handlers, b"GETEX", (broken, 2))


def apply(machine: RedisMachine, *commands: list[bytes]) -> tuple[list[Reply], Context]:
    context = Context(index=1, term=1, time_ms=1, seed=1)
    return machine.handle_write(context, list(commands)), context


def test_the_other_commands_of_the_entry_are_executed() -> None:
    machine = RedisMachine()
    replies, context = apply(machine, [b"SET", b"a", b"1"], [b"GETEX", b"value"], [b"GET", b"half"], [b"INCR", b"a"])
    assert replies == [OK, Error(INTERNAL), b"done", 2]
    assert [(name, type(error)) for name, error in context.exceptions] == [("getex", ValueError)]


def test_in_a_transaction_it_is_one_reply_among_the_others() -> None:
    machine = RedisMachine()
    replies, context = apply(machine, exec_command([[b"GETEX", b"value"], [b"SET", b"b", b"1"]], {}, []))
    assert replies == [[Error(INTERNAL), OK]]
    assert len(context.exceptions) == 1


@pytest.mark.parametrize("what", [b"memory", b"stack", b"fatal"])
def test_what_may_come_to_one_member_alone_is_no_reply(what: bytes) -> None:
    machine = RedisMachine()
    with pytest.raises(RAISES[what]):
        apply(machine, [b"GETEX", what])
    with pytest.raises(RAISES[what]):
        apply(machine, exec_command([[b"GETEX", what]], {}, []))


def test_a_read_leaves_it_to_who_asks() -> None:
    """That one says that nothing was executed."""
    machine = RedisMachine()
    assert RedisMachine.commands[b"GET"].kind is Kind.READ
    apply(machine, [b"SET", b"a", b"1"])
    with pytest.raises(ValueError, match="address"):
        machine.handle_read(ReadContext(1), [[b"GETEX", b"value"]])
