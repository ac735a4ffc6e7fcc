"""Simulated clients that wait for jobs, and others that add numbered jobs to the same lists.

A worker waits with BLPOP at some member, until it gets a job or loses patience. Each job has its own number, so an
account is possible:

  nothing lost           A job whose RPUSH was answered is in its list, or was given to one client.
  nothing given twice    No job is given to two clients, and no client is given two jobs.
  certain answers        A client that was told that it got nothing was never served by any entry of the log.
  one event              Exactly one event tells what has become of a waiting client. Only after `WaitLost`, it may turn
                         out later that the client was served.
  no null beside a job   A client gets null at its timeout only if all jobs that were acknowledged by then are given.
  no idle list           In the end, no client waits while its list has a job.
"""

from collections.abc import Sequence
from functools import partial
from itertools import count
from typing import Final

from raftkv.commands.command import Kind
from raftkv.commands.replies import Error
from raftkv.replica.events import ClientServed, Event, WaitEnded, WaitLost
from raftkv.testing.failure import RuleBroken
from tests.simulator.clients import Clients, SpecialClients
from tests.simulator.history import Operation, Outcome, outcomes_of
from tests.simulator.member import SimulatedMember

LISTS: Final = (b"q1", b"q2")


class JobClients(SpecialClients):
    """All workers and all clients that add jobs, and what they share. There is one operation for each RPUSH."""

    kind = "waiting"

    def __init__(self, clients: Clients) -> None:
        super().__init__(clients)
        self.workers: dict[int, _Worker] = {}
        """Ticket -> the worker that waits with it."""

        self.served: dict[int, bytes] = {}
        """Ticket -> the job that the log has given to it."""

        self.given: dict[bytes, int] = {}
        """Job -> the ticket that it was given to."""

        self.empty_handed: set[int] = set()
        """Tickets whose clients were told that they got nothing."""

        self.lost: set[int] = set()
        """Tickets whose clients were told that nobody knows whether they got something."""

        self.queued: dict[bytes, tuple[int, bytes]] = {}
        """Job that is acknowledged and not given -> its database and key."""

        self.due: dict[int, list[bytes]] = {}
        """Ticket of a client that is about to get null -> the jobs that were queued for it at its timeout."""

        self.nulls = 0
        """How many workers got null at a timeout."""

        self.got = 0
        """How many workers got a job."""

        self.databases = (0,) if self.scenario.groups == 1 else (1, 2)
        """Those that have lists."""

        self.keys = self.in_one_slot(LISTS)
        self.tickets = count(1)
        self._events: set[tuple[int, int, int]] = set()
        """(member, its incarnation, ticket) of each `ClientServed`."""

    def start(self) -> None:
        if not self.scenario.waiting_clients:
            return
        for member in self.clients.members.values():
            member.on_event = self._on_event
        for _ in range(self.scenario.waiting_clients):
            _Worker(self).begin()
        for _ in range(max(1, self.scenario.waiting_clients // 2)):
            self._push_later()

    # ---- adding jobs

    def _push_later(self, last: Operation | None = None) -> None:
        if last is not None and outcomes_of(last) == [Outcome.OK]:
            _, key, *jobs = last.commands[0]
            assert isinstance(last.database, int)
            self.queued |= {job: (last.database, key) for job in jobs if job not in self.given}
        self.think(self._push, None if last is None else last.redirected_to)

    def _push(self, redirected_to: int | None) -> None:
        if self.clients.working:
            member = self.any_member(redirected_to)
            jobs = [self.clients.token() for _ in range(self.random.choice((1, 1, 1, 3)))]
            command = [b"RPUSH", self.random.choice(self.keys), *jobs]
            database = self.one_of(self.databases)
            self.operations.append(self.clients.ask(member, Kind.WRITE, [command], self._push_later, database))

    def one_of(self, databases: Sequence[int]) -> int:
        return databases[0] if len(databases) == 1 else self.random.choice(databases)

    # ---- events

    def _on_event(self, member: SimulatedMember, event: Event) -> None:
        if isinstance(event, ClientServed):
            self._on_served(member, event)
        elif isinstance(event, WaitEnded | WaitLost):
            self.clients.events.record("wait ended", member.id, type(event).__name__, event.ticket)
            worker = self.workers.pop(event.ticket, None)
            if worker is None:
                raise RuleBroken("one event", f"{event} comes after another event for the same client")
            if isinstance(event, WaitLost):
                self.lost.add(event.ticket)
            else:
                self._require_unserved(event.ticket)
                self.empty_handed.add(event.ticket)
                if event.refusal is None and event.ticket in self.due:
                    self._check_null(event.ticket)
            worker.begin()

    def _on_served(self, member: SimulatedMember, event: ClientServed) -> None:
        assert isinstance(event.reply, list)
        job = bytes(event.reply[1])  # type: ignore[arg-type]
        once = (member.id, member.incarnation, event.ticket)
        is_repeated = once in self._events and self.scenario.groups == 1  # each leader of another group may tell it
        if is_repeated or self.served.setdefault(event.ticket, job) != job:
            raise RuleBroken("nothing given twice", f"client {event.ticket} was served twice")
        self._events.add(once)
        if self.given.setdefault(job, event.ticket) != event.ticket:
            raise RuleBroken("nothing given twice", f"job {job!r} went to {self.given[job]} and {event.ticket}")
        self.queued.pop(job, None)
        if event.ticket in self.empty_handed:
            self._require_unserved(event.ticket)
        worker = self.workers.get(event.ticket)
        if worker is not None and worker.member is member:
            self.clients.events.record("served", member.id, event.ticket, job)
            del self.workers[event.ticket]
            self.got += 1
            worker.begin()

    def _require_unserved(self, ticket: int) -> None:
        if ticket in self.served:
            raise RuleBroken("certain answers", f"client {ticket} got {self.served[ticket]!r}, and was told nothing")

    def _check_null(self, ticket: int) -> None:
        self.nulls += 1
        if left := [job for job in self.due.pop(ticket) if job not in self.given]:
            raise RuleBroken("no null beside a job", f"client {ticket} got null, although {left} are queued")

    # ---- the end

    def are_served(self) -> bool:
        """Whether no client waits for a list that has jobs."""
        lists = self._lists()
        return not any(lists[worker.database, key] for worker in self.workers.values() for key in worker.keys)

    def _lists(self) -> dict[tuple[int, bytes], list[bytes]]:
        """(database, key) -> the jobs that are still there, as the member of its group knows that has applied most."""
        running = [(m.group, m.replica) for m in self.clients.members.values() if m.replica is not None]
        newest = dict(sorted(running, key=lambda each: each[1].applied))
        return {
            (database, key): list(map(bytes, replies[0]))  # type: ignore[arg-type]
            for replica in newest.values()
            for database in self.databases
            for key in self.keys
            if (replies := replica.keys.read_dirty([[b"LRANGE", key, b"0", b"-1"]], {0: database}, replica.node.now_ms))
        }

    def check_account(self) -> None:
        """Compare the jobs that were added with those that were given, and those that are still there."""
        left = [job for jobs in self._lists().values() for job in jobs]
        if len(left) != len(set(left)) or not self.given.keys().isdisjoint(left):
            raise RuleBroken("nothing given twice", "a job is in a list twice, or was given and is still there")
        accounted = self.given.keys() | set(left)
        for operation in self.operations:
            jobs = operation.commands[0][2:]
            if operation.outcome is Outcome.OK and not accounted.issuperset(jobs):
                raise RuleBroken("nothing lost", f"{jobs} were added, and are gone")
            if operation.outcome is Outcome.NOT_DONE and not accounted.isdisjoint(jobs):
                raise RuleBroken("certain answers", f"{jobs} were refused, and are there")


class _Worker:
    """A client that waits for jobs, again and again."""

    def __init__(self, shared: JobClients) -> None:
        self._shared = shared
        self.member: SimulatedMember
        self.database = 0
        self.keys: list[bytes] = []

    def begin(self) -> None:
        """Think, and then wait at any member."""
        self._shared.think(self._wait)

    def _wait(self) -> None:
        shared = self._shared
        if not shared.clients.working:
            return
        self.member = shared.any_member()
        if not self.member.is_up:
            self.begin()
            return
        self.keys = shared.random.choice((shared.keys[:1], shared.keys[1:], shared.keys))
        self.database = shared.one_of(shared.databases)
        ticket = next(shared.tickets)
        shared.workers[ticket] = self
        shared.clients.events.record("wait", self.member.id, ticket, self.keys)
        self.member.open_waits[ticket] = lambda: self._on_crash(ticket)
        self.member.wait(ticket, [b"BLPOP", *self.keys, b"0"], self.database)
        patience_ms = shared.random.choice((1, 20, 300, 100_000))
        shared.schedule.after(patience_ms * 1000, self._stop, ticket, self.member.incarnation)

    def _stop(self, ticket: int, incarnation: int) -> None:
        shared = self._shared
        if shared.workers.get(ticket) is not self or self.member.incarnation != incarnation:
            return
        shared.clients.events.record("stop", self.member.id, ticket)
        if shared.scenario.has_wait_timeouts and ticket % 3:  # the others close their connections
            queued = [job for job, (db, key) in shared.queued.items() if db == self.database and key in self.keys]
            then = partial(self._on_timed_out, self.member, ticket, queued)
            self.member.time_out(ticket, [b"BLPOP", *self.keys, b"0"], self.database, then)
        else:
            self.member.stop_waiting(ticket)

    def _on_timed_out(self, member: SimulatedMember, ticket: int, queued: list[bytes], error: Error | None) -> None:
        if error is None:
            self._shared.due[ticket] = queued
        member.stop_waiting(ticket)

    def _on_crash(self, ticket: int) -> None:
        """The member's process has ended, and so has the connection."""
        if self._shared.workers.get(ticket) is self:
            del self._shared.workers[ticket]
            self.begin()
