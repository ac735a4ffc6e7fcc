"""RAFT.VERIFY with real members: they are equal under load, and a member with another state is reported."""

import contextlib
import hashlib
from pathlib import Path
from random import Random

import pytest

from raftkv.cli.commands import app
from tests.integration.cluster import Client, Cluster, Member, ReplyError, wait_until
from tests.integration.workload import Load
from tests.redis_machine.one_log import scripts
from tests.support.command_line import CliRunner
from tests.support.verdicts import verify, wait_verdicts

pytestmark = pytest.mark.processes


def fill(client: Client, keys: int) -> None:
    for start in range(0, keys, 1000):
        client("MSET", *[word for number in range(start, start + 1000) for word in (f"key:{number}", "x" * 20)])


@pytest.mark.long
def test_members_are_equal_under_load(cluster: Cluster, leader: Member) -> None:
    follower = next(member for member in cluster if member is not leader)
    with leader.client() as client:
        fill(client, 20_000)
    with Load(list(cluster)) as load:
        wait_until("writes flow", lambda: load.acknowledged > 100)
        for asked in (leader, follower, leader):
            found = verify(asked)
            assert (found["equal"], set(found["verdicts"].values())) == (1, {"equal"})
        before = load.acknowledged
        wait_until("writes still flow", lambda: load.acknowledged > before + 100)


@pytest.mark.long
def test_members_are_equal_after_scripts(cluster: Cluster, leader: Member) -> None:
    """They call all functions of Lua. Members may differ in Python: see TEST_PYTHONS in docs/internals/testing.md."""
    with leader.client() as client:
        client("CONFIG", "SET", "script-steps-max", 500_000)  # some never end
        for text in scripts(Random(1)):
            with contextlib.suppress(ReplyError):
                client("EVAL", text, 1, hashlib.sha1(text).hexdigest())
        assert client("DBSIZE") > 100
    assert verify(leader)["equal"]


def test_a_member_with_another_state_is_named(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """With two members, nobody knows which one is wrong, so both continue. With three, the wrong one stops
    (tests/hostile)."""
    options = ("--machine", "tests.support.diverging:Diverging", "--raft-verify-interval-s", "1")
    cluster = Cluster(tmp_path, 2, *options)
    try:
        for number, member in cluster.members.items():
            if number == 2:
                monkeypatch.setenv("TEST_DIVERGES", "1")
            member.start(*options[:2])
        leader = cluster.wait_leader()
        with leader.client() as client:
            client("SET", "sound", "1")
            assert wait_verdicts(leader, {"equal"})["equal"] == 1
            client("SET", "poisoned", "1")
            found = wait_verdicts(leader, {"equal", "differs"})
            assert found["equal"] == 0
            wrong = sorted(number for number, verdict in found["verdicts"].items() if verdict == "differs")
            assert wrong == [each.id for each in cluster if each is not leader]
            named = ",".join(map(str, wrong))
            assert f"raft_state_differs:{named}\r\n" in client("INFO", "raft").decode()
        asked = CliRunner().invoke(app, ["member", "verify", "--at", f"127.0.0.1:{cluster.members[1].port}"])
        assert (asked.exit_code, asked.output.count("differs")) == (1, len(wrong)), asked.output
        text = wait_until("it is logged by itself", lambda: leader.log_text().count("state_differs") > 1)
        assert text
    finally:
        cluster.__exit__()
