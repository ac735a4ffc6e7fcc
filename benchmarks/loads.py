"""The names and sizes of all loads, and how long each one runs.

Keys are "key:" and 12 digits (16 bytes), and values have 3 bytes, as in redis-benchmark.
"""

import hashlib
from dataclasses import dataclass

KEYSPACE = 100_000
LONG_STRING_BYTES = 100_000_000
LONG_STRING_BITS = 700_000_000
"""SETBIT uses positions in this string that have nine digits: 100,000,000 and up."""
CLIENTS = 50
PIPELINE = 16
PAUSE_S = 0.003
"""With the time for its reply, a client that pauses sends a request about every 4 ms."""
PING_PAUSE_S = 0.0005
SCRIPT = "local old = redis.call('GET', KEYS[1]) redis.call('SET', KEYS[1], ARGV[1]) return old"
"""What the load `script` calls with EVALSHA."""
ROUNDS_MIN = 5
ROUND_S_MIN = 3.0
"""A run with fewer or shorter rounds is not published."""


def evalsha(script: str) -> str:
    return f"EVALSHA {hashlib.sha1(script.encode()).hexdigest()}"


CALL_SCRIPT = f"{evalsha(SCRIPT)} 1 __key__ xxx"


@dataclass(frozen=True)
class Load:
    """A closed loop: `clients` connections, each with `pipeline` operations at a time, wait for the replies and send
    the next ones."""

    name: str
    kind: str  # the argument of `Peer.workload`
    clients: int
    pipeline: int
    about: str
    value_bytes: int = 3
    pause_s: float = 0.0  # between a reply and the client's next command
    with_tls: bool = False
    reconnects: bool = False  # for each operation
    with_pings: bool = False  # from one more client; they are not operations, but add to the servers' CPU time


JOB_LOADS = [
    Load("bullmq", "job", CLIENTS, 1, "BullMQ job"),
    Load("celery", "job", CLIENTS, 1, "Celery task with a result"),
    Load("limits", "job", CLIENTS, 1, "Rate limit check (limits)"),
    Load("stream-group", "job", CLIENTS, 1, "Stream entry for a group of 10"),
    Load("workers", "job", CLIENTS, 1, "Job for 50 blocked workers"),
    Load("fan-out", "job", CLIENTS, 1, "Message to 10 subscribers"),
]
"""These have their own clients, in `benchmarks.jobs`."""
FEW_CLIENT_LOADS = [
    Load("set-pause", "set", 1, 1, "SET, 1 client that pauses 3 ms", pause_s=PAUSE_S),
    Load("get-pause", "get", 1, 1, "GET, 1 client that pauses 3 ms", pause_s=PAUSE_S),
    Load("connect", "get", 10, 1, "Connect and GET, 10 clients", reconnects=True),
    Load("connect-idle", "get", 1, 1, "Connect and GET at an idle server", pause_s=PAUSE_S, reconnects=True),
    Load(
        "connect-active",
        "get",
        1,
        1,
        "Connect and GET beside an active client",
        pause_s=PAUSE_S,
        reconnects=True,
        with_pings=True,
    ),
]
LOADS = [
    Load("get", "get", CLIENTS, 1, "GET, 50 clients"),
    Load("get-p16", "get", CLIENTS, PIPELINE, "GET, 50 clients, pipelines of 16"),
    Load("get-c1", "get", 1, 1, "GET, 1 client"),
    Load("set-c1", "set", 1, 1, "SET, 1 client"),
    Load("set", "set", CLIENTS, 1, "SET, 50 clients"),
    Load("queue", "queue", CLIENTS, 1, "Queue job, 50 clients"),
    Load("limiter", "limiter", CLIENTS, 1, "Rate limiter, 50 clients"),
    Load("lock", "lock", CLIENTS, 1, "Lock and unlock, 50 clients"),
    Load("transaction", "transaction", CLIENTS, 1, "Transaction, 50 clients"),
    Load("watch", "watch", CLIENTS, 1, "WATCH loop, 50 clients"),
    Load("watch-new", "watch-new", CLIENTS, 1, "WATCH loop on changing keys, 50 clients"),
    Load("mix", "mix", CLIENTS, 1, "Production mix, 50 clients"),
    Load("mix-tls", "mix", CLIENTS, 1, "Production mix with TLS, 50 clients", with_tls=True),
    Load("set-p16", "set", CLIENTS, PIPELINE, "SET, 50 clients, pipelines of 16"),
    Load("ping", "ping", CLIENTS, 1, "PING, 50 clients"),
    Load("dirtyget", "dirtyget", CLIENTS, 1, "DIRTYGET, 50 clients"),
    Load("dirtyget-p16", "dirtyget", CLIENTS, PIPELINE, "DIRTYGET, 50 clients, pipelines of 16"),
    Load("script", "script", CLIENTS, 1, "EVALSHA of one GET and one SET, 50 clients"),
    *JOB_LOADS,
    *FEW_CLIENT_LOADS,
    Load("publish-p10", "publish", CLIENTS, 10, "PUBLISH without subscribers, 50 clients, pipelines of 10"),
    Load("xread", "xread", CLIENTS, 1, "XREAD of two streams of five entries, 50 clients"),
    Load("setbit", "setbit", CLIENTS, 1, "SETBIT on a string of 100 MB, 50 clients"),
]
OTHER_MEASUREMENTS = {
    "failover": "leader killed (kill -9) to the first acknowledged write",
    "memory": "RSS growth of the largest member, per million small keys",
    "restart": "all members killed and started, to the GET of a known key",
}
COMMANDS = "commands"
COMMAND_PIPELINES = {COMMANDS: 1, "commands-p16": PIPELINE}
"""The workloads that run each test of redis-benchmark's default set, with the length of their pipelines."""

NAMES = [*(load.name for load in LOADS), *COMMAND_PIPELINES, *OTHER_MEASUREMENTS]


def command_load(workload: str, test: str) -> str:
    """Return the name under which the samples of one such test are kept."""
    return f"{workload} {test}"


@dataclass(frozen=True)
class Plan:
    """How much a run measures. Durations are in seconds."""

    rounds: int = ROUNDS_MIN
    load_s: float = ROUND_S_MIN
    warmup_s: float = 0.5
    prefill_s_max: float = 1.0
    command_requests: int = 20_000
    failovers: int = 10
    footprint_keys: int = 1_000_000
    footprint_fill_s_max: float = 40.0


QUICK = Plan(
    rounds=1,
    load_s=0.3,
    warmup_s=0.1,
    prefill_s_max=0.5,
    command_requests=2_000,
    failovers=2,
    footprint_keys=50_000,
    footprint_fill_s_max=3.0,
)
