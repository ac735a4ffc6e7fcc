"""RAFT.STATUS as a typed value. The replies in `released_statuses.json` were recorded from a leader of each release."""

import json
from pathlib import Path

import pytest

from raftkv.client.status import read_status
from raftkv.errors import ProtocolError

RELEASED = json.loads(Path(__file__).with_name("released_statuses.json").read_text())


@pytest.mark.parametrize("release", RELEASED)
def test_the_status_of_each_release_is_read(release):
    status = read_status(RELEASED[release])
    assert status.is_leader
    assert status.voters == tuple(status.founders) == (1, 2, 3)
    assert [peer.connected for peer in status.peers] == [True, False]
    assert status.client_addresses[0].startswith("127.0.0.1:")
    assert (status.is_sharded, status.group, status.stream_db) == (False, 1, 0)


def test_the_fields_of_a_newer_member_are_kept_for_json():
    status = read_status({b"id": 1, b"cluster_id": b"123", b"new": [b"x"]})
    assert (status.cluster_id, status.fields) == ("123", {"id": 1, "cluster_id": "123", "new": ["x"]})


def test_a_member_that_has_not_heard_of_group_1_is_sharded_without_groups():
    status = read_status({"group": 2, "groups": [], "stream_db": None})
    assert (status.is_sharded, status.groups) == (True, {})


@pytest.mark.parametrize("reply", ["text", {"peers": 1}, {"term": "x"}, {1: 2}, {"groups": [{}]}])
def test_the_reply_of_another_server_is_a_protocol_error(reply):
    with pytest.raises(ProtocolError, match=r"RAFT\.STATUS"):
        read_status(reply)
