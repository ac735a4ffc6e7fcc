"""A `Machine` whose writes draw from a generator of their member. It is edited at restarts, and deployed with a new
field and a migration during the usual faults.

  replies equal rows       An acknowledged reply is what its row has in the end.
  once                     A numbered write, a blocked command, a timer and the result of an effect take effect once.
  no lost update           Every write has met the state of the one before, in the version of its place in the log.
  every effect             Every requested durable effect enters the outbox, and so has its result in the end.
  nobody sleeps            No queue sleeps while its row exists, and in the end no client waits for one.
  proposing changes nothing   A member's state changes only when it applies an entry.
"""

from collections import Counter
from dataclasses import dataclass
from functools import partial
from itertools import count
from random import Random

from msgspec.structs import replace

import raftkv
from raftkv.commands.command import Kind
from raftkv.machine.declared.machine import executor_of
from raftkv.replica.events import ClientServed, WaitEnded, WaitLost
from raftkv.testing.failure import RuleBroken
from tests.simulator.clients import SpecialClients, transaction
from tests.simulator.history import Outcome
from tests.simulator.member import Observer
from tests.simulator.scenario import draw_scenario
from tests.simulator.simulation import Simulation


@dataclass
class Row:
    value: int
    number: int
    draws: int = 0
    takes: int = 0
    rings: int = 0
    results: int = 0


class Lottery(raftkv.Machine):
    """Also a register for the simulator's ordinary clients."""

    name = "lottery"
    replicated_options = ()
    value: bytes | None = None
    rows: raftkv.Map[bytes, Row]
    due: raftkv.Map[bytes, int]
    noise: raftkv.Map[int, bytes]
    count: int = 0
    price: int = 1
    takings: int = 0

    def __init__(self, random=None):
        self._random = random or Random(0)

    def setup(self):
        self.noise[0] = self._random.randbytes(4)

    @raftkv.write
    def set(self, value: bytes) -> None:
        self.value = value

    @raftkv.read
    def get(self) -> bytes | None:
        return self.value

    @raftkv.dirty
    def dirtyget(self) -> bytes | None:
        return self.value

    @raftkv.write
    def draw(self, token: bytes) -> int:
        self.count += 1
        self.takings += self.price
        row = self.rows.setdefault(token, Row(0, self.count))
        row.value, row.draws = self._value(), row.draws + 1
        self.due[token] = self.time_ms + self._random.choice((0, 30, 400))
        self.confirm(token)
        if self._random.random() < 0.1:  # an outcome with parts
            self.noise.clear()
            self.noise.update({number: self._random.randbytes(500) for number in range(self._random.randint(1, 9))})
        return row.value

    def _value(self):
        return self._random.randrange(1000)

    def is_drawn(self, token):
        return token in self.rows

    @raftkv.write(wait_until=is_drawn)
    def take(self, token: bytes, timeout_ms: int) -> int | None:
        self.rows[token].takes += 1
        return self.rows[token].value

    @raftkv.timer("due")
    def ring(self, token: bytes) -> None:
        self.rows[token].rings += 1

    @raftkv.effect(durable=True)
    def confirm(self, token: bytes) -> raftkv.Then:
        return raftkv.then(self.confirmed, token)

    @raftkv.write
    def confirmed(self, token: bytes) -> None:
        self.rows[token].results += 1
        if self._random.random() < 0.2:
            raise raftkv.Refused("this is rolled back")


class Edited(Lottery):
    name = "lottery"

    def _value(self):
        return -self._random.randrange(1000)


class Deployed(Lottery):
    name = "lottery"
    version = 2
    winner: int = 0

    @raftkv.migrate(version=2)
    def to_cents(self):
        self.price, self.takings = 100 * self.price, 100 * self.takings

    def _value(self):
        if self._random.random() < 0.5:
            self.winner += 1
        return self._random.randrange(1000, 2000)


