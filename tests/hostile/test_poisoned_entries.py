"""Log entries that kill every member that applies them. The log names such an entry, and an operator can skip it."""

import contextlib
import struct
from pathlib import Path

import pytest

from raftkv.cli.commands import app
from tests.integration.cluster import Cluster, Member, ReplyError, free_ports, wait_until
from tests.support import hazards
from tests.support.command_line import CliRunner

pytestmark = [pytest.mark.processes, pytest.mark.long]


HANGS_AT = 4
"""The index of the GETDEL. Before it come the entries of the new leader, the machine's version and SET."""


def test_an_entry_at_which_a_member_hangs_is_named(tmp_path: Path) -> None:
    with Cluster(tmp_path, 1, *hazards.OPTIONS) as cluster:
        member = cluster.wait_leader()
        with member.client() as client:
            client("SET", "a", "1")
            client.send("GETDEL", "hang")
            for deaths in range(3):
                wait_until("it applies that entry", lambda deaths=deaths: applying(member) == (HANGS_AT, deaths))
                member.kill()
                member.start()
        wait_until("it says so", lambda: "dies_at_entry" in member.log_text())
    assert "GETDEL hang (2 words, 10 bytes)" in member.log_text()


def applying(member: Member) -> tuple[int, int]:
    """Return the entry that the member applies now, and how many times in a row it has died there."""
    index, _, _, _, deaths = struct.unpack_from("<5Q", (member.data / "APPLYING").read_bytes())
    return index, deaths


def test_an_entry_that_kills_its_members_is_skipped_by_all(tmp_path: Path) -> None:
    with Cluster(tmp_path, 3, *hazards.OPTIONS) as cluster:
        leader = cluster.wait_leader()
        with leader.client() as client:
            client("SET", "before", "1")
            with pytest.raises(OSError):
                client("GETDEL", "kill")
        wait_until("it is named", lambda: is_named(cluster))
        for member in cluster:
            member.kill()
        text = "".join(member.log_text() for member in cluster)
        index = text.partition("--without-entry ")[2].split("`")[0]

        *skipping, last = cluster
        for member in skipping:
            assert recover(member, index) == 0
            member.start()
        # With the dangerous machine, it may die at the entry before it meets the others.
        last.start("--machine-class", "tests.support.hazards:Harmless")
        wait_until(
            "the last one is told",
            lambda: f"stop member {last.id}, run `raftkv recover DIR --without-entry {index}`" in log_of(skipping),
        )
        last.kill()
        assert recover(last, index) == 0
        last.start()
        wait_until("it begins", last.has_begun)
        cluster.wait_leader()
        with last.client() as client:
            assert client("MGET", "before", "half") == [b"1", None]
            assert client("SET", "after", "1") == b"OK"
        cluster.wait_equal()
        # A new member applies the log from its first entry.
        port, peer_port = free_ports(2)
        new = cluster.members[4] = Member(
            4, port, peer_port, tmp_path / "member4", ["--join", f"127.0.0.1:{last.port}", *hazards.OPTIONS]
        )
        new.start()
        wait_until("the new member has everything", lambda: dirty(new, "after") == b"1")
        assert dirty(new, "half") is None


def dirty(member: Member, key: str) -> bytes | None:
    """Return the value that this member itself has."""
    with contextlib.suppress(OSError, ReplyError), member.client() as client:
        value: bytes | None = client("DIRTYGET", key)
        return value
    return None


def log_of(members: list[Member]) -> str:
    return "".join(member.log_text() for member in members)


def is_named(cluster: Cluster) -> bool:
    """Restart the members that have died, and return whether one has named the entry."""
    for member in cluster:
        assert member.process is not None
        if member.process.poll() is not None:
            member.start()
    return "dies_at_entry" in log_of(list(cluster))


def recover(member: Member, index: str) -> int:
    return CliRunner().invoke(app, ["recover", str(member.data), "--without-entry", index, "--yes"]).exit_code
