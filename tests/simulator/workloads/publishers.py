"""Clients publish rising numbers from scripts with keys in different shards, alone, in pipelines and in transactions.

  publisher order    The client's member sends all its messages, in order and at most once.
  certain messages   An acknowledged message is sent, and a refused one is not.
  subscriber counts  PUBLISH counts the subscribers that its channel had when the client sent the script.

Each script also stores a count that differs between the members' live tables, and all members must store the same.

The simulator has no front end. The real one sends these messages to all subscribers, on links that keep their order.
During an upgrade, the shard of a script may still publish by itself, without an order between shards.
"""

from itertools import count
from typing import Final

from raftkv.commands.command import WRITE
from raftkv.machine.subscribers import NameKind
from raftkv.redis.engine.versions import SUBSCRIBER_COUNTS_SINCE
from raftkv.replica.events import Event, Published
from tests.simulator.history import Outcome
from tests.simulator.member import SimulatedMember
from tests.simulator.workloads.base import Steps, Testbed, Workload

SCRIPT: Final = (
    "redis.call('DEL', KEYS[1]) redis.call('SET', KEYS[1], redis.call('PUBSUB', 'NUMSUB', 'disputed')[2])"
    " return redis.call('PUBLISH', ARGV[1], ARGV[2])"
)
"""After DEL, the script may go on although the memory is full."""


class PublisherWorkload(Workload):
    kind = "publishers"

    def __init__(self, testbed: Testbed) -> None:
        super().__init__(testbed)
        self._numbers = count(1)
        self._outcomes: dict[int, Outcome] = {}
        self._sent: set[int] = set()
        self._last: dict[bytes, tuple[int, int]] = {}
        """Channel -> the member that has sent its last message, and the number in it."""

        self._subscribers: dict[tuple[NameKind, bytes], int] = {}

    def start(self) -> None:
        self.repeat(self._publish, clients=2, pause_ms_max=500)

    def _publish(self) -> Steps[None]:
        """One connection with a channel of its own. It ends at an error, because that command may run late."""
        member, channel = self.pick_member(), self.new_key()
        for size in self.random.choices((1, 2, 4), k=3):
            keys = {next(self._numbers): key for key in self.new_keys(size)}
            lines = [f'EVAL "{SCRIPT}" 1 {key} {channel} {number}' for number, key in keys.items()]
            subscribers = self._subscribe(channel, min(keys) % 3, max(keys) % 2)
            allowed = (subscribers,) if self._are_counted else (subscribers, 0)
            if self.random.random() < 0.5:
                answers = yield from self.pipeline(WRITE, lines, member)
                counts = [answer.reply for answer in answers if answer.is_ok]
            else:
                answers = [(yield from self.multi(WRITE, lines, member))] * size
                counts = answers[0].reply if answers[0].is_ok else []
            for each in counts:
                self.require(each in allowed, "subscriber counts", f"{channel} has {subscribers}, not {each}")
            self._outcomes |= {number: answer.outcome for number, answer in zip(keys, answers, strict=True)}
            if not all(answer.is_ok for answer in answers):
                break
        self._subscribe(channel, 0, 0)

    def _subscribe(self, channel: str, by_name: int, by_pattern: int) -> int:
        """Give a channel these numbers of subscribers, as the front ends would. Return their sum."""
        name = channel.encode()
        self._subscribers |= {(NameKind.CHANNEL, name): by_name, (NameKind.PATTERN, b"?" + name[1:]): by_pattern}
        for group in self.testbed.groups:
            for member in self.members_of(group):
                self.on_start(member)
        self._subscribers = {key: number for key, number in self._subscribers.items() if number}
        return by_name + by_pattern

    def on_start(self, member: SimulatedMember) -> None:
        if member.replica is not None and (counting := member.replica.machine.inspection_part.subscribers):
            live = counting.live
            for (kind, name), number in self._subscribers.items():
                live.set(kind, name, number)
            live.set(NameKind.CHANNEL, b"disputed", member.id)

    @property
    def _are_counted(self) -> bool:
        def has_version(member: SimulatedMember) -> bool:
            return member.replica is not None and member.replica.system_machine.version >= SUBSCRIBER_COUNTS_SINCE

        return all(any(map(has_version, self.members_of(group))) for group in self.testbed.between.present)

    def on_script_messages(self, member: SimulatedMember, messages: list[tuple[bytes, bytes, bool]]) -> None:
        for channel, message, _ in messages:
            number = int(message)
            sender, last = self._last.get(channel, (member.id, 0))
            what = f"member {member.id} sends {number} after member {sender} has sent {last}"
            self.require(sender == member.id and number > last, "publisher order", what)
            self._last[channel] = member.id, number
            self._sent.add(number)

    def on_event(self, member: SimulatedMember, event: Event) -> None:
        if isinstance(event, Published):
            what = f"group {member.group} publishes {event.messages} by itself"
            self.require("upgrade" in self.scenario.workloads, "publisher order", what)
            self._sent.update(int(message) for _, message, _ in event.messages)

    def verify(self) -> Steps[None]:
        yield from super().verify()
        for number, outcome in self._outcomes.items():
            impossible = Outcome.NOT_DONE if number in self._sent else Outcome.OK
            self.require(outcome is not impossible, "certain messages", f"message {number} was {outcome.value}")
