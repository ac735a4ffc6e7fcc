"""/livez says whether the process works, and /readyz whether the others can count on the member."""

import http.client
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
import trio

import raftkv
from raftkv.commands.replies import OK
from raftkv.frontend.health_watch import own_report
from raftkv.health.problems import STALLED_MS, assess
from raftkv.machine.register import RegisterMachine
from raftkv.sharding.state import shard_state
from raftkv.storage.memory import MemoryLogStore, MemorySnapshotStore
from raftkv.web.readiness import why_unready
from tests.support.cluster import Cluster
from tests.support.driving import InstantDisk
from tests.support.ports import free_ports
from tests.support.waiting import TIMEOUT_S, let_run_until

BEHIND = "this member has not caught up with the leader yet"


def ask(port: int, path: str) -> tuple[int, str]:
    with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=TIMEOUT_S)) as connection:
        connection.request("GET", path)
        answer = connection.getresponse()
        return answer.status, answer.read().decode().strip()


def connections_header(port: int) -> str | None:
    with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=TIMEOUT_S)) as connection:
        connection.request("HEAD", "/readyz?exclude=script")
        return connection.getresponse().getheader("Raftkv-Connections")


async def test_a_member_that_loads_its_snapshot_lives_and_is_not_ready(tmp_path: Path) -> None:
    [port] = free_ports(1)
    answers = []

    class Asking(RegisterMachine):
        def restore(self, slices: Iterator[bytes]) -> None:
            answers.extend(ask(port, path) for path in ("/livez", "/readyz"))  # trio's thread is blocked meanwhile
            super().restore(slices)

    async with raftkv.open_server(Asking, data=tmp_path) as server, raftkv.connect([f":{server.port}"]) as client:
        await server.write("SET", "a")
        await client.call("SAVE")
    async with raftkv.open_server(Asking, data=tmp_path, settings={"http.port": port}):
        assert answers == [(200, "ok"), (503, "this member is loading its data")]

        async def is_ready() -> bool:
            return await trio.to_thread.run_sync(ask, port, "/readyz") == (200, "ok")

        await let_run_until("it is ready", is_ready)
        assert await trio.to_thread.run_sync(connections_header, port) is None


async def test_a_member_that_looks_for_its_cluster_lives_and_is_not_ready(tmp_path: Path) -> None:
    port, nobody = free_ports(2)

    async def join() -> None:
        settings = {"http.port": port, "cluster.join": f"127.0.0.1:{nobody}"}
        async with raftkv.open_server(data=tmp_path, id=2, settings=settings):
            pytest.fail("nobody lets it join")

    async def lives() -> bool:
        try:
            return await trio.to_thread.run_sync(ask, port, "/livez") == (200, "ok")
        except ConnectionRefusedError:
            return False

    async with trio.open_nursery() as nursery:
        nursery.start_soon(join)
        await let_run_until("it lives", lives)
        assert await trio.to_thread.run_sync(ask, port, "/readyz") == (503, "this member is looking for its cluster")
        assert await trio.to_thread.run_sync(connections_header, port) == "close"
        nursery.cancel_scope.cancel()


@pytest.fixture
def three() -> Iterator[Cluster]:
    with closing(Cluster(voters=3, storage_log_cache_bytes_max="0")) as cluster:
        yield cluster


def problem(cluster: Cluster, member: int) -> str:
    unready = why_unready(cluster.open(member)._frontend)
    return unready.reason if unready else ""


def test_an_emptied_member_is_ready_when_it_has_the_snapshot(three: Cluster) -> None:
    assert [problem(three, member) for member in (1, 2)] == ["", ""]
    three.does_jobs = True
    three.connect().ask("SET a 1")
    three.replicas[1].snapshots.request(three.replicas[1].applied)
    three.advance(1000)
    assert three.replicas[1].node.log.snapshot_index
    three.stores[3], three._snapshots[3] = MemoryLogStore(), MemorySnapshotStore()
    three.restart(3)
    seen = set()
    for _ in range(200):
        three.now_ms += 10
        three.step()
        if three.replicas[3].leader_id and not three.replicas[3].applied:
            seen.add(problem(three, 3))
    assert seen == {BEHIND}
    assert problem(three, 3) == ""


@pytest.mark.slow
def test_a_member_that_is_to_vote_is_not_ready_without_its_vote(three: Cluster) -> None:
    assert three.connect().ask("RAFT.NODE DEMOTE 3") == OK
    three.advance(200)
    assert problem(three, 3) == "", "it is to be a learner"
    three.connect().send([b"RAFT.NODE", b"PROMOTE", b"3"])
    assert problem(three, 3) == "this member is still joining"
    three.advance(1000)
    assert problem(three, 3) == ""


def test_a_new_group_needs_group_1_only_once(three: Cluster) -> None:
    three.add_group(2, [4])
    state = shard_state(three.replicas[4].system_machine)
    table, state.groups = state.groups, None
    assert problem(three, 4) == "this member's shard has not got the users and settings from shard 1 yet"
    state.groups = table
    three.cut_off.update((1, 2, 3))
    three.advance(3000)
    assert [problem(three, member) for member in (2, 4)] == ["this member knows no leader", ""]


def test_only_the_leader_is_ready_if_all_disks_are_full(three: Cluster) -> None:
    for replica in three.replicas.values():
        replica.disk_room.on_measured(is_enough=False)
    three.advance(100)
    # The first leader may hand over before it hears that the others are full, too.
    problems = {(replica.leads, problem(three, member)) for member, replica in three.replicas.items()}
    assert problems == {(True, ""), (False, "the disk of this member is full")}


@pytest.mark.long
async def test_a_member_lives_while_it_loads_the_snapshot_of_the_leader(tmp_path: Path) -> None:
    port, first, second = free_ports(3)
    answers = []

    class Asking(RegisterMachine):
        def restore(self, slices: Iterator[bytes]) -> None:
            answers.extend(ask(port, path) for path in ("/livez", "/readyz"))
            super().restore(slices)

    async def has_loaded() -> bool:
        return bool(answers)

    settings = {"peer.port": first, "storage.log_cache_bytes_max": 0}
    async with (
        raftkv.open_server(Asking, data=tmp_path / "1", settings=settings) as server,
        raftkv.connect([f":{server.port}"]) as client,
    ):
        await server.write("SET", "a")
        await client.call("SAVE")
        settings = {"peer.port": second, "http.port": port, "cluster.join": f"127.0.0.1:{server.port}"}
        async with raftkv.open_server(Asking, data=tmp_path / "2", id=2, settings=settings):
            await let_run_until("it has loaded the snapshot", has_loaded)
            assert answers == [(200, "ok"), (503, "this member is loading the leader's snapshot")]
            assert await trio.to_thread.run_sync(ask, port, "/livez") == (200, "ok")


def test_stalled_disks_are_reported_and_only_the_leader_stays_ready(three: Cluster, monkeypatch) -> None:
    three.advance(100)
    monkeypatch.setattr(InstantDisk, "submit", lambda *_: None)
    three.connect().send([b"SET", b"a", b"1"])
    three.advance(STALLED_MS + 1500, step_ms=100)
    assert [problem(three, member) for member in (1, 2)] == ["", "the disk of this member is stalled"]
    health = assess(own_report(three.open(member)._frontend) for member in three.replicas)
    assert [each.kind for each in health.problems] == ["commits_stalled", "disk_stalled"]
