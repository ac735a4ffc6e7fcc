"""A change that takes access away succeeds only when every shard has it."""

import pytest

from raftkv.commands.failures import ACCESS_UNCONFIRMED
from raftkv.commands.replies import OK
from tests.support.replies import says
from tests.support.two_groups import groups as groups

NEW_USER = "ACL SETUSER old on >secret ~* +@all"


def behind(client) -> list[int]:
    return [each[b"group"] for each in client.ask("RAFT.STATUS")[b"groups"] if each[b"acl_behind"]]


@pytest.mark.long
@pytest.mark.parametrize("change", ["ACL DELUSER old", "ACL SETUSER old off", "CONFIG SET requirepass new"])
def test_a_shard_that_has_missed_a_change_is_named(groups, change) -> None:
    client = groups.connect(at=2, resp3=True)
    assert client.ask(NEW_USER) == OK
    assert behind(client) == []
    groups.kill(4, 5, 6)
    for _ in range(2):  # the second time, nothing changes in shard 1
        assert client.ask(change) == ACCESS_UNCONFIRMED.format(group=2)
    assert behind(client) == [2]
    groups.revive(4, 5, 6)
    assert behind(client) == []
    assert client.ask(change) in (OK, 0)


def test_changes_that_take_no_access_away_need_no_other_shard(groups) -> None:
    groups.kill(4, 5, 6)
    assert [groups.connect().ask(line) for line in (NEW_USER, "CONFIG SET maxmemory-samples 7")] == [OK, OK]


@pytest.mark.parametrize(("at", "down"), [(1, 4), (5, 6)])
def test_a_minority_that_is_down_does_not_fail_a_change(groups, at, down) -> None:
    client = groups.connect(at=at)
    assert client.ask(NEW_USER) == OK
    groups.kill(down)
    assert client.ask("ACL DELUSER old") == 1
    assert says(groups.connect(at=5).ask("AUTH old secret"), "WRONGPASS")
