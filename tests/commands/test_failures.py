"""Only raftkv's own complete messages say whether a command was executed."""

import ast
import re
from pathlib import Path

import pytest

import raftkv
from raftkv.commands.failures import FAILURES, NO_LEADER, recognize
from raftkv.commands.replies import Encoded, Error
from raftkv.errors import CommandError
from raftkv.redis.machine import RedisMachine
from raftkv.wire.resp_encode import encode
from raftkv.wire.resp_values import error_in
from tests.support.ports import free_ports
from tests.support.spy import Spy

CODES = [
    "CLUSTERDOWN",
    "TRYAGAIN",
    "UNKNOWN",
    "LOADING",
    "BUSY",
    "STALE",
    "MOVED",
    "SESSIONSFULL",
    "NOSESSION",
    "REPLYGONE",
    "OOM",
    "MISCONF",
]
UNAVAILABLE = ("CLUSTERDOWN ", "TRYAGAIN ", "UNKNOWN ")


@pytest.mark.parametrize("defined", FAILURES, ids=lambda failure: failure.text[:50])
def test_a_failure_is_recognized_by_its_message(defined) -> None:
    sent = defined.format(**dict.fromkeys(re.findall(r"\{(\w+)", defined.text), 12))
    for failure in (sent, sent.in_group(3)):
        received = error_in(Encoded(encode(failure, resp3=False)))
        assert (received.text, received.certainty, received.reason) == (failure.text, sent.certainty, sent.reason)
        assert {received} == {Error(failure.text)}
    assert sent.is_unavailable == sent.text.startswith(UNAVAILABLE), "Redis clients see only the code"


def test_a_part_of_a_message_is_no_failure() -> None:
    for text in (NO_LEADER.text[:-1], f"{NO_LEADER.text} script: 12ab", f"ERR {NO_LEADER.text}", "MOVED to a:b"):
        assert recognize(text) is None


@pytest.mark.long
def test_no_other_file_makes_or_parses_such_a_message() -> None:
    """A client would take it for the error of a command, and not retry. The TRYAGAIN of an expired search index is such
    an error: a session keeps it as the command's reply, so only a new command can succeed."""
    found = {
        path.name
        for path in Path(raftkv.__file__).parent.rglob("*.py")
        if path.parent.name != "simulator"
        for node in ast.walk(ast.parse(path.read_text()))
        if isinstance(node, ast.Constant) and repr(node.value).lstrip("b'\"-").startswith(UNAVAILABLE)
    }
    assert found == {"failures.py", "catalog.py"}


def open_member(machine, tmp_path):
    [port] = free_ports(1)
    settings = {
        "storage.fsync": "off",
        "storage.segment_bytes": 65536,
        "raft.no_leader_wait_ms": 60_000,
        "raft.request_timeout_ms": 60_000,
    }
    return f"127.0.0.1:{port}", raftkv.open_server(machine, data=tmp_path / "data", port=port, settings=settings)


@pytest.mark.slow
@pytest.mark.parametrize("exactly_once", [False, True])
async def test_a_script_runs_once_whatever_error_it_returns(tmp_path, exactly_once: bool) -> None:
    script = "redis.call('INCR', KEYS[1]) return redis.error_reply(KEYS[1] .. ' x was not carried out')"
    address, member = open_member(RedisMachine, tmp_path)
    async with member, raftkv.connect([address], exactly_once=exactly_once) as client:
        for code in CODES:
            with pytest.raises(CommandError, match=f"^{code} x"):
                await client.call("EVAL", script, 1, code)
            assert await client.call("GET", code) == b"1"


@pytest.mark.slow
async def test_a_machine_may_refuse_with_any_code(tmp_path) -> None:
    calls = Spy()

    class Hotel(raftkv.Machine):
        @raftkv.write
        def book(self, code: str) -> None:
            calls.note(code)
            raise raftkv.Refused(f"{code} room")

    address, member = open_member(Hotel, tmp_path)
    async with member as server, raftkv.connect([address]) as client:
        for call in (client.call, server.write):
            for code in CODES:
                with pytest.raises(CommandError, match=f"^{code} room$"):
                    await call("BOOK", code)
    assert calls == 2 * CODES
