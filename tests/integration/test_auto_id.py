"""Members with `node.id = "auto"` look after themselves (`raftkv/datadir/auto_id.py`). All have the same settings."""

import shutil
import subprocess
import sys
from contextlib import suppress

import pytest

from tests.integration.cluster import Member, ReplyError, free_ports, wait_until

pytestmark = pytest.mark.processes


class Members(list):
    def __init__(self, directory):
        ports, peer_ports = (found := free_ports(6))[:3], found[3:]
        flags = ["--id", "auto", "--join", ",".join(f"127.0.0.1:{port}" for port in peer_ports)]
        super().__init__(Member(at + 1, ports[at], peer_ports[at], directory / str(at), flags) for at in range(3))

    def ask(self, at, *argv):
        def answered():
            with suppress(OSError), self[at].client() as client:
                try:
                    return [client(*argv)]
                except ReplyError as error:
                    return None if str(error).startswith(("CLUSTERDOWN", "TRYAGAIN", "UNKNOWN")) else [str(error)]

        return wait_until(f"{argv} is answered", answered)[0]

    def numbers(self, *ats):
        """Wait until these members are the voters and the only members. Return their numbers."""

        def settled():
            statuses = [self[at].status() for at in ats or range(3)]
            numbers = [status and status["id"] for status in statuses]
            views = [status and (status["voters"], status["outgoing"], status["learners"]) for status in statuses]
            return None not in numbers and views == [(sorted(numbers), [], [])] * len(views) and numbers

        numbers = wait_until("they are the members", settled, 60)
        for at in ats or range(3):
            wait_until("it has noted its history", lambda at=at: b'"history":""' not in self.file(at, "CLUSTER"))
        return numbers

    def file(self, at, name):
        return (self[at].data / name).read_bytes()

    def empty(self, at):
        self[at].kill()
        shutil.rmtree(self[at].data)

    def wait_for_log(self, at, text):
        wait_until(f"its log has {text}", lambda: text in self[at].log_text(), 60)


@pytest.fixture
def members(tmp_path):
    members = Members(tmp_path)
    try:
        for member in members:
            member.start()
        assert members.ask(1, "RAFT.CLUSTER", "INIT").startswith(b"OK ")
        members.numbers()
        assert members.ask(0, "SET", "a", "1") == b"OK"
        yield members
    finally:
        for member in members:
            member.kill()


def damage(member):
    member.kill()
    for path in member.data.glob("*.wal"):
        path.write_bytes(b"damaged" * 1000)


@pytest.mark.long
def test_empty_and_damaged_directories_take_the_place_of_their_old_members(members):
    before = members.numbers()
    members[2].kill()
    members[2].start()
    assert members.numbers() == before
    members.empty(1)  # the founder
    members[1].start()
    assert members.numbers()[1] not in before
    for _ in range(2):
        old = members.numbers()[0]
        damage(members[0])
        members[0].start()
        assert members.numbers()[0] != old
    assert [path.name for path in members[0].data.glob("rebuilt-*")] == ["rebuilt-last"]
    assert str(old).encode() in members.file(0, "rebuilt-last/IDENTITY")
    assert [members.ask(at, "GET", "a") for at in range(3)] == [b"1"] * 3


@pytest.mark.long
def test_an_old_directory_comes_back_if_it_was_replaced_but_not_if_it_was_removed(members):
    member, old = members[2], members.numbers()[2]
    member.kill()
    away = member.data.rename(member.directory / "away")
    member.start()
    replacement = members.numbers()[2]
    members.empty(2)
    away.rename(member.data)
    member.start()
    number = members.numbers()[2]
    assert number not in (old, replacement)

    assert members.ask(0, "RAFT.NODE", "REMOVE", number) == b"OK"
    assert member.wait_exit(60) == 3
    member.start()
    assert member.wait_exit(60) == 3
    members.numbers(0, 1)
    member.start("--rebuild", "yes")
    assert members.numbers()[2] != number


@pytest.mark.long
def test_emptied_members_wait_until_the_running_survivor_is_recovered(members):
    survivor, number = members[2], members.numbers()[2]
    recover = [sys.executable, "-m", "raftkv", "recover", survivor.data, "--yes", "--members"]
    recover.append(f"{number}=127.0.0.1:{survivor.peer_port}")
    for at in (0, 1):
        members.empty(at)
    wait_until("the survivor knows no leader", lambda: survivor.status()["leader"] is None)
    for at in (0, 1):
        members[at].start()
        members.wait_for_log(at, "has no leader")
    assert "no other one was begun" in members.ask(0, "RAFT.CLUSTER", "INIT")
    subprocess.run(recover, check=True, capture_output=True)
    assert members.numbers()[2] == number
    assert members.ask(0, "GET", "a") == b"1"


@pytest.mark.long
def test_data_is_not_given_up_for_a_cluster_with_another_history(members):
    damage(members[2])
    before = sorted(members[2].data.rglob("*.wal"))
    for at in (0, 1):
        members.empty(at)
    for at in (0, 1):
        members[at].start()
    assert members.ask(0, "RAFT.CLUSTER", "INIT").startswith(b"OK ")
    members[2].start()
    members.wait_for_log(2, "has another history")
    assert "empty its data directory first" in members.ask(2, "RAFT.CLUSTER", "INIT")
    members.numbers(0, 1)
    assert sorted(members[2].data.rglob("*.wal")) == before


def test_a_member_with_a_fixed_number_joins_by_a_peer_address_without_the_password(members, tmp_path):
    assert members.ask(0, "CONFIG", "SET", "requirepass", "unknown to the new member") == b"OK"
    new = Member(4, *free_ports(2), tmp_path / "new", ["--join", f"127.0.0.1:{members[0].peer_port}"])
    new.start()
    try:
        wait_until("it has joined", lambda: " joined " in new.log_text(), 60)
    finally:
        new.kill()