def scenario_of(seed):
    drawn = draw_scenario(seed)
    choice = Random(f"outcomes/{seed}").choice
    replica = replace(
        drawn.replica, proposals_inflight_max=choice((0, 2, 8, 8)), entry_bytes_max=choice((60, 1024, 1024, 1 << 22))
    )
    faults = drawn.faults | {"crash": 6}
    return replace(drawn, machine="register", replica=replica, faults=faults, clients=1, duration_ms=2000)


class Players(SpecialClients):
    """Each draws tokens: alone, in a transaction, or with a number and through two members at once."""

    kind = "players"

    def __init__(self, clients):
        super().__init__(clients)
        self.acknowledged = {}
        self.waiting = {}
        """Ticket -> the member, its incarnation and the token."""

        self._tickets = count(1)

    def start(self):
        for _ in range(3):
            self._open()

    def _send(self, argv, then):
        if self.clients.working:
            self.clients.ask(self.any_member(), Kind.WRITE, [argv], then).is_part = True

    def _open(self):
        def on_opened(operation):
            if operation.outcome is Outcome.OK and isinstance(session := operation.replies[0], int):
                self._play(b"%d" % session, count(1))
            else:
                self.think(self._open)

        self._send([b"RAFT.SESSION", b"OPEN", b"TTL", b"%d" % self.scenario.session_ttl_ms], on_opened)

    def _play(self, session, numbers):
        token, chance = self.clients.token(), self.random.random

        def numbered(*argv):
            return [b"RAFT.ONCE", session, b"%d" % next(numbers), *argv]

        def go_on(operation):
            self._note(token, operation)
            has_ended = "NOSESSION" in str(operation.replies)
            self.think(self._open if has_ended else partial(self._play, session, numbers))

        if chance() < 0.3:
            take = [b"take", token, b"0"]
            for argv in [numbered(*take)] * 2 if chance() < 0.5 else [take]:
                self._wait(token, argv)
        argv = [b"draw", token]
        if chance() < 0.5:
            argv = numbered(*argv)
            self.think(self._send, argv, partial(self._note, token), between_us=(0, 2 * self.scenario.commit_us))
        elif chance() < 0.3:
            argv = transaction(0, [[b"get"], argv], [])
        self._send(argv, go_on)
        if chance() < 0.03:
            self._send([b"RAFT.SESSION", b"CLOSE", session], lambda _: None)

    def _wait(self, token, argv):
        if self.clients.working and (member := self.any_member()).is_up:
            ticket = next(self._tickets)
            self.waiting[ticket] = member, member.incarnation, token
            member.wait(ticket, argv)

    def _note(self, token, operation):
        if operation.outcome is Outcome.OK:
            [reply] = operation.replies
            self.on_reply(token, reply[-1] if isinstance(reply, list) else reply)

    def on_reply(self, token, reply):
        if isinstance(reply, int) and self.acknowledged.setdefault(token, reply) != reply:
            raise RuleBroken("replies equal rows", f"{token} got {self.acknowledged[token]} and {reply}")


