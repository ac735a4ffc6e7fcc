"""Wrong numbers of replies from `handle_write`. `tests/integration/test_machine_forms.py` has all other forms."""

import pytest

from raftkv.commands.replies import OK, Error
from raftkv.machine.interface import DEFERRED, Context
from raftkv.machine.meter import Meter
from raftkv.machine.return_values import execute_writes
from tests.support.machine_forms import NoSlices

COMMANDS = [[b"ADD", b"a"], [b"ADD", b"b"], [b"ADD", b"c"]]


def execute(returned, *, wants_replies=True):
    """Return the replies if `handle_write` returns this, and the reported errors."""
    machine, meter, reported = NoSlices(), Meter(), []
    machine.handle_write = lambda _context, _commands: returned
    meter.on_raised = lambda _work, error: reported.append(str(error))
    context = Context(index=1, term=1, time_ms=1, seed=1, wants_replies=wants_replies)
    return execute_writes(machine, meter, context, COMMANDS), reported


@pytest.mark.parametrize("returned", [[OK, OK], [OK] * 4, b"abc"])
def test_no_command_gets_the_reply_of_another(returned):
    replies, [error] = execute(returned)
    assert [type(reply) for reply in replies] == [Error] * 3
    assert error.endswith("It must return a list with one reply for each command, here 3")


@pytest.mark.parametrize("returned", [[OK, DEFERRED], (OK, DEFERRED), [OK, DEFERRED, DEFERRED, DEFERRED]])
def test_all_members_defer_the_rest_of_the_entry(returned):
    assert execute(returned)[0] == [OK, DEFERRED, DEFERRED]
    assert execute(returned, wants_replies=False)[0][-1] is DEFERRED


@pytest.mark.parametrize("returned", [None, [], ()])
def test_unwanted_replies_may_be_missing(returned):
    assert execute(returned, wants_replies=False)[1] == []
