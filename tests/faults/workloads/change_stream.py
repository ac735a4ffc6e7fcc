"""Writers change keys at all members, and a consumer group reads the change stream.

Each change sets a key of its own, and increments a counter that is not recorded. Writers retry it with RAFT.ONCE until
they have the counter's value. So the position of each change in the log is known. The keys are in the database of
shard 1's stream, which is database 1 if database 0 is sharded.
"""

from dataclasses import dataclass
from itertools import count

from tests.faults.connection import failed
from tests.faults.resharding import SPLITTING_FAULTS
from tests.faults.topology import InvalidRun
from tests.faults.workloads.base import Workload
from tests.faults.workloads.event_log import has_group_caught_up

SENT_AT_ONCE = 50
WRITERS = 4
CHANGE = "redis.call('SET', KEYS[1], 'paid') return redis.call('INCR', 'order-count')"


@dataclass
class ChangeStream(Workload):
    """Exactly-once writes. The change stream has each of them once, in the order of the log."""

    changes: int = 2000

    def validate(self, topology, faults):
        moves_database = "move-database" in faults or SPLITTING_FAULTS.intersection(faults)
        if moves_database and not topology.is_split:
            raise InvalidRun("leave out --unsplit: the change stream would switch databases at the first move")

    def flags(self, seconds):
        return "--snapshot-log-bytes-max", "2097152"  # so that members also start from snapshots

    def prepare(self):
        self._positions = {}
        self._unanswered = {}
        self._received = {}
        with self.bed.admin() as client:
            self._database = client.status().get("stream_db", 0)
            client("SELECT", self._database)
            client("XGROUP", "CREATE", "changes", "group", "0", "MKSTREAM")
            client("CONFIG", "SET", "notify-stream", "changes orders:*", "notify-stream-max-len", 0)
            self._sessions = [client("RAFT.SESSION", "OPEN", "TTL", 600_000) for _ in range(WRITERS)]

    def clients(self):
        return map(
            self._write, self.bed.connect(WRITERS, roams=True, database=self._database), self._sessions, strict=False
        )

    def consumers(self):
        return map(self._read, self.bed.connect(roams=True, database=self._database))

    def _write(self, connection, session):
        numbers = count(1)
        unanswered = self._unanswered[connection] = {}
        while True:
            for _ in range(SENT_AT_ONCE):
                number = next(numbers)
                key = b"orders:%d:%d" % (connection.number, number)
                unanswered[key] = ("RAFT.ONCE", session, number, "EVAL", CHANGE, 1, key)
            while unanswered:
                self._send(connection, unanswered)
                yield 0.05

    def _send(self, connection, unanswered):
        replies = connection.ask_all(list(unanswered.values()))
        for key, reply in zip(list(unanswered), replies, strict=True):
            if not failed(reply):
                self._positions[key] = reply
                del unanswered[key]

    def _read(self, connection):
        read = ("XREADGROUP", "GROUP", "group", f"reader-{connection.number}", "COUNT", 500, "BLOCK", 200)
        received = self._received[connection] = {}
        while True:
            for start in ("0", ">"):  # first those whose reply or acknowledgement was lost
                reply = connection.ask(*read, "STREAMS", "changes", start)
                entries = dict(reply[0][1]) if reply and not failed(reply) else {}
                if entries:
                    received.update(entries)
                    connection.ask("XACK", "changes", "group", *entries)
            yield 0

    def has_done_enough(self):
        return len(self._positions) >= self.changes

    def is_drained(self):
        for connection, unanswered in self._unanswered.items():
            if unanswered:
                self._send(connection, unanswered)
                return False
        return has_group_caught_up(self.bed, "changes", self._database)

    def check(self):
        with self.bed.admin() as client:
            client("SELECT", self._database)
            stream = client("XRANGE", "changes", "-", "+")
        changes = len(self._positions)
        assert sorted(self._positions.values()) == list(range(1, changes + 1)), "a change was not made exactly once"
        assert len(stream) == changes, f"the stream has {len(stream)} entries for {changes} changes"
        for key, position in self._positions.items():
            _, fields = stream[position - 1]
            expected = [b"event", b"set", b"key", key, b"db", b"%d" % self._database]
            assert fields == expected, f"entry {position} is {fields}, not {key}"
        received = sorted(entry for entries in self._received.values() for entry in entries.items())
        assert received == sorted(map(tuple, stream)), "the group has not given each entry to exactly one reader"
        self.bed.count("changes recorded", changes)
