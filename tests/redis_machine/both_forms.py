"""Execute random commands on small collections, and print everything that a client or another member could see.

    python -m tests.redis_machine.both_forms SEED

The output must be the same with RAFTKV_PURE=1, which packs nothing and has no tables (`tests/test_compiled_packed.py`).
"""

import sys
from collections.abc import Iterator
from itertools import islice
from random import Random
from zlib import crc32

from raftkv import compiled
from raftkv.commands.command import Kind
from raftkv.machine.interface import ReadContext, Waiter, changes_of
from raftkv.machine.internal_commands import configure_command, exec_command, watch_command
from raftkv.redis import snapshot
from raftkv.redis.engine import database, tables
from raftkv.redis.engine.thresholds import Thresholds
from raftkv.redis.handlers import costs
from raftkv.redis.machine import RedisMachine
from raftkv.redis.registry import COMMANDS
from raftkv.wire.resp_encode import encode
from tests.redis_machine.casework import START_MS, context, write_without_undo

# H, S, Z, L: a key that is mostly a hash, a set, a sorted set or a list. K: any key. N: a name. V: a value. I: an
# integer. F: a score. C: a count. R: a rank. The words behind "*" come several times.
DIRECT = """
hset H * N V; hset H N V; hset H N V N; hmset H * N V; hincrby H N I; hdel H * N; hget H N; hmget H * N; hgetall H
hexists H N; hlen H; sadd S * N; sadd S * I; sadd S I; srem S * N; srem S * I; sismember S N; scard S; zadd Z F N
zadd Z F N; zrem Z * N; zscore Z N; zcard Z; lpush L * V; rpush L * V; rpush L V; lpop L; rpop L; llen L; smembers S
zincrby Z I N; zrange Z R R; zrevrange Z R R withscores; zrange Z R R rev; zrangebyscore Z R R; lrange L R R
hkeys H; hvals H; hstrlen H N; hscan H 0; hscan H 0 count I; hscan H C novalues; hpttl H fields 1 N; httl H fields C * N
hrandfield H; lindex L R; zrank Z N; zrevrank Z N; zrange Z R R rev withscores; zrevrange Z R R rev; zrevrange Z R R
"""
OTHERS = """
hsetnx H N V; hincrbyfloat H N F; hscan H 0 match N; hrandfield H C; spop S; spop S C; smove S S N
srandmember S C; sscan S 0; sunionstore S S S; sinter S S; zadd Z * F N; zincrby Z F N; zrange Z 0 -1 withscores
zpopmin Z; zrandmember Z C; zscan Z 0; zunionstore Z 2 Z S; lpop L C; lmove L L left right
ltrim L 1 C; lset L 0 V; sort L alpha by h*->1 get h*->2 get s*->1; sort S alpha store L; object encoding K; dump K
type K; exists K K; mget K K; get K; set K V; del K; rename K K; copy K K replace; move K 1; pexpire K 50; pttl K
scan 0 type hash; swapdb 0 1; hpexpire H 50 fields 1 N; hpersist H fields 1 N; hsetex H px 50 fields 1 N V
hgetdel H fields 1 N; hgetex H px 50 fields 1 N; zrank Z N withscore; lmovem L L left right count C bulk
sunioncard 2 S S; sdiffcard 2 S S; zinter 3 Z S Z; zdiff 3 Z Z S; set K V nx; msetnx K V K V; strlen K; xlen K
zrangebylex Z - +; zlexcount Z [1 +; zcount Z F F; zmscore Z * N; smismember S * N; lpos L V; lpushx L V; sdiff S S
georadius Z 0 0 20000 km; geopos Z N; zadd Z xx ch F N; zadd Z gt incr F N; srandmember S; zrandmember Z; sort Z
ltrim L R -2; lrem L R V; linsert L after V V; lpos L V rank R count C; lmpop 2 L L right count C; zpopmax Z C
zremrangebyscore Z F F; zremrangebyrank Z R R; zremrangebylex Z [1 (3; zmpop 2 Z Z max count C; zrangestore Z Z R R
zmove Z Z min; zmove Z Z max count C; zmove Z Z byscore F F; zmovemember Z Z members 2 N N; sismember S N xx
saddex S px 50 members 1 N; saddex S members 2 N N; spexpire S 50 members 1 N; spersist S members 1 N
sdiffstore S S S; sinterstore S S S; hsetex H fields 1 N V; sscan S 2000000000 count C; blpop L L 0; bzpopmax Z 0
"""
# X: mostly a stream. T: an ID. B: a larger count. "^" stands for the ID "*".
STREAMS = """
xadd X ^ a V; xadd X ^ a V; xadd X ^ a V; xadd X ^ a V; xadd X ^ a I; xadd X ^ * N V; xadd X maxlen B ^ a V
xadd X maxlen ~ B ^ a V; xadd X minid ~ T ^ a V; xadd X minid T ^ a V; xdel X * T; xrange X T +; xrange X T T count C
xrevrange X + - count C; xrevrange X T - count B; xread count C streams X T; xread streams X +; xinfo stream X; dump X
xgroup create X g 0; xreadgroup group g N count C streams X >; xreadgroup group g N streams X 0; xack X g * T
xclaim X g N 0 * T; xautoclaim X g N 0 T count C; xtrim X maxlen B acked; xtrim X maxlen ~ B limit B; copy X X replace
"""
WAITING = "blpop L L 0; blmove L L left right 0; bzpopmin Z 0; blmovem L L left right 0 exactly 2 obo; bzmove Z Z min 0"

