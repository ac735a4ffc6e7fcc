"""Messages: everything that was sent arrives, although the leader dies."""

import asyncio
import threading
import time
from abc import abstractmethod
from collections.abc import Callable
from typing import Any

import pytest
import redis
from channels_redis.core import RedisChannelLayer
from channels_redis.pubsub import RedisPubSubChannelLayer
from faststream.redis import RedisBroker, StreamSub
from kombu import Connection
from walrus import Database

from tests.applications.failover import CROSS_SLOT, PATIENCE_S, Account, Failover
from tests.support.waiting import wait_until

MESSAGES = 90
IDLE_MS = 2000
"""A message whose receiver got no reply is given out again after this time, if the library can do that."""


class Post:
    """One sender and one receiver. The receiver runs in a thread, until `over` is set, and is started again after an
    error."""

    lost_at_most = 0
    """How many messages the receiver takes before it notes them. If its server dies between the two, they are gone."""
    hears_only_now = False
    """Messages that are sent while the receiver has no connection are lost, as always with publish/subscribe."""

    def __init__(self, failover: Failover) -> None:
        self.failover = failover
        self.received: list[int] = []
        self.over = threading.Event()

    @abstractmethod
    def send(self, number: int) -> object: ...

    @abstractmethod
    def receive(self) -> object: ...

    def close(self) -> None:
        """Close the sender. pytest fails at the end if an asyncio connection was left open."""

    def go_on_receiving(self) -> None:
        while not self.over.is_set():
            try:
                self.receive()
            except Exception as error:  # each library has its own
                self.failover.get_over(error)


class ByKombu(Post):
    lost_at_most = 1

    def __init__(self, failover: Failover) -> None:
        super().__init__(failover)
        self.queue = self.connect().SimpleQueue("numbers")

    def connect(self) -> Any:
        options = {"visibility_timeout": IDLE_MS / 1000, "unacked_restore_throttle": 1}
        return Connection(self.failover.url, transport_options=options)

    def send(self, number: int) -> None:
        try:
            self.queue.put(number)
        except Exception:
            self.queue = self.connect().SimpleQueue("numbers")
            raise

    def receive(self) -> None:
        with self.connect() as connection:
            queue = connection.SimpleQueue("numbers")
            while not self.over.is_set():
                try:
                    message = queue.get(timeout=1)
                except queue.Empty:
                    continue
                self.received.append(message.payload)
                message.ack()


class ByWalrus(Post):
    def __init__(self, failover: Failover) -> None:
        super().__init__(failover)
        self.stream = Database(port=failover.port).Stream("numbers")
        self.group = Database(port=failover.port).consumer_group("readers", ["numbers"], consumer="one")
        self.group.create(mkstream=True)

    def send(self, number: int) -> None:
        self.stream.add({"number": number})

    def receive(self) -> None:
        while not self.over.is_set():
            lost = self.group.numbers.autoclaim("one", IDLE_MS)[1]
            read = self.group.read(count=10, block=500)
            for entry_id, fields in [*lost, *(entry for _, entries in read for entry in entries)]:
                self.received.append(int(fields[b"number"]))
                self.group.numbers.ack(entry_id)


class InAsyncio(Post):
    """The sender has its own event loop, and so has the receiver."""

    def __init__(self, failover: Failover) -> None:
        super().__init__(failover)
        self.runner = asyncio.Runner()

    def send(self, number: int) -> None:
        self.runner.run(self.send_soon(number))

    def receive(self) -> None:
        asyncio.run(self.receive_for_long())

    def close(self) -> None:
        self.runner.run(self.leave())
        self.runner.close()

    @abstractmethod
    async def send_soon(self, number: int) -> object: ...

    @abstractmethod
    async def receive_for_long(self) -> object: ...

    @abstractmethod
    async def leave(self) -> None: ...


