"""Faults that move the slots of database 0, and kill leaders at each step of a move.

The steps last a few milliseconds. To hit them, the two shards run in turns, and are paused in between.
"""

import time
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing
from itertools import product

from raftkv.commands.keys import SLOTS
from raftkv.health.report import own_key_counts, read_info
from tests.faults.failures import paused
from tests.faults.testbed import Testbed
from tests.integration.cluster import Member
from tests.integration.groups import PATIENCE_S, divide, named

Slots = tuple[int, int]

SPLITTING_FAULTS = {"reshard", "split", "merge", "kill-during-split", "kill-during-merge"}
"""Database 0 is sharded during these."""

STEPS = ("while copying", "after Give", "after Take", "between portions")
ATTEMPTS = 10
TURN_S = 0.03
DELETED_KEYS_MAX = 64
"""Clients may delete so many keys during a move. If more are missing, they are between the shards."""


def reshard(bed: Testbed) -> None:
    """Move random slots to a random shard, again and again, during the other faults."""
    target = bed.random.choice(list(bed.cluster.groups))
    bed.cluster.move_slots(target, *bed.random.choice(divide(0, SLOTS - 1, 12)))


def move_database(bed: Testbed) -> None:
    """Move all of database 0 to the next shard."""
    target = (bed.counts["move-database"] + 1) % len(bed.shards) + 1
    bed.cluster.move_slots(target, 0, SLOTS - 1)


def split(bed: Testbed) -> None:
    """Divide database 0 evenly among the shards."""
    for number, slots in _even_ranges(bed):
        bed.cluster.move_slots(number, *slots)
    keys = [_keys_at(shard.wait_leader()) for shard in bed.shards]
    bed.counts["keys at the last split"] = sum(keys)
    bed.counts["keys in the largest shard"] = max(keys)


def merge(bed: Testbed) -> None:
    """Move all slots to shard 1. The others must keep no key."""
    for _, slots in _even_ranges(bed):
        bed.cluster.move_slots(1, *slots)
    others = [member for shard in bed.shards[1:] for member in shard]
    bed.wait("only shard 1 has keys", lambda: not any(map(_keys_at, others)))


def kill_during_split(bed: Testbed) -> None:
    """Split, and kill each leader at each step. Needs a dataset of 1,500 keys per shard."""
    for number, slots in _even_ranges(bed)[1:]:
        _kill_at_each_step(bed, 1, number, slots)


def kill_during_merge(bed: Testbed) -> None:
    """Merge, and kill each leader at each step. Needs a dataset of 1,500 keys per shard."""
    for number, slots in _even_ranges(bed)[1:]:
        _kill_at_each_step(bed, number, 1, slots)
    merge(bed)


def _even_ranges(bed: Testbed) -> list[tuple[int, Slots]]:
    return list(enumerate(divide(0, SLOTS - 1, len(bed.shards)), 1))


def _keys_at(member: Member) -> int:
    with member.client(PATIENCE_S) as client:
        info = read_info(client("INFO", "shard", "keyspace").decode())
    return own_key_counts(info).get("db0", {}).get("keys", 0)


def _kill_at_each_step(bed: Testbed, source: int, target: int, slots: Slots) -> None:
    """Each kill has its own part of the slots."""
    kills = list(product(STEPS, (source, target)))
    for part, (step, victim) in zip(divide(*slots, len(kills)), kills, strict=True):
        for _ in range(ATTEMPTS):
            bed.cluster.move_slots(source, *part)
            if _move_and_kill(bed, source, target, part, step, victim):
                break
        else:
            raise AssertionError(f"no move has shown the step {step!r}")
        bed.log(f"the leader of shard {victim} was killed {step}")


def _move_and_kill(bed: Testbed, source: int, target: int, slots: Slots, step: str, victim: int) -> bool:
    """Return whether the move has shown the step."""
    leaders = {number: bed.cluster.groups[number].wait_leader() for number in (source, target)}
    with ThreadPoolExecutor(1) as pool:
        move = pool.submit(bed.cluster.move_slots, target, *slots)
        with closing(_steps(bed, source, target, leaders, move)) as seen:
            is_hit = step in seen
            if is_hit:
                bed.kill(leaders[victim])
        if is_hit:
            bed.start(leaders[victim])
        move.result()
    bed.cluster.wait_whole()
    return is_hit


def _steps(bed: Testbed, source: int, target: int, leaders: dict[int, Member], move: Future[None]) -> Iterator[str]:
    """Yield each step of a move while one shard is still paused. Between Give and Take, neither shard has the keys of
    the portion."""
    at_source, at_target = _keys_at(leaders[source]), _keys_at(leaders[target])
    keys_min = at_source + at_target - DELETED_KEYS_MAX
    step, has_begun = "", False
    while not move.done():
        with paused(bed, *bed.cluster.groups[target]):
            time.sleep(TURN_S)
            at_source = _keys_at(leaders[source])
            progress = named(leaders[source].status()["moving"] or [])
            if at_source + at_target < keys_min:
                step = "after Give"
            elif step == "after Take":
                step = "between portions"
            else:
                # In its first turn, the source only announces the portion. In the next, it may send the last chunk.
                step = "while copying" if has_begun else ""
            has_begun = bool(progress.get("keys"))
            yield step
        with paused(bed, *bed.cluster.groups[source]):
            time.sleep(TURN_S)
            at_target = _keys_at(leaders[target])
            if step == "after Give" and at_source + at_target >= keys_min:
                step = "after Take"
                yield step
