"""What `raftkv status` and `raftkv upgrade finalize` say during an upgrade."""

from contextlib import contextmanager

import pytest

from raftkv.cli.upgrade import finalize
from raftkv.errors import NotDone
from tests.cli.fake_member import status
from tests.cli.test_status import HELLO, member, run

HELD = {"versions_active": ["data format 0"], "versions_pending": ["data format 1"], "holds_upgrade": 1}


def replies(number, release, **fields):
    return {"HELLO": HELLO, "RAFT.STATUS": status(number, leader=1, **fields), "INFO": f"raftkv_version:{release}\r\n"}


@contextmanager
def upgraded_leader(follower_address):
    peer = {
        "id": 2,
        "address": "127.0.0.1:8002",
        "client_address": follower_address,
        "connected": int(bool(follower_address)),
    }
    with member(replies(1, "0.10.0", peers=[peer], **HELD)) as address:
        yield address


def test_status_shows_releases_and_what_is_pending():
    with member(replies(2, "0.5.0")) as follower, upgraded_leader(follower) as leader:
        _, output = run(leader)
    assert "release 0.5.0: member 2\nrelease 0.10.0: member 1\n" in output
    assert "upgrade: held until `raftkv upgrade finalize`\npending: data format 1\nrollback: possible\n" in output


def test_an_outdated_member_is_named_even_with_force():
    with (
        member(replies(2, "0.5.0", **HELD | {"versions_pending": []})) as follower,
        upgraded_leader(follower) as leader,
        pytest.raises(NotDone, match="member 2 has not loaded data format 1"),
    ):
        finalize(leader, "", yes=True, force=True)


def test_a_missing_member_is_named():
    with upgraded_leader("") as leader, pytest.raises(NotDone, match="member 2 does not answer"):
        finalize(leader, "", yes=True, force=False)