KEYS = {letter: [b"%b%d" % (letter.lower().encode(), number) for number in range(1, 4)] for letter in "HSZLX"}
ALL_KEYS = [key for keys in KEYS.values() for key in keys]
INTEGERS = b"0 1 2 3 -1 -0 01 +1 - 1a 9223372036854775807 9223372036854775808 -9223372036854775808".split()
INTEGERS += [b"-9223372036854775809", b"18446744073709551617"]
ODD = [b"", b"\0", b"a\xff", b"b\xff", *(b"x" * length for length in (64, 65, 254, 255, 255, 256))]
SCORES = b"0 -0 1 -1 1.5 inf -inf 1e300 nan".split()

EMPTY_PARTS = (0, b"\x90")
STORING = b"local reply = redis.pcall(unpack(ARGV)) redis.call('SET', 'reply', cmsgpack.pack(reply)) return reply"


def word(chance: Random, template: str, odd_share: float = 0.06) -> bytes:
    is_odd = chance.random() < odd_share
    if template in KEYS or template == "K":
        return chance.choice(ALL_KEYS if is_odd or template == "K" else KEYS[template])
    if template in ("N", "V") and is_odd:
        return chance.choice(ODD + INTEGERS)
    if template in ("I", "R") and chance.random() < 0.2:
        return chance.choice(INTEGERS)
    if template == "T":
        return b"%d-%d" % (START_MS + chance.randrange(chance.choice((5, 40))), chance.randrange(8))
    if template == "B":
        return b"%d" % chance.randrange(chance.choice((20, 300, 300)))
    if template == "R":
        return b"%d" % chance.randint(-4, 4)
    if template in ("N", "V", "I", "C"):
        return b"%d" % chance.randrange(chance.choice((4, 4, 100, 10_000)))
    return chance.choice(SCORES) if template == "F" else template.replace("^", "*").encode()


def command(chance: Random, templates: str) -> list[bytes]:
    once, _, repeated = chance.choice(templates.strip().replace("\n", ";").split(";")).partition(" * ")
    times = chance.choice((1, 1, 1, 2, 2, 3, 30, 200))
    return [word(chance, each) for each in once.split()] + [
        word(chance, each, 0.06 if times <= 30 else 0.001) for each in repeated.split() * times
    ]


