"""Workloads that imitate applications. One operation is a sequence of round trips, such as a job from start to end.

The load generator replaces `__client__` with the number of the connection, and `__random__` with a number that it draws
for each operation. `__number__` is the number of a key.
A nil reply fails the operation, so a refused lock or an aborted transaction does not count.
"""

from benchmarks.loadgen import Generator, Step, Workload
from benchmarks.loads import CLIENTS, SCRIPT, evalsha
from benchmarks.resp import ask

ADD_JOB = """
local id = redis.call('INCR', KEYS[1])
redis.call('HSET', 'job:' .. id, 'data', ARGV[1], 'attempts', 0)
redis.call('LPUSH', KEYS[2], id)
redis.call('XADD', KEYS[3], 'MAXLEN', '~', 1000, '*', 'event', 'added', 'job', id)
return id
"""
TAKE_JOB = """
local id = redis.call('RPOPLPUSH', KEYS[1], KEYS[2])
redis.call('SET', 'owner:' .. id, ARGV[1], 'PX', 30000)
redis.call('HINCRBY', 'job:' .. id, 'attempts', 1)
return redis.call('HGETALL', 'job:' .. id)
"""
FINISH_JOB = """
local id = redis.call('RPOP', KEYS[1])
if redis.call('GET', 'owner:' .. id) ~= ARGV[1] then return nil end
redis.call('DEL', 'job:' .. id, 'owner:' .. id)
return redis.call('XADD', KEYS[2], 'MAXLEN', '~', 1000, '*', 'event', 'finished', 'job', id)
"""
COUNT_REQUEST = """
local count = redis.call('INCR', KEYS[1])
if count == 1 then redis.call('PEXPIRE', KEYS[1], ARGV[1]) end
return {count, redis.call('PTTL', KEYS[1])}
"""
UNLOCK = """
if redis.call('GET', KEYS[1]) ~= ARGV[1] then return nil end
return redis.call('DEL', KEYS[1])
"""
JOB_DATA = "x" * 200


def _watch_loop(key: str) -> list[Step]:
    return [
        Step([f"WATCH {key}"], writes=False),
        Step([f"HGETALL {key}"], writes=False),
        Step(["MULTI", f"HSET {key} balance __random__", "EXEC"]),
    ]


STEPS = {
    "queue": [
        Step([f"{evalsha(ADD_JOB)} 3 jobs:id jobs:waiting jobs:events {JOB_DATA}"]),
        Step([f"{evalsha(TAKE_JOB)} 2 jobs:waiting jobs:active:__client__ __random__"]),
        Step([f"{evalsha(FINISH_JOB)} 2 jobs:active:__client__ jobs:events __random__"]),
    ],
    "limiter": [Step([f"{evalsha(COUNT_REQUEST)} 1 requests:__client__ 60000"])],
    "lock": [
        Step(["SET lock:__client__ __random__ NX PX 30000"]),
        Step([f"{evalsha(UNLOCK)} 1 lock:__client__ __random__"]),
    ],
    "transaction": [Step(["MULTI", "INCR visits:__client__", "EXPIRE visits:__client__ 60", "EXEC"])],
    "watch": _watch_loop("account:__client__"),
    "watch-new": _watch_loop("order:__client__:__number__"),
    "xread": [Step(["XREAD STREAMS feed:1 feed:2 0 0"], writes=False)],
}

CACHE_KEYS = 10_000
CACHE_USER = "app on >secret ~cache:* +@read +@write +@connection -@dangerous"
_CACHE_GET = Step(["GET cache:__number__"], writes=False)
_CACHE_SET = Step([f"SET cache:__number__ {'x' * 1024} EX 3600"])

APPLICATIONS = {kind: Workload(steps=steps) for kind, steps in STEPS.items()}
APPLICATIONS["mix"] = Workload(steps=[_CACHE_GET] * 9 + [_CACHE_SET], is_mix=True, login="AUTH app secret")
APPLICATIONS["ping"] = Workload("PING")
APPLICATIONS["publish"] = Workload(f"PUBLISH news {JOB_DATA}")


def prepare_xread(port: int) -> None:
    for stream in ("feed:1", "feed:2") * 5:
        ask(port, "XADD", stream, "*", "field", "value", timeout_s=60)


def prepare_mix(generator: Generator, port: int, keys: int = CACHE_KEYS) -> None:
    """Create the user and the keys of the production mix."""
    ask(port, "ACL", "SETUSER", *CACHE_USER.split(), timeout_s=60)
    fill = Workload(steps=[_CACHE_SET])
    generator.run(port, fill, clients=CLIENTS, pipeline=1, seconds=60, keyspace=keys, requests=keys, sequential=True)


def load_scripts(port: int) -> None:
    """Cache every script that a workload calls with EVALSHA."""
    for script in (SCRIPT, ADD_JOB, TAKE_JOB, FINISH_JOB, COUNT_REQUEST, UNLOCK):
        ask(port, "SCRIPT", "LOAD", script, timeout_s=60)
