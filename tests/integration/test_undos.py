"""Commands that are undone at real members, and the programs that read their log."""

import re
from contextlib import suppress
from pathlib import Path

import pytest

from raftkv.machine.undo import WRITES_UNDONE
from tests.integration.cluster import Cluster, ReplyError, wait_until
from tests.integration.groups import GroupedCluster
from tests.support.archives import flags, raftkv, values_in, wait_archived
from tests.support.undos import OVERFLOW, stopped
from tests.support.verdicts import wait_verdicts

pytestmark = [pytest.mark.long, pytest.mark.processes]


def undo(client, key: str, amount: int = 100) -> None:
    with pytest.raises(ReplyError, match=WRITES_UNDONE):
        client(*stopped(f"redis.call('INCRBY', 'n', {amount})", key))


def test_a_restore_to_any_entry_and_check_code_agree(tmp_path: Path) -> None:
    archive, counts = tmp_path / "archive", {}
    [member] = cluster = Cluster(tmp_path, 1, *flags(archive))
    with cluster:
        wait_archived(cluster.wait_leader())
        for count in range(1, 5):
            with member.client() as client:
                client("INCR", "n")
                counts[member.status()["applied"]] = count
                undo(client, f"k{count}", 100 + count % 2)  # a fourth call of one script would be refused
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


def peak_kib(member) -> int:
    return int(re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{member.pid}/status").read_text())[1])


@pytest.mark.parametrize("shards", [1, pytest.param(2, marks=pytest.mark.deep)])
def test_five_undos_and_their_replay_need_no_more_memory_than_a_restart(tmp_path: Path, shards: int) -> None:
    def connect():
        client = member.client(120)
        client("SELECT", shards - 1)
        return client

    def has_replayed() -> bool:
        with suppress(OSError, ReplyError), connect() as client:
            return client("GET", "n") == b"5"
        return False

    def restart() -> None:
        member.kill()
        member.start()
        wait_until("it has replayed its log", has_replayed, timeout_s=120)

    scripts = [f"redis.call('INCR', 'n') if ARGV[1] then {OVERFLOW} end -- {number}" for number in range(5)]
    with GroupedCluster(tmp_path, (1,) * shards) as cluster:
        if shards == 2:
            cluster.move(1, 2)
        member = cluster.groups[shards].wait_leader()
        with connect() as client:
            for first in range(0, 8000, 100):
                client("MSET", *(word for number in range(first, first + 100) for word in (number, b"v" * 10_000)))
            for script in scripts:  # once they have finished, their cooldowns are separate
                client("EVAL", script, 0)
            client("SAVE")
        restart()
        ordinary_kib = peak_kib(member)

        with connect() as client:
            client.send_all(("EVAL", script, 0, "bad") for script in scripts)
            for _ in scripts:
                with pytest.raises(ReplyError, match=WRITES_UNDONE):
                    client.receive()
        peaks_kib = [peak_kib(member)]
        restart()
        peaks_kib.append(peak_kib(member))
        assert max(peaks_kib) <= 1.1 * ordinary_kib
