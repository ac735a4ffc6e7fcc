"""A sharded cache beside the keys of an application, whose slots move while a leader is killed."""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from itertools import chain, cycle
from threading import Event

from tests.integration.groups import PATIENCE_S, GroupedCluster
from tests.support.waiting import wait_until

PREFIX = "sharded-cache:"
KEYS = [f"{PREFIX}{number}".encode() for number in range(1000)]


def spread_cache(cluster: GroupedCluster) -> None:
    cluster.move_slots(1, 0, 8191, PREFIX)


@contextmanager
def moving_cache(cluster: GroupedCluster, killed: Event) -> Iterator[None]:
    """Fill the cache, and move a part of it back and forth until `killed` is set. It must be complete afterwards."""

    def keep_moving() -> None:
        for target in cycle((2, 1)):
            cluster.move_slots(target, 4096, 8191, PREFIX)
            if killed.is_set():
                return

    with cluster.members[1].client(PATIENCE_S) as client, ThreadPoolExecutor(1) as thread:
        client("MSET", *chain(*zip(KEYS, KEYS, strict=True)))
        moving = thread.submit(keep_moving)
        try:
            wait_until("a move is under way", lambda: cluster.members[1].status()["moving"], PATIENCE_S)
            yield
        finally:
            killed.set()
        moving.result()
        assert client("MGET", *KEYS) == KEYS
