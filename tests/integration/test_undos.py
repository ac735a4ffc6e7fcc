"""Commands that are undone at real members, and the programs that read their log."""

from __future__ import annotations

from pathlib import Path

import pytest

from raftkv.machine.undo import WRITES_UNDONE
from tests.integration.cluster import Cluster, ReplyError
from tests.support.archives import flags, raftkv, values_in, wait_archived
from tests.support.undos import stopped
from tests.support.verdicts import wait_verdicts

pytestmark = [pytest.mark.long, pytest.mark.processes]


def undo(client, key: str) -> None:
    with pytest.raises(ReplyError, match=WRITES_UNDONE):
        client(*stopped("redis.call('INCRBY', 'n', 100)", key))


def test_a_restore_to_any_entry_and_check_code_agree(tmp_path: Path) -> None:
    archive, counts = tmp_path / "archive", {}
    [member] = cluster = Cluster(tmp_path, 1, *flags(archive))
    with cluster:
        wait_archived(cluster.wait_leader())
        for count in range(1, 5):
            with member.client() as client:
                client("INCR", "n")
                counts[member.status()["applied"]] = count
                undo(client, f"k{count}")
                counts[member.status()["applied"]] = count
        wait_archived(member)
    for index, count in counts.items():
        assert values_in(archive, until=str(index)) == {b"n": b"%d" % count}
    for data in (archive, member.data):
        raftkv("check-code", data)


def test_an_undo_causes_no_election_and_ends_no_connection(tmp_path: Path) -> None:
    """The rewind applies the long script again, and so outlasts `raft.stall_ms_max`."""
    with Cluster(tmp_path, 3, "--raft-stall-ms-max", "200") as cluster:
        leader = cluster.wait_leader()
        term, clients = leader.status()["term"], [member.client(120) for member in cluster]
        clients[0]("EVAL", "for _ = 1, 4e6 do end return redis.call('INCR', 'n')", 0)
        undo(clients[1], "k")
        for client in clients:
            with client:
                assert client("GET", "n") == b"1"
        assert {member.status()["term"] for member in cluster} == {term}
        assert wait_verdicts(leader, {"equal"})["equal"] == 1