def digest(replies) -> str:
    encoded = b"".join(encode(reply, resp3=True) for reply in replies)
    return f"{crc32(encoded):08x} {encoded[:60]!r}"


def run(chance: Random, entries: int, *, has_streams: bool) -> Iterator[str]:
    """Yield a line for each thing that can be seen of a new machine."""
    keys_max = chance.choice((0, 5, 32_768))
    tables.DICT_KEYS_MAX = keys_max if compiled.module("table") else sys.maxsize
    costs._FREE_KEYS = chance.choice((0, 100))
    snapshot.SLICE_KEYS_MAX = snapshot.SLICE_LISTED_MAX = chance.choice((2, 512))
    machine, time_ms, watched, parts, walk = RedisMachine(), START_MS, [], [], ()
    if chance.random() < 0.3:
        changes_of(machine).report_events("AKEnm", lambda _channel, _message: None)
        changes_of(machine).report_changes(set(ALL_KEYS))
    if chance.random() < 0.3:
        machine.handle_write(context(0), [configure_command({"notify_stream": b"changes *"})])
    for index in range(1, entries + 1):
        commands = [command(chance, DIRECT if chance.random() < 0.75 else OTHERS) for _ in range(chance.randint(1, 4))]
        if has_streams:  # repeated XADDs are executed together. Time passes slowly, so that random IDs exist.
            commands = [argv for _ in commands for argv in [command(chance, STREAMS)] * chance.choice((1, 1, 1, 9))]
        time_ms += chance.random() < 0.1 if has_streams else chance.choice((0, 1, 20))
        entry, what = context(index, time_ms), chance.random()
        if what < 0.1:
            commands = [[b"eval", STORING, b"0", *argv] for argv in commands]
        elif what < 0.15:
            commands, watched = [exec_command(commands, {}, watched)], []
        elif what < 0.17:
            commands = [watch_command([chance.choice(ALL_KEYS)])]
        elif what < 0.18:
            names = Thresholds.__struct_fields__[6:] if has_streams else Thresholds.__struct_fields__[:5]
            commands = [configure_command({chance.choice(names): chance.choice((0, 3, 600))})]
        elif what < 0.25:
            entry.waiters = [Waiter(ticket, 0, command(chance, WAITING)) for ticket in range(3)]
        if all((spec := COMMANDS.get(argv[0])) and spec.kind is Kind.READ for argv in commands):
            replies = machine.handle_read(ReadContext(time_ms, {}, 0), commands)
        else:
            replies = write_without_undo(machine, entry, commands)
        if 0.15 <= what < 0.17:
            watched.append((0, commands[0][1], replies[0]))
        assert not entry.exceptions, entry.exceptions
        seen = machine.keyspace.budget.units, entry.changed, entry.published, entry.removed
        yield f"{commands!r:.300} {digest(replies)} {digest(map(list, entry.served))} {seen}"

        # A snapshot or a digest is read while the commands go on. The number of its empty parts has no meaning.
        parts += islice(walk, chance.choice((0, 1, 1)))
        if index % 25 == 0:
            yield f"parts {crc32(repr([part for part in (*parts, *walk) if part not in EMPTY_PARTS]).encode())}"
            machine.keyspace.merge_frozen()  # until then, `subexpiry` may count a deleted collection
            yield f"state {machine.state_hash().hex()} {machine.info()}"
            if chance.random() < 0.2:
                machine.restore(iter(list(machine.snapshot())))
            parts, walk = [], chance.choice((machine.snapshot, machine.digests, tuple))()


def main(seed: int) -> None:
    chance = Random(seed)
    for number in range(36):
        database.SWEEP_KEYS_MAX = database.SWEEP_FIELDS_MAX = chance.choice((0, 1000, 1000))  # 0: they stay overdue
        print("\n".join(run(chance, 400, has_streams=number >= 30)))


if __name__ == "__main__":
    main(int(sys.argv[1]))
