"""Measures single commands: large ones for COMMANDLOG, time and bytes by slot for CLUSTER SLOT-STATS, and by key for
HOTKEYS.

While one of them is on, all commands take the way of the dispatcher, which tells their arguments and their replies. The
`Meter` tells their times. Both count on the member that the client is connected to. Nothing is looked at while all
three are off.
"""

import resource
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Mapping
from itertools import islice
from typing import Any, Final

import msgspec

from raftkv.commands.command import Command
from raftkv.commands.keys import hash_slot, keys_of
from raftkv.commands.replies import Encoded, LazyItems, Reply
from raftkv.frontend.part import FrontendPart, PartClient
from raftkv.frontend.parts.latency import CommandLog, Latency
from raftkv.machine.envelope import unwrap
from raftkv.runtime.member import Member
from raftkv.wire.resp_encode import HugeReply, encode_together

TIME_NS, BYTES_IN, BYTES_OUT = range(3)
"""What is counted, as positions in the figures of a slot."""

COUNTED_KEYS_MAX: Final = 2048
"""When HOTKEYS counts this many keys, it forgets the half that has cost least."""

KEY_BYTES_MAX: Final = 1024
COMMAND_KEYS_MAX: Final = 100
"""HOTKEYS cuts longer names, and looks at no more keys of one command."""

SAMPLE_ITEMS: Final = 16
"""The size of a huge reply is estimated from its first items."""


