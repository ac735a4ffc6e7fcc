"""A process whose place was taken never counts again."""

import contextlib
import copy
import re
import shutil

import pytest

from raftkv.datadir.data_directory import QUARANTINE
from tests.faults.hung_syncs import make_hangable, switch_of
from tests.integration.cluster import Cluster, ReplyError, free_ports, wait_until
from tests.integration.groups import GroupedCluster
from tests.support.forked import run_raftkv

pytestmark = [pytest.mark.processes, pytest.mark.long]

SHARDS = pytest.mark.parametrize("sizes", [(3,), (3, 3)], ids=["one shard", "two shards"])


@contextlib.contextmanager
def elsewhere(member):
    """Another process of `member`, with ports and a directory of its own. It is not started."""
    other = copy.copy(member)
    other.process, other.directory = None, member.directory.with_name("elsewhere")
    other.data, other.log = other.directory / "data", other.directory / "log.txt"
    other.port, other.peer_port = free_ports(2)
    other._argv = [*member._argv, "--port", str(other.port), "--data", str(other.data)]
    other._argv += ["--peer-port", str(other.peer_port), "--peer-advertise", f"127.0.0.1:{other.peer_port}"]
    try:
        yield other
    finally:
        other.kill()


def roles(group):
    leader = group.wait_leader()
    group.wait_equal()
    return leader, *(member for member in group if member is not leader)


def ask(member, database, *command):
    with contextlib.suppress(OSError, ReplyError), member.client() as client:
        client("SELECT", database)
        return client(*command)
    return "no answer"


@SHARDS
@pytest.mark.parametrize("is_rebuilt", [True, pytest.param(False, marks=pytest.mark.deep)], ids=["rebuilt", "wiped"])
def test_the_old_directory_of_a_member_does_not_undo_a_write(tmp_path, sizes, is_rebuilt):
    with GroupedCluster(tmp_path, sizes) as cluster:
        group, database = cluster.groups[len(sizes)], len(sizes) - 1
        if database:
            cluster.move(database, 2)
        leader, old, third = roles(group)
        assert ask(leader, database, "SET", "k", "old") == b"OK"
        group.wait_equal()
        old.kill()
        with elsewhere(old) as new:
            group.members[old.id] = new
            # In shard 2, `--join` is among the usual flags, and refuses a voter without data.
            new.start(*(("--rebuild", "yes", "--join", f"127.0.0.1:{leader.port}") if is_rebuilt or database else ()))
            wait_until("it votes", lambda: ask(new, database, "DIRTYGET", "k") == b"old" and is_voter(new))
            group.wait_equal()
            third.kill()
            wait_until("a write is acknowledged", lambda: ask(leader, database, "SET", "k", "new") == b"OK")
            leader.kill()
        group.members[old.id] = old
        old.start()
        third.start()
        wait_until("the two have met", lambda: is_refused(old) or ask(third, database, "GET", "k") == b"old")
        assert ask(third, database, "GET", "k") == "no answer"
        assert "process that runs with old data" in run_raftkv("status", f"127.0.0.1:{old.port}")[1]

        leader.start()
        wait_until("the write is there", lambda: ask(third, database, "GET", "k") == b"new")
        assert old.wait_exit() == 3
        assert "has taken the place" in (old.data / QUARANTINE).read_text()


def is_voter(member):
    status = member.status()
    return status and len(status["voters"]) == 3 and not status["outgoing"]


def is_refused(member):
    return "refused: another data directory has taken the place" in member.log_text()


@SHARDS
def test_a_process_that_wakes_up_after_its_member_has_moved_stops_at_once_and_for_good(tmp_path, sizes):
    with GroupedCluster(tmp_path, sizes, partitions=True) as cluster:
        group = cluster.groups[1]
        leader, old, third = roles(group)
        old.pause()
        group.partitions.split([old.id], [leader.id, third.id])  # instead of 30 seconds of silence
        group.partitions.heal()
        with elsewhere(old) as new:
            shutil.copytree(old.data, new.data)
            group.members[old.id] = new
            try:
                new.start()
                group.wait_linked()
                old.resume()
                assert old.wait_exit(timeout_s=40) == 3
                assert "another process runs as member" in (old.data / QUARANTINE).read_text()
                assert ask(new, 0, "SET", "k", "v") == b"OK"
            finally:
                old.kill()


def test_a_volume_that_returns_counts_while_another_disk_hangs(tmp_path):
    cluster = Cluster(tmp_path, 3)
    for member in cluster:
        make_hangable(member)
    with cluster:
        leader, hung, unmounted = roles(cluster)
        assert ask(leader, 0, "SET", "k", "old") == b"OK"
        cluster.wait_equal()
        switch_of(hung).touch()
        wait_until("writes go on", lambda: ask(leader, 0, "SET", "k", "old") == b"OK")

        unmounted.kill()
        volume = unmounted.data.rename(tmp_path / "volume")
        unmounted.start()
        wait_until("the leader names it", lambda: "members_not_counted" in leader.log_text())
        unmounted.kill()
        shutil.rmtree(unmounted.data)
        volume.rename(unmounted.data)
        unmounted.start()
        wait_until("a write is acknowledged", lambda: ask(leader, 0, "SET", "k", "new") == b"OK")


def test_directories_that_were_moved_without_their_tokens_are_named(tmp_path):
    with Cluster(tmp_path, 3) as cluster:
        assert ask(cluster.wait_leader(), 0, "SET", "k", "v") == b"OK"
        cluster.wait_linked()
        cluster.wait_equal()
        first, *moved = cluster
        for member in cluster:
            member.kill()
        for member in moved:
            (member.data / "TOKEN").rename(member.directory / "TOKEN")
        for member in cluster:
            member.start()
        wait_until("the log names them", lambda: re.search(r"members_not_counted.*members=.2, 3.", first.log_text()))
        assert first.status()["uncounted"] == [2, 3]
        printed = " ".join(run_raftkv("status", f"127.0.0.1:{first.port}")[1].split())
        assert "members 2, 3 (another data directory than the recorded one)" in printed
        assert "bring back its file TOKEN" in printed

        for member in moved:
            member.kill()
            (member.directory / "TOKEN").replace(member.data / "TOKEN")
        for member in moved:
            member.start()
        wait_until("the cluster serves", lambda: ask(first, 0, "GET", "k") == b"v")
        assert first.status()["uncounted"] == []
