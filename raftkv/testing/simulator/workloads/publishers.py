"""Clients publish rising numbers from scripts with keys in different shards, alone, in pipelines and in transactions.

  publisher order    Each member announces the messages of one publisher in order, and at most once (`Published`).
  certain messages   An acknowledged message is announced by some member, and a refused one by none.

The simulator has no front end, so the way from these events to subscribers is not part of it.
"""

from __future__ import annotations

from itertools import count
from typing import Final

from raftkv.commands.command import WRITE
from raftkv.group.events import Event, Published
from raftkv.testing.simulator.history import Outcome
from raftkv.testing.simulator.member import SimulatedMember
from raftkv.testing.simulator.workloads.base import Steps, Testbed, Workload

SCRIPT: Final = "return redis.call('PUBLISH', ARGV[1], ARGV[2])"


class PublisherWorkload(Workload):
    kind = "publishers"

    def __init__(self, testbed: Testbed) -> None:
        super().__init__(testbed)
        self._numbers = count(1)
        self._outcomes: dict[int, Outcome] = {}
        self._announced: set[int] = set()
        self._last: dict[tuple[int, int, bytes], int] = {}
        """(member, its incarnation, channel) -> the last number."""

    def start(self) -> None:
        self.repeat(self._publish, clients=2, pause_ms_max=500)

    def _publish(self) -> Steps[None]:
        """One connection with a channel of its own. A command with an unknown outcome may run late, so it ends it."""
        member, channel = self.pick_member(), self.new_key()
        for size in self.random.choices((1, 2, 4), k=3):
            keys = {next(self._numbers): key for key in self.new_keys(size)}
            lines = [f'EVAL "{SCRIPT}" 1 {key} {channel} {number}' for number, key in keys.items()]
            if self.random.random() < 0.5:
                answers = yield from self.pipeline(WRITE, lines, member)
            else:
                answers = [(yield from self.multi(WRITE, lines, member))] * size
            self._outcomes |= {number: answer.outcome for number, answer in zip(keys, answers, strict=True)}
            if not all(answer.is_ok for answer in answers):
                return

    def on_event(self, member: SimulatedMember, event: Event) -> None:
        for channel, message, _ in event.messages if isinstance(event, Published) else ():
            subscription, number = (member.id, member.incarnation, channel), int(message)
            last = self._last.get(subscription, 0)
            self.require(number > last, "publisher order", f"member {member.id} announces {number} after {last}")
            self._last[subscription] = number
            self._announced.add(number)

    def verify(self) -> Steps[None]:
        yield from super().verify()
        for number, outcome in self._outcomes.items():
            impossible = Outcome.NOT_DONE if number in self._announced else Outcome.OK
            self.require(outcome is not impossible, "certain messages", f"message {number} was {outcome.value}")
