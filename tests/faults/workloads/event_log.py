"""Producers add numbered events to a stream, and a consumer group handles them.

Consumers sometimes die in the middle of their work, and continue under another name. Others then claim their entries.
"""

from dataclasses import dataclass
from itertools import count

from tests.faults.connection import Failure, failed
from tests.faults.workloads.base import Workload
from tests.integration.groups import named

SENT_AT_ONCE = 100
TAKEN_AT_ONCE = 250
"""More than a producer sends, because a consumer waits for two commands: XACK, and the next XREADGROUP."""

IDLE_MS = 1000
"""An entry that is pending for so long is given to another consumer."""


def has_group_caught_up(bed, stream, database=0):
    with bed.admin() as client:
        client("SELECT", database)
        [group] = map(named, client("XINFO", "GROUPS", stream))
    return group["pending"] == 0 and group["lag"] == 0


@dataclass
class EventLog(Workload):
    """A stream with a consumer group. Each event is handled, and delivered as new only once."""

    events: int = 6000
    producers: int = 3
    """There are twice as many consumers."""

    def flags(self, seconds):
        return "--snapshot-log-bytes-max", "16777216"  # so that members also die while they write or load a snapshot

    def prepare(self):
        self._numbers = count()
        self._acknowledged = set()
        self._uncertain = set()
        self._delivered_as_new = []
        self._handled = set()
        with self.bed.admin() as client:
            client("XGROUP", "CREATE", "log", "group", "0", "MKSTREAM")

    def clients(self):
        return map(self._produce, self.bed.connect(self.producers, roams=True))

    def consumers(self):
        connections = self.bed.connect(2 * self.producers, roams=True)
        return [self._consume(connection, self.bed.new_random()) for connection in connections]

    def _produce(self, connection):
        while True:
            events = [next(self._numbers) for _ in range(SENT_AT_ONCE)]
            replies = connection.ask_all([("XADD", "log", "*", "event", event) for event in events])
            for event, reply in zip(events, replies, strict=True):
                if reply is Failure.UNKNOWN:
                    self._uncertain.add(event)
                elif not failed(reply):
                    self._acknowledged.add(event)
            yield 0.05

    def _consume(self, connection, random):
        for life in count():
            yield from self._live(connection, f"consumer-{connection.number}-{life}", random)
            self.bed.count("consumers died")
            connection.hang_up()

    def _live(self, connection, name, random):
        read = ("XREADGROUP", "GROUP", "group", name, "COUNT", TAKEN_AT_ONCE, "BLOCK", 200, "STREAMS", "log", ">")
        claim = ("XAUTOCLAIM", "log", "group", name, IDLE_MS, "0", "COUNT", TAKEN_AT_ONCE)
        entries = []
        is_idle = False
        while True:
            claims = is_idle or random.random() < 0.1
            acknowledge = [("XACK", "log", "group", *dict(entries))] if entries else []
            reply = connection.ask_all([*acknowledge, claim if claims else read])[-1]
            if not reply or failed(reply):
                entries = []
            else:
                entries = reply[1] if claims else reply[0][1]
            events = [int(fields[1]) for _, fields in entries]
            if not claims:
                self._delivered_as_new.extend(events)
            if events and random.random() < 0.02:
                return
            self._handled.update(events)
            is_idle = not events and not claims
            yield 0

    def has_done_enough(self):
        return len(self._acknowledged) >= self.events

    def is_drained(self):
        return has_group_caught_up(self.bed, "log")

    def check(self):
        assert len(self._delivered_as_new) == len(set(self._delivered_as_new)), "an event was delivered as new twice"
        lost = self._acknowledged - self._handled
        assert not lost, f"acknowledged, but lost: {sorted(lost)[:5]}"
        invented = self._handled - self._acknowledged - self._uncertain
        assert not invented, f"handled, but never added: {sorted(invented)[:5]}"
        self.bed.count("events handled", len(self._handled))
