"""How many batches a load takes, and how long it waits for them, in a model of a leader with simulated time."""

from collections import Counter, defaultdict
from itertools import count, cycle, islice
from random import Random
from statistics import mean

import pytest

from raftkv.commands.command import READ, WRITE
from raftkv.replica.expected_clients import WAIT_MS_MAX
from raftkv.replica.request import NOBODY, PendingRequests, Request

STEPS_PER_MS = 10
ENTRY_STEPS, ROUND_STEPS = 10, 3
WATCH_LOOP = ["watch", "get", "set"]


class Leader:
    """A client is an iterator of commands. It comes back within `return_steps` of each reply."""

    def __init__(self):
        self.pending = PendingRequests()
        self.random = Random(1)
        self.return_steps = 10
        self.now = self._busy_at = 0
        self._events = defaultdict(list)
        self._in_flight = set()
        self._arrived_at = {}
        self._room_at = Counter()
        self._watches = []

    def connect(self, client, steps=0):
        self._events[self.now + (steps or self.random.randint(1, self.return_steps))].append((self._arrive, client))

    def add_loops(self, commands, clients=50):
        for first in range(clients):
            self.connect(islice(cycle(commands), first, None))

    def add_random(self, commands, per_ms, ms):
        for _ in range(int(per_ms * ms)):
            self.connect(iter(commands), self.random.randint(1, ms * STEPS_PER_MS))

    def run(self, ms):
        """Fills `counts`, and `waits_ms`: how long each command has waited although there was room for its batch."""
        self.counts, self.waits_ms = Counter(), defaultdict(list)
        for _ in range(ms * STEPS_PER_MS):
            self.now += 1
            if self.now % STEPS_PER_MS == 0:
                self._tell_time()
            for handle, *arguments in self._events.pop(self.now, ()):
                self._busy_at = self.now
                handle(*arguments)
            if self.now - self._busy_at == STEPS_PER_MS:
                self.pending.on_quiet()
            self._turn()

    def _tell_time(self):
        for batch in (self.pending.writes, self.pending.reads):
            batch.expected.on_clock(self.now // STEPS_PER_MS, batch.clients)

    def _arrive(self, client):
        if command := next(client, None):
            kind, batch = (READ, self.pending.reads) if command == "get" else (WRITE, self.pending.writes)
            self._arrived_at[client] = self.now
            batch.on_arrived(Request(kind, [command], {}, 1, NOBODY, [client]))

    def _turn(self):
        writes, reads = self.pending.writes, self.pending.reads
        requests = self._take(writes)
        if watches := [each for each in requests if each.commands == ["watch"]]:
            self._watches += watches
            reads.add(Request(READ, [], {}, 0, NOBODY, [], has_client=False))
        if requests := [each for each in requests if each.commands == ["set"]]:
            self._begin("entries", ENTRY_STEPS, writes, requests, [])
        if requests := self._take(reads):
            self._begin("rounds", ROUND_STEPS, reads, requests, self._watches)
            self._watches = []

    def _take(self, batch):
        requests = batch.take(1000) if batch not in self._in_flight and batch.is_ready else []
        for request in requests:
            for command, client in zip(request.commands, request.senders, strict=True):
                since = max(self._arrived_at.pop(client), self._room_at[batch])
                self.waits_ms[command].append((self.now - since) / STEPS_PER_MS)
                self.counts[command] += 1
        return requests

    def _begin(self, name, steps, batch, requests, watches):
        self.counts[name] += 1
        self._in_flight.add(batch)
        self._events[self.now + steps].append((self._answer, batch, requests, watches))

    def _answer(self, batch, requests, watches):
        self._in_flight.remove(batch)
        self._room_at[batch] = self.now
        batch.on_answered(requests)
        if watches:
            self.pending.writes.on_answered(watches)
        for request in requests + watches:
            for client in request.senders:
                self.connect(client)

    @property
    def entries_per_write(self):
        return self.counts["entries"] / self.counts["set"]


@pytest.fixture
def leader():
    return Leader()


@pytest.mark.parametrize("return_steps", [3, 10, 20])
@pytest.mark.parametrize(("commands", "entries"), [(["set"], 0.025), (["get", "set"], 0.05), (WATCH_LOOP, 0.05)])
def test_closed_loops_fill_their_entries(leader, commands, entries, return_steps):
    leader.return_steps = return_steps
    leader.add_loops(commands)
    leader.run(50)
    leader.run(100)
    assert leader.entries_per_write <= entries


@pytest.mark.parametrize(("commands", "entries"), [(["set"], 0.025), (WATCH_LOOP, 0.05)])
def test_batches_are_whole_again_soon_after_a_disturbance(leader, commands, entries):
    leader.add_loops(commands)
    leader.run(100)
    leader.return_steps = 200
    while leader.pending.writes.pace.waits:
        leader.run(5)
    leader.return_steps = 10
    leader.run(100)
    leader.run(50)
    assert leader.entries_per_write <= entries


@pytest.mark.parametrize(("commands", "entries"), [(["set"], 0.025), (WATCH_LOOP, 0.05)])
def test_a_closed_loop_is_recognized_after_random_arrivals(leader, commands, entries):
    leader.add_random(commands, 2, 200)
    leader.run(200)
    assert not leader.pending.writes.pace.waits
    leader.add_loops(commands)
    leader.run(500)
    leader.run(50)
    assert leader.entries_per_write <= entries


def test_a_mix_collects_the_writes_of_several_rounds(leader):
    for _ in range(50):
        leader.connect("set" if leader.random.random() < 0.1 else "get" for _ in count())
    leader.run(200)
    assert leader.counts["rounds"] / leader.counts["get"] < 0.03
    assert leader.counts["entries"] < leader.counts["rounds"] / 2
    assert max(leader.waits_ms["set"]) <= WAIT_MS_MAX + 1


@pytest.mark.parametrize("commands", [["set"], ["get"], ["get", "set"], WATCH_LOOP])
def test_a_single_client_never_waits(leader, commands):
    leader.add_loops(commands, clients=1)
    leader.run(50)
    assert max(map(max, leader.waits_ms.values())) == 0


@pytest.mark.parametrize(("own", "others"), [("set", "get"), ("get", "set")])
def test_a_client_does_not_wait_for_unrelated_ones(leader, own, others):
    leader.add_loops([own], clients=1)
    leader.add_loops([others])
    leader.run(50)
    assert max(leader.waits_ms[own]) == 0


def test_random_readers_do_not_split_the_writers(leader):
    leader.add_loops(["set"])
    leader.add_random(["get"], 5, 100)
    leader.run(100)
    assert leader.entries_per_write <= 0.025


@pytest.mark.long
@pytest.mark.parametrize("per_ms", [0.2, 1, 4])
@pytest.mark.parametrize("commands", [["set"], ["get"], ["get", "set"], WATCH_LOOP])
def test_random_arrivals_hardly_wait(leader, commands, per_ms):
    leader.add_random(commands, per_ms, 1000)
    leader.run(500)
    leader.run(500)
    assert max(map(mean, leader.waits_ms.values())) < 0.1
