"""An embedded member under asyncio."""

import asyncio
import inspect
import ssl

import pytest
import redis.asyncio
import trio

import raftkv
from examples.counter import Counter
from raftkv.errors import CommandError, MemberFailed, NotDone, OutcomeUnknown, ServerStopped, Unavailable
from tests.support.certificates import CertificateAuthority
from tests.support.embedding import FAST
from tests.support.under_asyncio import under_asyncio

pytestmark = pytest.mark.slow


@pytest.fixture
def opened(tmp_path):
    def opened(machine, settings=(), **arguments):
        return raftkv.open_server(machine, data=tmp_path / "data", settings=FAST | dict(settings), **arguments)

    return opened


def exhausted():
    yield "a", 1
    raise MemoryError


class Fragile(Counter):
    @raftkv.write
    def fail(self) -> None:
        """An error inside a method of a Map stops the member."""
        self.counts.update(exhausted())

    @raftkv.dirty
    def names(self) -> list[str]:
        return list(self.counts)


def test_every_async_method_is_bridged():
    methods = inspect.getmembers(raftkv.EmbeddedServer, inspect.iscoroutinefunction)
    direct = [name for name, method in methods if not name.startswith("_") and not hasattr(method, "__wrapped__")]
    assert direct == ["stop"]  # it calls a bridged method


@under_asyncio
async def test_calls_and_shutdown(opened):
    async with opened(Fragile) as server:
        assert await server.await_leader() == server.leader() == server.id
        counts = await asyncio.gather(*(server.invoke(Fragile.incr, "a") for _ in range(50)))
        assert sorted(counts) == list(range(1, 51))
        assert await server.invoke(Fragile.get, "a") == await server.read("GET", "a") == 50
        assert await server.invoke(Fragile.names) == ["a"]
        assert server.inspect()["role"] == server.role == "leader"
        with pytest.raises(CommandError, match="unknown command"):
            await server.write("NONSENSE")
        await server.stop()
        with pytest.raises(ServerStopped):
            await server.ping()
    with pytest.raises(ServerStopped):
        await server.write("INCR", "a")
    with pytest.raises(ServerStopped):
        server.inspect()
    await server.stop()


@under_asyncio
async def test_a_cancelled_block_has_released_its_directory(opened):
    async def use():
        async with asyncio.timeout(None) as timeout, opened(Counter) as server:
            await server.write("INCR", "a")
            with pytest.raises(Unavailable):
                async with opened(Counter):
                    pass
            timeout.reschedule(0)
            await asyncio.Event().wait()

    with pytest.raises(TimeoutError):
        await use()
    async with opened(Counter) as server:
        assert await server.read("GET", "a") == 1


@under_asyncio
@pytest.mark.internal_errors("MemoryError")
async def test_a_failed_member_cancels_the_body(opened):
    calls = []

    async def use():
        async with opened(Fragile, restart="never") as server:
            calls.append(asyncio.create_task(server.write("FAIL")))
            await asyncio.Event().wait()

    with pytest.raises(MemberFailed) as failed:
        await use()
    assert isinstance(failed.value.__cause__, MemoryError)
    assert asyncio.current_task().cancelling() == 0
    with pytest.raises(OutcomeUnknown):
        await calls[0]


@under_asyncio
async def test_a_cancelled_blpop_takes_nothing(opened):
    async with opened("redis") as server:
        await server.write("SET", "a", 1)
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(server.write("BLPOP", "jobs", 0), 0.02)
        await server.write("RPUSH", "jobs", "first")
        assert await server.read("LLEN", "jobs") == 1


@under_asyncio
async def test_a_subscriber_on_the_same_loop_gets_messages(opened):
    async with opened("redis") as server, raftkv.connect([f":{server.port}"]) as client:
        await server.write("SET", "a", 1)
        with pytest.raises(ValueError, match="use another Redis client"):
            await client.call("SUBSCRIBE", "news")
        async with redis.asyncio.Redis(host="127.0.0.1", port=server.port) as other, other.pubsub() as subscriber:
            await subscriber.subscribe("news")
            assert (await subscriber.get_message(timeout=None))["type"] == "subscribe"
            await client.call("PUBLISH", "news", "hello")
            assert (await subscriber.get_message(timeout=None))["data"] == b"hello"


@under_asyncio
async def test_tls_and_exactly_once(opened, tmp_path):
    authority = CertificateAuthority(tmp_path)
    settings = {name.replace("_", ".", 1): value for name, value in authority.flags().items()}
    async with opened(Counter, settings=settings) as server:
        addresses = [f":{server.port}"]
        async with raftkv.connect(addresses, tls=authority.client_context(), exactly_once=True) as client:
            assert await client.invoke(Counter.incr, "a", by=2) == 2
        async with raftkv.connect(addresses, tls=ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), retry_for_ms=0) as client:
            with pytest.raises(NotDone, match="certificate is not accepted"):
                await client.invoke(Counter.get, "a")


class Mailer(raftkv.Machine):
    def __init__(self, loop, send):
        self._loop, self._send = loop, send

    @raftkv.write
    def order(self, text: str) -> None:
        self.confirm(text)

    @raftkv.effect
    async def confirm(self, text: str) -> None:
        future = asyncio.run_coroutine_threadsafe(self._send(text), self._loop)
        await trio.to_thread.run_sync(future.result, abandon_on_cancel=True)


@under_asyncio
async def test_an_effect_can_call_asyncio_code(opened):
    loop, sent = asyncio.get_running_loop(), asyncio.Queue()
    async with opened(lambda: Mailer(loop, sent.put)) as server:
        await server.invoke(Mailer.order, "book")
        assert await sent.get() == "book"
