"""The conditions of EXEC. `make differential` compares them with Valkey. See also sharding/test_copies.py."""

import pytest

from raftkv.commands.refusals import WRONG_TYPE
from raftkv.commands.replies import NULL_ARRAY, OK
from raftkv.frontend.handlers.transactions import BAD_CONDITION, CONDITIONS_TOO_NEW, EXEC_WITHOUT_MULTI
from raftkv.frontend.transaction import exec_abort

OUTCOMES = {
    "IFEQ a 1": [1],
    "ifeq a 2": NULL_ARRAY,
    "IFEQ none 1": NULL_ARRAY,
    "IFNE a 1": NULL_ARRAY,
    "IFNE a 2 IFNE none 2 NX none XX set": [1],
    "XX a NX a": NULL_ARRAY,
    "XX none IFEQ set 1": NULL_ARRAY,
    "IFNE set 1": exec_abort(WRONG_TYPE),
    "XX none IFEQ a": exec_abort(BAD_CONDITION),
    "x": exec_abort(BAD_CONDITION),
}


@pytest.mark.parametrize("at", [1, 2])
def test_a_transaction_runs_only_if_all_conditions_hold(make_cluster, at):
    cluster = make_cluster(voters=3, at=at)
    client = cluster.connect()
    client.pipeline("SET a 1", "SADD set 1")
    for conditions, outcome in OUTCOMES.items():
        *_, reply, after, deleted = client.pipeline("MULTI", "INCR n", f"EXEC {conditions}", "EXEC", "DEL n")
        assert (reply, after, deleted) == (outcome, EXEC_WITHOUT_MULTI, outcome == [1]), conditions
    assert client.pipeline("MULTI", "PING", "EXEC NX a")[-1] == NULL_ARRAY
    assert cluster.replayed(1).machine.state_hash() == cluster.replicas[2].machine.state_hash()


def test_conditions_go_with_watches_and_see_the_database_of_multi(make_cluster):
    cluster = make_cluster()
    client, other = cluster.connect(), cluster.connect()
    client.pipeline("SET a 1", "WATCH b")
    other.ask("SET b 1")
    assert client.pipeline("MULTI", "SET c 1", "EXEC XX a")[-1] == NULL_ARRAY
    assert client.pipeline("WATCH b", "MULTI", "SET c 1", "EXEC NX a")[-1] == NULL_ARRAY
    assert client.pipeline("WATCH b", "MULTI", "SELECT 1", "SET c 1", "EXEC XX a")[-1] == [OK, OK]


def test_a_condition_needs_read_permission(make_cluster):
    client = make_cluster().connect()
    client.pipeline("ACL SETUSER u on nopass ~app:* %W~log +@all db=0", "AUTH u any")
    for conditions in ("NX secret", "NX app:1 IFNE log x"):
        assert "NOPERM" in client.pipeline("MULTI", "SET app:1 1", f"EXEC {conditions}")[-1].text
    assert client.pipeline("MULTI", "SET app:1 1", "EXEC NX app:1 IFNE app:2 secret")[-1] == [OK]


def test_conditions_are_refused_until_all_members_have_them(make_cluster):
    client = make_cluster(voters=3, version=19).connect()
    assert client.pipeline("MULTI", "SET a 1", "EXEC NX a", "GET a")[2:] == [exec_abort(CONDITIONS_TOO_NEW), None]
