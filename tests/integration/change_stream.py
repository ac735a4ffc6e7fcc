"""An account of changes: writers change keys at all members, and a consumer group reads the stream of changes.
Meanwhile leaders are killed. ``python -m tests.integration.change_stream 100000`` does it at length.

Each change sets a key of its own, and counts itself in a key that is not recorded. Writers repeat it with RAFT.ONCE
until they have this count. So the place of each change in the log is known. At the end, the stream has each change
exactly once, at its place, and the group has got all of them.
"""

from __future__ import annotations

import argparse
import tempfile
from collections.abc import Callable
from pathlib import Path
from random import Random
from typing import Final

from tests.integration.cluster import Cluster, Member, wait_until
from tests.integration.jobs import Worker, work_under_faults

SENT_AT_ONCE: Final = 50
WRITERS: Final = 4
CHANGE: Final = "redis.call('SET', KEYS[1], 'paid') return redis.call('INCR', 'count')"


class Writer(Worker):
    """`places`: key -> the place of its change, counted from 1."""

    def __init__(self, members: list[Member], number: int, session: int, changes: int) -> None:
        super().__init__(members, number)
        self._session = session
        self._keys = {seq: b"orders:%d:%d" % (number, seq) for seq in range(1, changes + 1)}
        self.places: dict[bytes, int] = {}

    def work(self) -> None:
        keys, numbers = self._keys, list(self._keys)
        for start in range(0, len(numbers), SENT_AT_ONCE):
            left = numbers[start : start + SENT_AT_ONCE]
            while left:
                answers = self.ask_all(
                    [("RAFT.ONCE", self._session, seq, "EVAL", CHANGE, 1, keys[seq]) for seq in left]
                )
                self.places |= {keys[seq]: place for seq, (_, place) in zip(left, answers, strict=True) if place}
                left = [seq for seq in left if keys[seq] not in self.places]


class Reader(Worker):
    """`entries`: ID -> fields, of all that it has got."""

    def __init__(self, members: list[Member], number: int) -> None:
        super().__init__(members, number)
        self._read = ("XREADGROUP", "GROUP", "group", f"reader-{number}", "COUNT", 500, "BLOCK", 200, "STREAMS")
        self.entries: dict[bytes, list[bytes]] = {}
        self.must_stop = False

    def work(self) -> None:
        while not self.must_stop:
            for start in ("0", ">"):  # first those whose reply or acknowledgement was lost
                _, reply = self.ask(*self._read, "changes", start)
                if reply and (got := dict(reply[0][1])):
                    self.entries |= got
                    self.ask("XACK", "changes", "group", *got)


def account_for(cluster: Cluster, changes: int, disturb: Callable[[], object]) -> int:
    """Make the changes while `disturb` is called again and again. Return the number of these calls. Raises
    AssertionError if the account is wrong."""
    members = list(cluster)
    with cluster.wait_leader().client() as client:
        client("XGROUP", "CREATE", "changes", "group", "0", "MKSTREAM")
        client("CONFIG", "SET", "notify-stream", "changes orders:*", "notify-stream-max-len", 0)
        sessions = [client("RAFT.SESSION", "OPEN", "TTL", 600_000) for _ in range(WRITERS)]
    writers = [Writer(members, number, session, changes // WRITERS) for number, session in enumerate(sessions)]
    readers = [Reader(members, number) for number in range(len(members))]
    faults = work_under_faults(writers, readers, disturb)
    with cluster.wait_leader().client(timeout_s=60) as client:

        def is_all_read() -> bool:
            [group] = client("XINFO", "GROUPS", "changes")
            return [group[group.index(name) + 1] for name in (b"pending", b"lag")] == [0, 0]

        wait_until("the group has read everything", is_all_read, timeout_s=60)
        stream = client("XRANGE", "changes", "-", "+")
    for reader in readers:
        reader.must_stop = True
    for reader in readers:
        reader.join(timeout=30)
    places = sorted((place, key) for writer in writers for key, place in writer.places.items())
    assert [place for place, _ in places] == list(range(1, changes + 1)), "a change was not made exactly once"
    assert len(stream) == changes, f"the stream has {len(stream)} entries for {changes} changes"
    for (place, key), (_, fields) in zip(places, stream, strict=True):
        assert fields == [b"event", b"set", b"key", key, b"db", b"0"], f"entry {place} is {fields}, and not {key!r}"
    got = sorted(entry for reader in readers for entry in reader.entries.items())
    assert got == sorted(map(tuple, stream)), "the group has not given each entry to exactly one reader"
    cluster.wait_equal()
    return faults


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("changes", type=int, help=f"a multiple of {WRITERS}")
    changes, random = parser.parse_args().changes, Random(1)
    often = ("--snapshot-log-bytes-max", "2097152")  # so that members also start from snapshots
    with tempfile.TemporaryDirectory() as directory, Cluster(Path(directory), 3, *often) as cluster:

        def kill_leader() -> None:
            leader = cluster.wait_leader()
            with leader.client() as client:
                wanted = min(changes, client("XLEN", "changes") + random.randrange(2000))
                wait_until("more changes are made", lambda: client("XLEN", "changes") >= wanted, timeout_s=300)
            leader.kill()
            leader.start()
            cluster.wait_linked(timeout_s=300)

        cluster.wait_linked()
        kills = account_for(cluster, changes, kill_leader)
    print(f"The stream has each of {changes:,} changes exactly once, in order. {kills} leaders were killed.")


if __name__ == "__main__":
    main()