class OutcomeRun(Observer):
    def __init__(self, seed):
        self.random = Random(f"deployment/{seed}")
        self.is_deploying = False
        self.simulation = simulation = Simulation(scenario_of(seed), self._new_machine)
        self.players = Players(simulation.clients)
        self.cases = Counter()
        """A situation -> how often the run has reached it."""

        self._hashes, self._versions = {}, {}
        simulation.groups[1].observers.append(self)
        outside = Lottery()
        for member in simulation.members.values():
            member.execute_effect = lambda due: outside.run_effect(due.effect, due.id)

    def _new_machine(self):
        kind = Deployed if self.is_deploying else self.random.choice((Lottery, Edited))
        return kind(Random(self.random.getrandbits(64)))

    def _deploy(self):
        """Restart the members one by one. Spares come first, because they could not join the new version."""
        simulation = self.simulation
        if not any(each.is_up and each.replica.machine.time_ms for each in simulation.members.values()):
            simulation.schedule.after(100_000, self._deploy)  # a founder with new code would stop the others
            return
        self.is_deploying = True
        old = [each for each in simulation.members.values() if each.is_up and each.replica.machine.version == 1]
        spares = [each for each in old if each.id not in each.replica.node.members]
        if not old:
            return
        for member in dict.fromkeys([*spares, self.random.choice(old)]):
            member.crash()
            member.start()
        simulation.schedule.after(self.random.choice((20_000, 200_000)), self._deploy)

    def on_start(self, member):
        """A link tells the version of the code at its other end."""
        replica = member.replica
        self._versions[member.id], on_link_up = replica.machine.version, replica.on_link_up
        replica.on_link_up = lambda peer, _version: on_link_up(peer, self._versions[peer])

    def on_event(self, member, event):
        if isinstance(event, ClientServed | WaitEnded | WaitLost):
            waits = self.players.waiting.get(event.ticket)
            if waits is not None and waits[0] is member:
                del self.players.waiting[event.ticket]
                if isinstance(event, ClientServed):
                    self.cases["served"] += 1
                    self.players.on_reply(waits[2], event.reply)

    def after_step(self, member):
        replica = member.replica
        machine, outcomes = replica.machine, replica.state.outcomes
        self.cases["between parts"] += bool(outcomes.parts)
        self.cases["several in flight"] += len(outcomes.in_flight) > 1
        self.cases["unrecorded"] += replica.replica_context.unrecorded_since_ms is not None
        if machine.takings != machine.price * machine.count:
            raise RuleBroken("no lost update", f"{machine.count} draws at {machine.price} gave {machine.takings}")
        wake_ups = executor_of(machine).wake_ups
        if wake_ups and any(key in machine.rows for reads in wake_ups.sleeping.values() for _, key in reads):
            raise RuleBroken("nobody sleeps", f"member {member.id} has missed a change")
        if member.leads:
            place, state = (member.id, member.incarnation, replica.applied), machine.state_hash()
            if self._hashes.setdefault(place, state) != state:
                raise RuleBroken("proposing changes nothing", f"member {member.id}, after entry {replica.applied}")

    def run(self):
        simulation = self.simulation
        simulation.schedule.after(1000, self.players.start)
        simulation.schedule.after(self.random.randint(300_000, 1_500_000), self._deploy)
        simulation.run()
        simulation.run_until(self._is_done, 30_000, "every effect, timer and migration")
        try:
            simulation.run_until(lambda: not self._sleepers(), 10_000, "serving the blocked clients")
        except RuleBroken:
            raise RuleBroken("nobody sleeps", f"clients still wait for {self._sleepers()}") from None
        for machine in self._machines():
            self._check(machine)
        self.cases["acknowledged"] = len(self.players.acknowledged)
        return self.cases

    def _machines(self):
        return [each.replica.machine for each in self.simulation.present_members() if each.is_up]

    def _is_done(self):
        replicas = [each.replica for each in self.simulation.present_members()]
        return self.simulation.has_recovered() and all(
            each.machine.price > 1 and not (each.machine.due or each.system_machine.outbox) for each in replicas
        )

    def _sleepers(self):
        present, rows = self.simulation.present_members(), self._machines()[0].rows
        waiting = self.players.waiting.values()
        return [
            token
            for member, life, token in waiting
            if member in present and member.incarnation == life and token in rows
        ]

    def _check(self, machine):
        rows = dict(machine.rows)
        for token, reply in self.players.acknowledged.items():
            if token not in rows or rows[token].value != reply:
                raise RuleBroken("replies equal rows", f"{token} got {reply}, and has {rows.get(token)}")
        for token, row in rows.items():
            if not row.results:
                raise RuleBroken("every effect", f"{token} has {row}")
            if (row.draws, row.rings, row.results) != (1, 1, 1) or row.takes > 1:
                raise RuleBroken("once", f"{token} has {row}")
        if sorted(row.number for row in rows.values()) != [*range(1, machine.count + 1)] or machine.price != 100:
            raise RuleBroken("no lost update", f"{machine.count} draws at {machine.price}, and the rows {rows}")
