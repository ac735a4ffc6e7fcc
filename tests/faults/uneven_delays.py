"""The fault that makes stale reads visible. With equal delays, a follower's acknowledgement nearly always reaches the
leader before a read round ends."""

import time

from tests.faults.hung_syncs import SLOW_SYNC_MS, slow_switch_of
from tests.faults.testbed import Testbed

LATE_MS = SLOW_SYNC_MS // 2


def uneven_delays(bed: Testbed) -> None:
    """In shard 1, delay what one follower sends to the leader. The other one has a slow disk, and no clients."""
    shard = bed.shards[0]
    leader = shard.wait_leader()
    writer, *others = bed.random.sample([member for member in shard if member is not leader], len(shard.members) - 1)
    bed.avoided.update(others)
    shard.partitions.late_ms[writer.id, leader.id] = LATE_MS
    for member in others:
        slow_switch_of(member).touch()
    time.sleep(5)  # the length of the fault
    for member in others:
        slow_switch_of(member).unlink()
    shard.partitions.late_ms.clear()
    bed.avoided.clear()