class ByFaststream(InAsyncio):
    broker: RedisBroker | None = None

    async def send_soon(self, number: int) -> None:
        if self.broker is None:
            self.broker = RedisBroker(self.failover.url)
            await self.broker.connect()
        await self.broker.publish(number, stream="numbers")

    async def leave(self) -> None:
        if self.broker is not None:
            await self.broker.stop()

    async def receive_for_long(self) -> None:
        broker = RedisBroker(self.failover.url, logger=None)

        async def handle(number: int) -> None:
            self.received.append(number)

        for idle_ms in (None, IDLE_MS):
            sub = StreamSub("numbers", group="readers", consumer="one", min_idle_time=idle_ms)
            broker.subscriber(stream=sub)(handle)
        async with broker:
            await broker.start()
            await asyncio.to_thread(self.over.wait)


class ByChannels(InAsyncio):
    kind: type[Any] = RedisChannelLayer
    lost_at_most = 1
    layer: Any = None

    async def send_soon(self, number: int) -> None:
        self.layer = self.layer or self.kind(hosts=[self.failover.url])
        await self.layer.group_send("readers", {"type": "number", "number": number})

    async def receive_for_long(self) -> None:
        layer = self.kind(hosts=[self.failover.url])
        try:
            channel = await layer.new_channel()
            await layer.group_add("readers", channel)
            while not self.over.is_set():
                try:
                    message = await layer.receive(channel)
                except Exception as error:  # the channel remains, and with it the messages that wait there
                    self.failover.get_over(error)
                else:
                    self.received.append(message["number"])
        finally:
            await self.disconnect(layer)

    async def leave(self) -> None:
        if self.layer is not None:
            await self.disconnect(self.layer)

    async def disconnect(self, layer: Any) -> None:
        await layer.close_pools()


class ByChannelsPubSub(ByChannels):
    kind = RedisPubSubChannelLayer
    hears_only_now = True

    async def disconnect(self, layer: Any) -> None:
        await layer.flush()


@pytest.mark.spread
def test_the_channel_layer_is_refused(failover: Failover) -> None:
    async def receive() -> None:
        layer = RedisChannelLayer(hosts=[failover.url])
        try:
            await asyncio.wait_for(layer.receive(await layer.new_channel()), PATIENCE_S)
        finally:
            await layer.close_pools()

    with pytest.raises(redis.ResponseError, match=CROSS_SLOT):
        asyncio.run(receive())


@pytest.mark.parametrize(
    "kind",
    [
        ByWalrus,
        ByFaststream,
        ByChannelsPubSub,
        ByKombu,
        pytest.param(ByChannels, marks=pytest.mark.whole),
    ],
)
def test_all_messages_arrive(kind: type[Post], failover: Failover, report: Callable[[object], None]) -> None:
    post = kind(failover)
    receiver = threading.Thread(target=post.go_on_receiving, daemon=True)
    receiver.start()

    def wait_receiver(greeting: int) -> None:
        def arrives() -> bool:
            post.send(greeting)
            return greeting in post.received

        wait_until("the receiver listens", arrives, PATIENCE_S)

    wait_receiver(-1)
    account = Account.of(failover, MESSAGES, post.send)
    wait_receiver(-2)
    if post.hears_only_now and failover.is_own:
        account.acknowledged -= set(range(MESSAGES // 3, MESSAGES))
    begin = time.monotonic()

    def have_arrived() -> bool:
        """Only after a while, a message counts as lost. It may be given out again."""
        tolerated = post.lost_at_most if failover.is_own and time.monotonic() - begin > 5 * IDLE_MS / 1000 else 0
        return len(account.missing(post.received)) <= tolerated

    try:
        wait_until("the messages have arrived", have_arrived, PATIENCE_S)
    finally:
        post.over.set()
        post.send(-3)  # wakes the receiver
        receiver.join(PATIENCE_S)
        post.close()
        report(account.compare(post.received))
    assert failover.is_own or not account.twice(post.received)
