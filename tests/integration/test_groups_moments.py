"""Restores and backups of real members in three groups, in the middle of moves and under load."""

import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from random import Random

import pytest

from raftkv.archive.replay import entries_in
from raftkv.sharding.entries import is_change
from raftkv.sharding.moves.entries import Done, Fill, Give, Take
from raftkv.storage.archive import read_log
from raftkv.storage.files import Files
from tests.integration.cluster import ReplyError, wait_until
from tests.integration.groups import PATIENCE_S, GroupedCluster
from tests.support.archives import archives, flags, raftkv, restored, values_in

pytestmark = [pytest.mark.processes, pytest.mark.long, pytest.mark.deep]

KEYS = [b"key:%d" % number for number in range(30_000)]
COUNTERS = [b"counter:%d" % number for number in range(12)]
MOVES = [(2, "SLOTS", 4000, 16383), (3, "SLOTS", 10_000, 16383), (3,), (1,)]
STEPS = (Fill, Give, Take, Done)


def count(member, stop: threading.Event) -> None:
    """Each pipeline counts all COUNTERS up, the first one first."""
    with member.client(PATIENCE_S) as client:
        while not stop.is_set():
            client.send_all(("INCR", key) for key in COUNTERS)
            assert len({client.receive() for _ in COUNTERS}) == 1


def move(member, *words: object) -> None:
    def has_moved() -> bool:
        with member.client(PATIENCE_S) as client:
            try:
                return bool(client("RAFT.GROUP", "MOVE", 0, *words))
            except ReplyError as error:
                if not str(error).startswith(("TIMEOUT", "TRYAGAIN")):
                    raise
                return False

    wait_until("the slots have moved", has_moved, 5 * PATIENCE_S)


def check(values: dict[bytes, bytes]) -> None:
    counted = [int(values.pop(key)) for key in COUNTERS]
    assert counted == sorted(counted, reverse=True)
    assert counted[0] - counted[-1] <= 1
    assert values == dict(zip(KEYS, KEYS, strict=True))


def entries_of_moves(directory: Path) -> dict[type, list[str]]:
    found = {kind: [] for kind in STEPS}
    for group, archive in archives(directory).items():
        for archived in (each for file in archive.logs for each in entries_in(read_log(Files(), file))):
            for kind in STEPS:
                if archived.batch and any(is_change(argv, kind) for argv in archived.batch.commands):
                    found[kind].append(f"g{group}:{archived.entry.index}")
    return found


def test_restores_to_20_moments_in_the_middle_of_moves_have_each_key_once(tmp_path):
    archive, stop, backups = tmp_path / "archive", threading.Event(), []
    with GroupedCluster(tmp_path, (3, 1, 1), *flags(archive)) as cluster, ThreadPoolExecutor() as pool:
        wait_until("each group has an archive", lambda: len([*archive.glob("**/*.backup")]) >= 3, PATIENCE_S)
        with cluster.members[1].client(PATIENCE_S) as client:
            client("MSET", *(word for key in KEYS for word in (key, key)), *(w for key in COUNTERS for w in (key, 0)))
        counting = pool.submit(count, cluster.members[2], stop)
        try:
            for words in MOVES:
                backups.append(tmp_path / f"backup{len(backups)}")
                backing_up = pool.submit(raftkv, "backup", f":{cluster.members[3].port}", backups[-1])
                move(cluster.members[4], *words)
                backing_up.result()
        finally:
            stop.set()
        counting.result()
        end_ms = max(member.status()["moment_us"] for member in cluster) // 1000
        wait_until("the archives have all", lambda: all(a.complete_ms > end_ms for a in archives(archive).values()), 60)
    found, chance = entries_of_moves(archive), Random(0)
    moments = [name for kind in STEPS for name in chance.sample(found[kind], 5)]
    for name in moments:
        check(values_in(archive, name))
    for backup in backups:
        check(values_in(backup))
    with restored(tmp_path / "new", archive, "--until", found[Give][0]) as client:
        names = client("KEYS", "*")
        check(dict(zip(names, client("MGET", *names), strict=True)))
