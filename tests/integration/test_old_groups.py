"""This version completes the move and the transactions that a release left unfinished (`old_groups.py`)."""

import hashlib
import shutil
from pathlib import Path

import pytest

from raftkv.archive.replay import Replay
from raftkv.redis.machine import RedisMachine
from raftkv.sharding.state import shard_state
from raftkv.storage.files import Files
from tests.integration.cluster import Client, Member, wait_until
from tests.integration.old_groups import (
    COMMITTED,
    DEADLINE_MS,
    KEYS,
    MOVING,
    SCRIPT,
    UNDECIDED,
    two_groups,
    wait_connected,
)
from tests.support.archives import restored
from tests.support.releases import data_of, releases_since

pytestmark = [
    pytest.mark.processes,
    pytest.mark.parametrize("version", releases_since("0.4.0")),
]


def newest_snapshot(member: Member):
    path = max(member.data.glob("snapshots/*.snap"))
    return shard_state(Replay(Files(), str(path), lambda *_: RedisMachine(), lambda _: None).state.system_machine)


def present_state(member: Member):
    with member.client() as client:
        client("SAVE")
    return newest_snapshot(member)


def state_after_replay(member: Member):
    """The other group is down, so the member cannot complete anything."""
    member.start()
    wait_until("the member leads", lambda: (member.status() or {}).get("role") == "leader")
    state = present_state(member)
    member.kill()
    return state


def assert_is_unfinished(version, source, target) -> None:
    assert list(source.groups.given.slots) == [MOVING]
    assert target.groups.arrival.version == target.groups.owner_of(0).version + 1
    assert b"{c}list" in target.machine.keyspace.hidden.values
    decider, participant = (target, source) if version == "0.4.0" else (source, target)
    assert len(participant.transactions.prepared) == 2
    [committed] = decider.transactions.committed
    assert committed in participant.transactions.prepared


def is_finished(member: Member) -> bool:
    state = present_state(member)
    return not (state.groups.move or state.transactions.prepared or state.transactions.committed)


def assert_has_everything(client: Client) -> None:
    assert client("MGET", *KEYS) == KEYS
    assert client("MGET", *COMMITTED, *UNDECIDED) == [b"11", b"11", b"10", b"10"]
    expiring = [*COMMITTED, *UNDECIDED, "{c}list"]
    for key in expiring:  # a move extends a TTL by the transfer time
        assert DEADLINE_MS <= client("PEXPIRETIME", key) < DEADLINE_MS + 1000
    assert client("EVALSHA", hashlib.sha1(SCRIPT).hexdigest(), 1, "{c}list") == [b"x", b"y"]
    assert client("DBSIZE") == len([*KEYS, *expiring, "session"])


def test_the_snapshots_have_unfinished_work(version: str, tmp_path: Path) -> None:
    shutil.unpack_archive(data_of(version) / "groups-snapshot.zip", tmp_path)
    with two_groups(tmp_path) as members:
        assert_is_unfinished(version, *map(newest_snapshot, members))


@pytest.mark.long
def test_the_logs_have_unfinished_work(version: str, tmp_path: Path) -> None:
    shutil.unpack_archive(data_of(version) / "groups-log.zip", tmp_path)
    with two_groups(tmp_path) as members:
        assert not any(newest_snapshot(member).machine.keyspace.databases[0].values for member in members)
        assert_is_unfinished(version, *map(state_after_replay, members))


@pytest.mark.long
@pytest.mark.parametrize("place", ["log", "snapshot"])
def test_the_move_and_the_transactions_are_completed(version: str, place: str, tmp_path: Path) -> None:
    shutil.unpack_archive(data_of(version) / f"groups-{place}.zip", tmp_path)
    with two_groups(tmp_path) as members:
        for member in members:
            member.start()
        wait_connected(*members)
        wait_until("all work is finished", lambda: all(map(is_finished, members)))
        for member in members:
            keys = newest_snapshot(member).machine.keyspace.databases[0].values
            assert (b"{c}list" in keys) == (member.id == 2)
            with member.client() as client:
                assert client("RAFT.ONCE", client("GET", "session"), 1, "RPUSH", "{c}list", "x", "y") == 2
                assert_has_everything(client)


@pytest.mark.long
def test_the_archive_is_restored(version: str, tmp_path: Path) -> None:
    shutil.unpack_archive(data_of(version) / "groups-log.zip", tmp_path)
    with restored(tmp_path / "new", tmp_path / "archive") as client:
        assert_has_everything(client)
