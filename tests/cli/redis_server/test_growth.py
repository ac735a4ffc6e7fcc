"""A single ``raftkv-server``, which has no fixed peer port, grows to three members."""

import re
import shutil
from contextlib import ExitStack

import pytest

from raftkv.cli.commands import app
from raftkv.commands.replies import OK
from tests.support.command_line import CliRunner
from tests.support.ports import free_ports
from tests.support.raftkv_server import ServerProcess

pytestmark = [pytest.mark.processes, pytest.mark.long]


class Members:
    """The services 1 to 3 of docs/guides/replacing-redis.md."""

    def __init__(self, directory, cleanup):
        self._directory, self._cleanup = directory, cleanup
        self._ports = dict(enumerate(free_ports(3), 1))
        self.addresses = {number: f"127.0.0.1:{port}" for number, port in self._ports.items()}

    def start_alone(self, number, *flags):
        (self._directory / str(number)).mkdir(exist_ok=True)
        return self._cleanup.enter_context(ServerProcess(self._directory, "--dir", number, *flags))

    def start(self, number, *flags):
        join = ",".join(self.addresses.values())
        return self.start_alone(
            number, "--node-id", "auto", "--cluster-join", join, "--peer-port", self._ports[number], *flags
        )


def raftkv(line):
    return CliRunner().invoke(app, line.split())


def wait_for_three(server):
    server.wait("three vote", lambda: raftkv(f"member list --at :{server.port}").output.count(" voter ") == 3)
    server.wait("three are healthy", lambda: "healthy: 3 members" in raftkv(f"status :{server.port}").output)


def stop(server):
    server.process.terminate()
    assert server.process.wait() == 0


@pytest.fixture
def members(tmp_path):
    """The first one has run alone, and has counted one visit."""
    with ExitStack() as cleanup:
        members = Members(tmp_path, cleanup)
        only = members.start_alone(1)
        assert only.ask("incr visits") == 1
        stop(only)
        yield members


@pytest.mark.parametrize("has_member_add", [False, pytest.param(True, marks=pytest.mark.deep)])
def test_the_successor_of_the_first_member_takes_over_its_vote(members, tmp_path, has_member_add):
    first = members.start(1)
    if has_member_add:
        first.wait_until_ready()
        added = raftkv(f"member add 1 {members.addresses[1]} --at :{first.port}")
        assert added.exit_code == 0, added.output
    second, _third = members.start(2), members.start(3)
    wait_for_three(first)
    assert members.addresses[1] in raftkv(f"member list --at :{second.port}").output

    stop(first)
    shutil.rmtree(tmp_path / "1")
    successor = members.start(1)
    successor.wait_until_ready()
    wait_for_three(successor)
    second.process.kill()
    second.process.wait()
    successor.wait("its vote makes a quorum", lambda: successor.ask("get visits") == b"1")
    assert successor.ask("incr visits") == 2


@pytest.mark.deep
def test_three_members_shrink_to_the_last_one(members):
    *others, last = map(members.start, (1, 2, 3))
    wait_for_three(last)
    for server in others:
        member_id = re.search(r"raft_id:(\d+)", server.ask("info raft").decode())[1]
        removed = raftkv(f"member remove {member_id} --at :{last.port}")
        assert removed.exit_code == 0, removed.output
    stop(last)
    only = members.start(3, "--cluster-allow-single-voter", "yes")
    assert only.ask("incr visits") == 2
    stop(only)
    assert only.events("redis_file_written")


def test_the_password_of_the_only_member_is_stored_when_others_join(members):
    def stored(server):
        return server.ask("auth given", "config get requirepass")[1]

    first = members.start(1, "--requirepass", "given")
    assert stored(first) == b"given"
    second = members.start(2)
    first.wait("the password is stored", lambda: stored(first).startswith(b"scrypt:"))
    second.wait("the other member demands it", lambda: second.ask("auth given") == OK)
    assert second.ask("get visits").text.startswith("NOAUTH")
