"""A member with user code takes a snapshot when it stops, and when writes pause."""

import re
from contextlib import AsyncExitStack, suppress

import pytest
import trio

import raftkv
from raftkv.errors import WrongMachine
from raftkv.runtime.user_code import extra_snapshots
from tests.support.code_as_text import COUNTER, DOUBLED, LOW_LEVEL_COUNTER, RECORDING_COUNTER, edited, imported
from tests.support.embedding import FAST
from tests.support.waiting import let_run_until

NO_SNAPSHOTS = {"snapshot.stop_timeout_ms": 0, "snapshot.idle_bytes_max": 0}

INCREMENTAL = {"total = 0": "total = 0\n    has_incremental_snapshots = True"}


def serve(directory, source, settings=None):
    machine = imported(directory, source).Counter
    return raftkv.open_server(machine, data=directory / "data", settings=FAST | (settings or {}))


def replica_of(server):
    return server._member.replica


@pytest.mark.parametrize("source", [COUNTER, LOW_LEVEL_COUNTER], ids=["declared", "low-level"])
async def test_an_edit_after_a_clean_stop_changes_only_later_writes(tmp_path, source):
    async with serve(tmp_path, source) as server:
        await server.write("ADD")
    async with serve(tmp_path, edited(source, DOUBLED)) as server:
        assert await server.write("ADD") == 3


async def test_a_stop_does_not_wait_for_an_outdated_snapshot(tmp_path):
    endless_at_first = INCREMENTAL | {
        "yield self.state_hash()": "yield (first := self.state_hash())\n        while first == b'1': yield b''"
    }
    async with serve(tmp_path, edited(LOW_LEVEL_COUNTER, endless_at_first), {"snapshot.idle_bytes_max": 0}) as server:
        replica = replica_of(server)
        await server.write("ADD")
        replica.snapshots.request(replica.applied)
        await let_run_until("the snapshot has begun", lambda: replica.snapshots.is_taking)
        await server.write("ADD")
    assert replica.snapshots.newest_index == replica.applied


async def test_a_member_without_user_code_takes_no_snapshot(tmp_path):
    async with raftkv.open_server(data=tmp_path, settings=FAST) as server:
        await server.write("JSON.SET", "key", "$", "1")
        replica = replica_of(server)
    assert replica.snapshots.newest is None


@pytest.mark.long
async def test_members_that_stop_together_under_load_keep_the_same_state(tmp_path):
    machine = imported(tmp_path, COUNTER).Counter

    async def write_until_closed(port):
        with suppress(trio.BrokenResourceError):
            async with await trio.open_tcp_stream("127.0.0.1", port) as stream:
                await stream.send_all(b"ADD\r\n")
                async for _ in stream:
                    await stream.send_all(b"ADD\r\n")

    async with AsyncExitStack() as stack:
        members = stack.enter_context(raftkv.local_members(3))
        opening = [
            raftkv.open_server(machine, data=tmp_path / str(i), id=i, members=members, settings=FAST) for i in members
        ]
        servers = [await stack.enter_async_context(each) for each in opening]
        replicas = [replica_of(each) for each in servers]
        async with trio.open_nursery() as nursery:
            for server in 4 * servers[1:]:
                nursery.start_soon(write_until_closed, server.port)
            await let_run_until("writes arrive", lambda: all(each.machine.total > 50 for each in replicas))
            for server in servers:
                nursery.start_soon(server.stop)
    assert len({each.machine.total for each in replicas}) == 1
    assert [each.snapshots.newest_index for each in replicas] == [each.applied for each in replicas]


@pytest.mark.long
@pytest.mark.parametrize("is_small", [True, False])
async def test_only_a_small_state_is_saved_when_writes_pause(tmp_path, monkeypatch, is_small):
    monkeypatch.setattr(extra_snapshots, "PAUSE_MS", 0)
    monkeypatch.setattr(extra_snapshots, "INTERVAL_MS_MIN", 0)
    async with serve(tmp_path, COUNTER, {} if is_small else {"snapshot.idle_bytes_max": 1}) as server:
        replica = replica_of(server)
        await server.write("ADD")
        await let_run_until("the size is known", lambda: replica.snapshots.newest)
        await server.write("ADD")
        for _ in range(2):
            server._member.on_tick()
        await let_run_until("no snapshot is due", lambda: not replica.snapshots.poll())
        assert (replica.snapshots.newest_index == replica.applied) == is_small


@pytest.mark.parametrize(
    ("edits", "timeout_ms", "reason"),
    [
        ({"def restore": "def unused"}, 60_000, "has no snapshot() and restore()"),
        ({"yield self.state_hash()": "yield 1 / 0"}, 60_000, "it failed: division by zero"),
        (INCREMENTAL | {"yield self.state_hash()": "while True: yield b'0'"}, 20, "snapshot.stop_timeout_ms"),
    ],
)
@pytest.mark.internal_errors("ZeroDivisionError")
async def test_a_skipped_snapshot_is_logged(tmp_path, caplog, edits, timeout_ms, reason):
    async with serve(tmp_path, edited(LOW_LEVEL_COUNTER, edits), {"snapshot.stop_timeout_ms": timeout_ms}) as server:
        await server.write("ADD")
    [line] = [each for each in caplog.messages if "stop_snapshot_skipped" in each]
    assert reason in line


@pytest.mark.long
@pytest.mark.parametrize("is_accepted", [False, True])
async def test_an_unchecked_replay_with_changed_code_is_refused(tmp_path, is_accepted):
    doubled = edited(LOW_LEVEL_COUNTER, DOUBLED)
    async with serve(tmp_path, LOW_LEVEL_COUNTER, NO_SNAPSHOTS) as server:
        await server.write("ADD")
    with pytest.raises(WrongMachine, match="may change acknowledged data") as refusal:
        async with serve(tmp_path, doubled):
            pass
    [index] = re.findall(r"--machine-accept-replay (\d+)", str(refusal.value))
    arguments = (doubled, {"machine.accept_replay": int(index)}) if is_accepted else (LOW_LEVEL_COUNTER,)
    async with serve(tmp_path, *arguments) as server:
        assert await server.read("GET") == (2 if is_accepted else 1)


async def test_a_replay_with_digests_needs_no_acceptance(tmp_path):
    async with serve(tmp_path, RECORDING_COUNTER, NO_SNAPSHOTS) as server:
        await server.write("ADD")
    async with serve(tmp_path, RECORDING_COUNTER + "# a comment") as server:
        assert await server.read("GET") == 1


@pytest.mark.long
async def test_a_member_that_is_stopped_during_its_replay_finishes_it(tmp_path, monkeypatch):
    monkeypatch.setattr("raftkv.replica.applier.APPLY_NS_MAX", 1)
    async with serve(tmp_path, COUNTER, NO_SNAPSHOTS) as server:
        for _ in range(20):
            await server.write("ADD")
    async with serve(tmp_path, COUNTER):
        pass
    async with serve(tmp_path, edited(COUNTER, DOUBLED)) as server:
        assert await server.read("GET") == 20