class Costs(msgspec.Struct):
    """Time or bytes, for HOTKEYS: of all commands, of those in the selected slots, and of the sampled ones of these."""

    everywhere: int = 0
    selected: int = 0
    sampled: int = 0
    by_key: Counter[bytes] = msgspec.field(default_factory=Counter)

    def add_sampled(self, keys: list[bytes], amount: int) -> None:
        self.sampled += amount
        for key in keys[:COMMAND_KEYS_MAX]:
            self.by_key[key[:KEY_BYTES_MAX]] += amount // len(keys)
        if len(self.by_key) >= COUNTED_KEYS_MAX:
            self.by_key = Counter(dict(self.by_key.most_common(COUNTED_KEYS_MAX // 2)))


Moment = tuple[int, int, int]
"""In milliseconds: the running time, and the processor time of this process as user and as system."""


class HotKeys(msgspec.Struct):
    """One run of HOTKEYS. metrics, count, duration_ms, ratio, slots: the options of START. Empty or 0: no limit."""

    metrics: list[bytes]
    count: int
    duration_ms: int
    ratio: int
    slots: frozenset[int]
    began: Moment
    ended: Moment | None = None
    time_ns: Costs = msgspec.field(default_factory=Costs)
    net_bytes: Costs = msgspec.field(default_factory=Costs)
    draw: int = 0

    def add(self, what: int, keys: list[bytes], amount: int) -> None:
        costs = self.time_ns if what == TIME_NS else self.net_bytes
        costs.everywhere += amount
        if keys and (not self.slots or hash_slot(keys[0]) in self.slots):
            costs.selected += amount
            self.draw = (self.draw * 6364136223846793005 + 1) % 2**64  # every n-th command could always be the same
            if not (self.draw >> 32) % self.ratio:
                costs.add_sampled(keys, amount)


class Usage(FrontendPart[PartClient]):
    """The measurements of single commands.

    is_on: whether the dispatcher has to call `on_request` and `on_reply`.
    slots: slot -> its figures. hot_keys: the last run, also after its end.
    awaited: the command of each client that is answered later.
    """

    def __init__(
        self,
        member: Member,
        latency: Latency,
        find: Callable[[list[bytes]], Command | None],
        redis_settings: Mapping[str, str],
    ) -> None:
        super().__init__(member)
        self.is_on = False
        self.large_requests, self.large_replies = CommandLog(member, redis_settings), CommandLog(member, redis_settings)
        self.slots: defaultdict[int, list[int]] = defaultdict(lambda: [0, 0, 0])
        self.hot_keys: HotKeys | None = None
        self.awaited: dict[PartClient, list[bytes]] = {}
        self._latency = latency
        self._find = find
        self.on_settings()

    def on_settings(self) -> None:
        settings = self.member.settings.log
        self.large_requests.keep(settings.large_requests_max)
        self.large_replies.keep(settings.large_replies_max)
        if not settings.slot_stats:
            self.slots.clear()
        counts = settings.slot_stats or self.running is not None
        self.is_on = counts or max(settings.large_request_bytes, settings.large_reply_bytes) >= 0
        self.watch(self.is_on)
        self._latency.on_each = self._on_executed if counts else None
        self._latency.on_settings()

    def on_reset(self, client: PartClient) -> None:
        self.awaited.pop(client, None)

    # ---- HOTKEYS

    @property
    def running(self) -> HotKeys | None:
        return self.hot_keys if self.hot_keys is not None and self.hot_keys.ended is None else None

    def moment(self) -> Moment:
        own = resource.getrusage(resource.RUSAGE_SELF)
        return self.member.now_ms(), int(own.ru_utime * 1000), int(own.ru_stime * 1000)

    def start(self, run: HotKeys) -> None:
        self.hot_keys = run
        self.on_settings()

    def stop(self, run: HotKeys) -> None:
        run.ended = self.moment()
        self.on_settings()

    def on_tick(self, now_ms: int) -> bool:
        run = self.running
        if run is not None and 0 < run.duration_ms <= now_ms - run.began[0]:
            self.stop(run)
        return False

    # ---- commands

    def on_request(self, client: PartClient, argv: list[bytes]) -> None:
        size_bytes = len(b"*%d\r\n" % len(argv)) + sum(map(_arg_bytes, argv))
        if 0 <= self.member.settings.log.large_request_bytes <= size_bytes:
            self.large_requests.add(size_bytes, argv, client.address, client.name)
        self._count(BYTES_IN, argv, size_bytes)

    def on_reply(self, client: PartClient, argv: list[bytes], reply: Reply) -> None:
        with self.member.meter.contained("sizes of replies"):
            size_bytes = _reply_bytes(reply, client.resp3)
            if 0 <= self.member.settings.log.large_reply_bytes <= size_bytes:
                self.large_replies.add(size_bytes, argv, client.address, client.name)
            self._count(BYTES_OUT, argv, size_bytes)

    def on_late_reply(self, client: PartClient, reply: Reply) -> None:
        if client in self.awaited:
            self.on_reply(client, self.awaited.pop(client), reply)

    def _on_executed(self, argv: list[bytes], duration_ns: int) -> None:
        self._count(TIME_NS, argv, duration_ns)

    def _count(self, what: int, argv: list[bytes], amount: int) -> None:
        run, by_slot = self.running, self.member.settings.log.slot_stats
        if run is None and not by_slot:
            return
        keys = self._keys_of(argv)
        if by_slot and keys:
            self.slots[hash_slot(keys[0])][what] += amount
        if run is not None:
            run.add(what, keys, amount)

    def _keys_of(self, argv: list[bytes]) -> list[bytes]:
        argv = unwrap(argv)
        spec = self._find(argv)
        found = keys_of(spec, argv) if spec is not None and spec.takes(len(argv)) else None
        return [key for key, flags in found or () if "not_key" not in flags]


def _arg_bytes(arg: bytes) -> int:
    return len(arg) + len(str(len(arg))) + 5


def _reply_bytes(reply: Reply, resp3: bool) -> int:
    if isinstance(reply, bytes):
        return _arg_bytes(reply)
    if isinstance(reply, Encoded):
        return len(reply.data)
    try:
        return len(encode_together([reply], resp3))
    except HugeReply:
        items: Any = reply.items() if isinstance(reply, dict) else getattr(reply, "items", reply)
        if not isinstance(items, Collection | LazyItems):
            return len(getattr(reply, "text", items))  # one long string
        sample = [list(item) if isinstance(item, tuple) else item for item in islice(items, SAMPLE_ITEMS)]
        return sum(_reply_bytes(item, resp3) for item in sample) * len(items) // max(1, len(sample))
