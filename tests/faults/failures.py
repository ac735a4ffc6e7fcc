"""Faults that nobody has planned: crashes, pauses, partitions and outages. Each sleep is the length of a fault."""

import shutil
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from tests.faults.hung_syncs import switch_of
from tests.faults.testbed import Testbed
from tests.integration.cluster import Cluster, Member, ReplyError
from tests.support.archives import persistence

BAD_DISK_S = 30


def kill(bed: Testbed) -> None:
    """Kill a member, mostly a leader, for up to two seconds."""
    victim = _choose_victim(bed, bed.any_shard())
    bed.kill(victim)
    _sleep_up_to(bed, 2)
    bed.start(victim)


def kill_leader(bed: Testbed) -> None:
    """Kill a leader, and start it at once."""
    leader = bed.any_shard().wait_leader()
    bed.kill(leader)
    bed.start(leader)


def kill_all(bed: Testbed) -> None:
    """Kill all members, and start them at once."""
    bed.kill(*bed.cluster)
    bed.start(*bed.cluster)


def failover(bed: Testbed) -> None:
    """Kill a leader. Clients and archive must continue without it."""
    shard = bed.any_shard()
    continue_without(bed, shard, shard.wait_leader())


def kill_archiver(bed: Testbed) -> None:
    """Kill the member that writes the archive. Another must take over."""
    shard = bed.any_shard()
    bed.wait_archived(shard)
    leader = shard.wait_leader()
    archiver = shard.members.get(int(persistence(leader)["backup_member"]), leader)
    continue_without(bed, shard, archiver)


def empty_disk(bed: Testbed) -> None:
    """Kill a member, and start it without its data."""
    victim = _choose_victim(bed, bed.any_shard())
    bed.kill(victim)
    shutil.rmtree(victim.data)
    bed.start(victim)


def pause(bed: Testbed) -> None:
    """Pause a member, mostly a leader, for about a second."""
    with paused(bed, _choose_victim(bed, bed.any_shard())):
        time.sleep(bed.random.uniform(0.5, 1.5))


def stutter(bed: Testbed) -> None:
    """Pause members twenty times, each time too briefly for an election."""
    for _ in range(20):
        with paused(bed, _choose_victim(bed, bed.any_shard())):
            time.sleep(0.15)
        _sleep_up_to(bed, 0.3)


def pause_and_lead(bed: Testbed) -> None:
    """Pause a member for up to six seconds, and then make it the leader."""
    member = bed.random.choice(list(bed.cluster))
    with paused(bed, member):
        _sleep_up_to(bed, bed.random.choice((0.3, 2, 6)))
    offer_leadership(member)


def pause_across_failover(bed: Testbed) -> None:
    """A follower wakes to the late messages of a dead leader, and leads. Then another one leads."""
    shard = bed.any_shard()
    leader = shard.wait_leader()
    late, other = bed.random.sample([member for member in shard if member is not leader], 2)
    with paused(bed, late):
        _sleep_up_to(bed, 6)
        bed.kill(leader)
        _sleep_up_to(bed, 4)
    offer_leadership(late)
    _sleep_up_to(bed, 2)
    offer_leadership(other)
    bed.start(leader)


def partition(bed: Testbed) -> None:
    """Cut a member of shard 1, mostly its leader, off from that shard for one or two seconds."""
    shard = bed.shards[0]
    victim = _choose_victim(bed, shard)
    shard.partitions.split([victim.id], [member.id for member in shard if member is not victim])
    time.sleep(bed.random.uniform(1, 2))
    shard.partitions.heal()


def full_disk(bed: Testbed, seconds: float = BAD_DISK_S) -> None:
    """In each shard, fill the disk of a follower for 30 seconds, and then restart it."""
    for follower in map(_a_follower, bed.shards):
        _set_quota(follower, 1000)
        _outlast_bad_disk(bed, follower, seconds)
        bed.start(follower)
        _set_quota(follower, 0)
        bed.wait_recovered()


def hung_disk(bed: Testbed, seconds: float = BAD_DISK_S) -> None:
    """In each shard, let the syncs of a follower hang for 30 seconds, and then restart it."""
    for follower in map(_a_follower, bed.shards):
        switch_of(follower).touch()
        _outlast_bad_disk(bed, follower, seconds)
        switch_of(follower).unlink()
        bed.start(follower)
        bed.wait_recovered()


def _a_follower(shard: Cluster) -> Member:
    leader = shard.wait_leader()
    return next(member for member in shard if member is not leader)


def _set_quota(member: Member, quota_bytes: int) -> None:
    with member.client() as client:
        client("CONFIG", "SET", "storage-quota-bytes", quota_bytes)


def _outlast_bad_disk(bed: Testbed, member: Member, seconds: float) -> None:
    """Clients stop reconnecting a second before the kill, so that it excuses no lost job."""
    bed.bad_disks[member] = time.monotonic()
    time.sleep(seconds - 1)
    bed.down.add(member)
    time.sleep(1)
    bed.kill(member)
    del bed.bad_disks[member]


def s3_outage(bed: Testbed, seconds: float = 3) -> None:
    """Kill the S3 server for a few seconds, and a leader meanwhile. No new write may be reported as archived."""
    shard = bed.any_shard()
    bed.s3.kill()
    killed_s = time.time()
    leader = shard.wait_leader()
    bed.wait("INFO reports the outage", lambda: persistence(leader)["backup_is_failing"] == "1")
    bed.kill(leader)
    bed.start(leader)
    shard.wait_linked()
    time.sleep(max(0, killed_s + seconds - time.time()))
    assert int(persistence(shard.wait_leader())["backup_safe_time"]) <= killed_s
    bed.s3.start()


def long_s3_outage(bed: Testbed) -> None:
    """Like s3-outage, for a minute."""
    s3_outage(bed, 60)


@contextmanager
def paused(bed: Testbed, *members: Member) -> Iterator[None]:
    for member in members:
        member.pause()
    try:
        yield
    finally:
        for member in set(members) - bed.down:
            member.resume()


def offer_leadership(member: Member) -> None:
    with suppress(OSError, ReplyError), member.client() as client:
        client("RAFT.TRANSFER_LEADER", member.id)


def continue_without(bed: Testbed, shard: Cluster, victim: Member) -> None:
    bed.kill(victim)
    bed.wait_for_clients()
    bed.wait_archived(shard)
    bed.start(victim)


def _choose_victim(bed: Testbed, shard: Cluster) -> Member:
    if bed.random.random() < 0.5:
        return shard.wait_leader()
    return bed.random.choice(list(shard))


def _sleep_up_to(bed: Testbed, seconds: float) -> None:
    time.sleep(bed.random.uniform(0, seconds))
