"""TIME in scripts, at real members with and without compiled code, and beside the last release."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from random import Random

import pytest

from tests.faults.topology import check_out
from tests.integration.cluster import ReplyError
from tests.integration.groups import GroupedCluster
from tests.support.forked import run_raftkv
from tests.support.releases import LAST_RELEASE, use_release
from tests.support.timed_scripts import KEYS, LIBRARY, LIMIT, LIMITER, random_request
from tests.support.verdicts import wait_verdicts

pytestmark = [pytest.mark.processes, pytest.mark.long, pytest.mark.deep]


def call(member, *argv):
    with member.client(60) as client:
        return client(*argv)


def send(member, commands):
    with member.client(60) as client:
        client.send_all(commands)
        for _ in commands:
            with suppress(ReplyError):
                client.receive()


def send_mix(cluster, chance):
    members = [*cluster] * 3
    with ThreadPoolExecutor(len(members)) as clients:
        list(clients.map(send, members, [random_request(chance) for _ in members]))


def noted_times(cluster):
    return [call(cluster.members[1], "LRANGE", key, 0, -1) for key in KEYS]


def restart_in_turns(cluster, checkout, chance):
    """One member of each shard at a time. The third ones replay their whole logs."""
    for place, members in enumerate(zip(*cluster.groups.values(), strict=True)):
        for member in members if place < 2 else ():
            call(member, "RAFT.SNAPSHOT", "NOW")
        send_mix(cluster, chance)
        before = noted_times(cluster)
        for member in members:
            member.kill()
            use_release(member, checkout)
            member.start()
        cluster.wait_whole()
        assert noted_times(cluster) == before
        send_mix(cluster, chance)
        for member in members:
            assert len(wait_verdicts(member, {"equal"})["verdicts"]) == 3


def test_members_agree_through_a_rollback_and_an_upgrade(tmp_path):
    cluster, chance, release = GroupedCluster(tmp_path), Random(1), check_out(LAST_RELEASE)
    for member in cluster:
        use_release(member, release)
        if member.id % 3 == 2:
            member.env["RAFTKV_PURE"] = "1"
    with cluster:
        first = cluster.members[1]
        call(first, "FUNCTION", "LOAD", LIBRARY)
        cluster.move_slots(2, 8192, 16383)
        for checkout in (None, release, None):
            restart_in_turns(cluster, checkout, chance)

        code, output = run_raftkv("upgrade", "finalize", "--at", f":{first.port}", "--yes")
        assert code == 0, output
        call(first, "DEL", *KEYS)
        restart_in_turns(cluster, None, chance)
        for times in noted_times(cluster):
            assert len(set(times)) == len(times) > 50

        keys = [chance.choice([(1, "a"), (2, "a", "b")]) for _ in range(300)]
        with ThreadPoolExecutor(24) as clients:
            admitted = clients.map(lambda member, own: call(member, "EVAL", LIMITER, *own), [*cluster] * 50, keys)
            assert sum(admitted) == LIMIT
