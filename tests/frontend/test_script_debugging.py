"""A connection that has asked for the Lua debugger runs no script."""

import pytest

from raftkv.commands.replies import OK, Error, Simple
from raftkv.frontend.script_debugging import NO_DEBUGGER

DELETE = "EVAL return(redis.call('DEL','stock')) 0"


@pytest.mark.parametrize("mode", ["yes", "SYNC"])
@pytest.mark.parametrize(("end", "reply"), [("SCRIPT DEBUG no", OK), ("RESET", Simple("RESET"))])
def test_scripts_are_refused_until_debugging_ends(cluster, client, mode, end, reply):
    sha = client.ask(f"SCRIPT LOAD {DELETE.split()[1]}").decode()
    assert client.ask("SET stock 1") == OK
    assert isinstance(client.ask(f"SCRIPT DEBUG {mode}"), Error)
    assert [client.ask(DELETE), client.ask("GET stock"), client.ask(f"EVALSHA {sha} 0")] == [
        NO_DEBUGGER,
        b"1",
        NO_DEBUGGER,
    ]
    assert client.pipeline("SCRIPT DEBUG maybe", "MULTI", DELETE, "EXEC")[2] == NO_DEBUGGER
    assert cluster.connect().ask("EVAL return(1) 0") == 1
    assert client.pipeline(end, DELETE) == [reply, 1]


def test_a_script_in_the_same_pipeline_is_refused(client):
    assert client.pipeline("SET stock 1", "SCRIPT DEBUG yes", DELETE, "GET stock")[2:] == [NO_DEBUGGER, b"1"]
