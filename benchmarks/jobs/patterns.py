"""Three ways to pass messages without a library. A message counts when it has arrived."""

from benchmarks.applications import JOB_DATA
from benchmarks.jobs.clients import PATIENCE_S, Client, Clients, Round
from benchmarks.loadgen import LoadResult
from benchmarks.loads import CLIENTS
from benchmarks.resp import ask, pack

RECEIVERS = 10
"""The consumers of the stream group, and the subscribers of the channel."""
PUSHERS = 10
"""Far fewer clients push than pop, so that a worker is blocked when a job arrives."""


def _producers(clients: Clients, count: int, command: bytes) -> list[Client]:
    def produce() -> Client:
        connection = clients.connect()
        for _ in clients.job_numbers():
            yield connection.request(command)

    return [produce() for _ in range(count)]


def blocked_workers(round_: Round) -> LoadResult:
    clients = Clients(round_)
    pop = pack("BRPOP", "urgent", "high", "default", "low", 0)

    def work() -> Client:
        connection = clients.connect()
        while True:
            [job] = yield connection.request(pop)
            clients.done += job is not None

    workers = [work() for _ in range(CLIENTS)]
    return clients.run(workers + _producers(clients, PUSHERS, pack("LPUSH", "default", JOB_DATA)))


def stream_group(round_: Round) -> LoadResult:
    ask(round_.port, "XGROUP", "CREATE", "events", "group", "$", "MKSTREAM", timeout_s=PATIENCE_S)
    clients = Clients(round_)

    def consume(name: int) -> Client:
        connection = clients.connect()
        read = pack("XREADGROUP", "GROUP", "group", name, "COUNT", CLIENTS, "BLOCK", 0, "STREAMS", "events", ">")
        while True:
            [streams] = yield connection.request(read)
            [(_, entries)] = streams
            [acknowledged] = yield connection.request(pack("XACK", "events", "group", *(entry[0] for entry in entries)))
            clients.done += acknowledged

    consumers = [consume(name) for name in range(RECEIVERS)]
    add = pack("XADD", "events", "MAXLEN", "~", 10_000, "*", "data", JOB_DATA)
    return clients.run(consumers + _producers(clients, CLIENTS, add))


def fan_out(round_: Round) -> LoadResult:
    clients = Clients(round_)
    received: dict[int, int] = {}

    def subscribe(name: int) -> Client:
        connection = clients.connect()
        yield connection.request(pack("SUBSCRIBE", "news"))
        received[name] = 0
        if len(received) == RECEIVERS:
            clients.start(_producers(clients, CLIENTS, pack("PUBLISH", "news", JOB_DATA)))
        while True:
            messages = yield connection.receive()
            received[name] += len(messages)
            clients.done = min(received.values())

    return clients.run(subscribe(name) for name in range(RECEIVERS))
