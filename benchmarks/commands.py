"""Measures the processor time of every command, on raftkv and on one redis-server, and finds commands that are
unusually slow.

One raftkv member and one redis-server have the same keys and get the same pipelines. A command's factor is the member's
processor time divided by redis-server's. GET and SET have a factor above 1, too, because the member is written in
Python. A command whose factor is more than `BEHIND_MAX` times that of GET and SET has a problem of its own::

    python -m benchmarks.commands                 # in pipelines of 200: the time is nearly all for the commands
    python -m benchmarks.commands --pipeline 1    # one after the other, as most clients send them
"""

from __future__ import annotations

import sys
import tempfile
from collections.abc import Iterable
from pathlib import Path
from statistics import median
from typing import Annotated, Final

import hiredis
import typer
from rich.console import Console
from rich.progress import track
from rich.table import Table

from benchmarks.processes import ServerProcess, free_ports
from benchmarks.resp import RespClient, ask

BEHIND_MAX: Final = 5.0
PIPELINE: Final = 200
CPU_S: Final = 0.03
TURNS_MIN: Final = 15
"""Each server executes each line in at least so many turns, and for so much processor time."""

PREPARATION: Final = (
    "FLUSHALL",
    "MSET a value b other n 100 f 1.5 long " + "x" * 10_000,
    "SETRANGE bits1 9999 x",
    "SETRANGE bits2 9999 y",
    "PFADD hll1 " + " ".join(f"e{i}" for i in range(1000)),
    "PFADD hll2 " + " ".join(f"f{i}" for i in range(1000)),
    "HSET h " + " ".join(f"f{i} {i}" for i in range(100)),
    "RPUSH l " + " ".join(f"e{i}" for i in range(1000)),
    "SADD s1 " + " ".join(f"e{i}" for i in range(100)),
    "SADD s2 " + " ".join(f"e{i}" for i in range(50, 150)),
    "SADD big " + " ".join(f"e{i}" for i in range(5000)),
    "ZADD z1 " + " ".join(f"{i} e{i}" for i in range(200)),
    "ZADD z2 " + " ".join(f"{i} e{i}" for i in range(100, 300)),
    "GEOADD g " + " ".join(f"{i / 10} {i / 10} p{i}" for i in range(200)),
    *(f"XADD x {i}-1 field value" for i in range(1, 501)),
    "XGROUP CREATE x group 0",
    "XREADGROUP GROUP group ann COUNT 100 STREAMS x >",
)

LINES: Final = """
GET a
SET a value
PING
ECHO text
APPEND ap x; DEL ap
DECR n
INCR n
INCRBY n 5
INCRBYFLOAT f 0.5
GETDEL d; SET d 1
GETEX a
GETRANGE long 10 20
GETSET a value
LCS a b
MGET a b n
MSET a 1 b 2
MSETNX a 1 b 2
PSETEX p 100000 x
SETEX p 100 x
SETNX a x
SETRANGE long 5 abc
STRLEN a
SUBSTR long 1 5
SET a value EX 100 GET
BITCOUNT bits1
BITCOUNT bits1 10 20
BITFIELD bits1 SET u8 100 7 GET i5 3 INCRBY u4 8 1
BITFIELD_RO bits1 GET u8 100
BITOP AND dest bits1 bits2
BITOP XOR dest bits1 bits2
BITOP NOT dest bits1
BITPOS bits1 1
GETBIT bits1 100
SETBIT bits1 100 1
PFADD hll1 e5
PFADD hll1 new; PFADD hll1 new2
PFCOUNT hll1
PFCOUNT hll1 hll2
PFMERGE dest hll1 hll2
COPY a copy REPLACE
DEL nothing
DUMP h
EXISTS a b
EXPIRE a 1000
EXPIREAT a 4102444800
EXPIRETIME a
KEYS nothing*
OBJECT ENCODING h
PERSIST a
PEXPIRE a 1000000
PTTL a
RANDOMKEY
RENAME a r; RENAME r a
SCAN 0
SCAN 0 MATCH x* COUNT 100
SORT l LIMIT 0 10 ALPHA
SORT_RO s1 ALPHA
TOUCH a b
TTL a
TYPE a
UNLINK nothing
HDEL h x; HSET h x 1
HEXISTS h f1
HGET h f1
HGETALL h
HINCRBY h f1 1
HINCRBYFLOAT h f2 1.5
HKEYS h
HLEN h
HMGET h f1 f2 f3
HMSET h f1 1 f2 2
HRANDFIELD h
HRANDFIELD h 5 WITHVALUES
HSCAN h 0
HSET h f1 1
HSETNX h f1 1
HSTRLEN h f1
HVALS h
LINDEX l 500
LINSERT l BEFORE e5 x; LREM l 1 x
LLEN l
LMOVE l l LEFT RIGHT
LMPOP 1 l LEFT COUNT 2; RPUSH l a b
LPOP l; LPUSH l e0
LPOS l e500
LPUSHX l x; LPOP l
LRANGE l 0 99
LRANGE l 0 599
LREM l 0 nothing
LSET l 5 x
LTRIM l 0 -1
RPOP l; RPUSH l x
RPOPLPUSH l l
SADD s1 e5
SADD s1 new; SREM s1 new
SCARD s1
SDIFF s1 s2
SDIFFSTORE dest s1 s2
SINTER s1 s2
SINTERCARD 2 s1 s2
SINTERSTORE dest s1 s2
SISMEMBER s1 e5
SMEMBERS s1
SMISMEMBER s1 e5 e6
SMOVE s1 s3 e5; SMOVE s3 s1 e5
SPOP big; SADD big x
SRANDMEMBER s1
SRANDMEMBER s1 5
SRANDMEMBER s1 -5
SSCAN s1 0
SUNION s1 s2
SUNIONSTORE dest s1 s2
ZADD z1 5 e5
ZADD z1 500 new; ZREM z1 new
ZCARD z1
ZCOUNT z1 10 50
ZDIFF 2 z1 z2
ZDIFFSTORE dest 2 z1 z2
ZINCRBY z1 1 e5
ZINTER 2 z1 z2
ZINTERCARD 2 z1 z2
ZINTERSTORE dest 2 z1 z2
ZLEXCOUNT z1 - +
ZMPOP 1 z1 MIN; ZADD z1 0 e0
ZMSCORE z1 e1 e2
ZPOPMAX z1; ZADD z1 1000 e199
ZPOPMIN z1; ZADD z1 0 e0
ZRANDMEMBER z1
ZRANDMEMBER z1 5 WITHSCORES
ZRANGE z1 0 20
ZRANGE z1 0 -1 WITHSCORES
ZRANGE z1 10 50 BYSCORE LIMIT 0 10
ZRANGEBYSCORE z1 10 50
ZRANGESTORE dest z1 0 20
ZRANK z1 e50
ZREMRANGEBYRANK z1 1000 2000
ZREMRANGEBYSCORE z1 5000 6000
ZREVRANGE z1 0 20
ZREVRANK z1 e50
ZSCAN z1 0
ZSCORE z1 e5
ZUNION 2 z1 z2
ZUNIONSTORE dest 2 z1 z2
GEOADD g 1.5 1.5 p5
GEODIST g p1 p2
GEOHASH g p1 p2
GEOPOS g p1 p2
GEOSEARCH g FROMLONLAT 5 5 BYRADIUS 200 km
GEOSEARCHSTORE dest g FROMMEMBER p50 BYBOX 300 300 km
XADD new * field value
XADD new MAXLEN ~ 1000 * field value
XADD new MAXLEN 1000 * field value
XLEN x
XRANGE x - + COUNT 100
XREVRANGE x + - COUNT 1
XREAD COUNT 100 STREAMS x 0
XREAD COUNT 1 STREAMS x 250
XGROUP SETID x group 200; XREADGROUP GROUP group bob NOACK COUNT 100 STREAMS x >
XREADGROUP GROUP group ann COUNT 10 STREAMS x 0
XACK x group 400-1
XPENDING x group
XPENDING x group - + 10
XCLAIM x group ann 0 5-1
XAUTOCLAIM x group bob 1000000 0 COUNT 10
XDEL x 1000-1
XTRIM x MAXLEN 500
XINFO STREAM x
MULTI; INCR n; GET a; EXEC
WATCH a; UNWATCH
SELECT 1; SELECT 0
DBSIZE
TIME
CLIENT ID
CLIENT GETNAME
CONFIG GET maxmemory
COMMAND COUNT
COMMAND INFO get
INFO server
""".strip().splitlines()
"""The commands of one line are sent together. They are separated by `;`."""


class Server:
    """A server process and a client of it."""

    def __init__(self, argv: list[str], port: int, directory: Path) -> None:
        directory.mkdir()
        self.process = ServerProcess(argv, directory / "log", directory)
        self.process.start()
        while ask(port, "SET", "a", "1") != b"OK" and self.process.alive:
            pass
        self.client = RespClient(port, timeout_s=60)


def costs_us(line: str, pipeline: int, servers: tuple[Server, Server]) -> tuple[float, float]:
    """Return the processor time that each server needs for `line`, in microseconds. `pipeline`: how often the line is
    sent before the replies are read.

    A machine may change its speed at any time. So the servers take turns, and the result is the median of the turns.
    """
    commands = [part.split() for part in line.split(";")]
    data = b"".join(hiredis.pack_command(tuple(words)) for words in commands) * pipeline  # type: ignore[arg-type]
    spent_s: tuple[list[float], list[float]] = [], []
    while len(spent_s[0]) < TURNS_MIN or min(map(sum, spent_s)) < CPU_S:
        for server, turns in zip(servers, spent_s, strict=True):
            began_s = server.process.cpu_seconds()
            server.client.pipeline(data, pipeline * len(commands))
            turns.append(server.process.cpu_seconds() - began_s)
    ours_s, theirs_s = map(median, spent_s)
    return ours_s / pipeline * 1e6, theirs_s / pipeline * 1e6


def factors(lines: Iterable[str], pipeline: int, member: Server, redis: Server) -> dict[str, tuple[float, float]]:
    """Line -> (microseconds of the member, of redis-server)."""
    found = {}
    for line in lines:
        for server in (member, redis):
            for each in PREPARATION:
                reply = server.client.command(*each.split())
                assert not isinstance(reply, hiredis.ReplyError), (each[:50], reply)
        found[line] = costs_us(line, pipeline, (member, redis))
    return found


def main(
    names: Annotated[list[str] | None, typer.Argument(help="Only these commands.")] = None,
    pipeline: Annotated[int, typer.Option(min=1, help="How many times a line is sent together.")] = PIPELINE,
) -> None:
    """Compare the processor time of every command with redis-server's. The exit code is 1 if one is far behind."""
    chosen = [line for line in LINES if not names or line.split()[0] in names or line in LINES[:2]]
    with tempfile.TemporaryDirectory() as name:
        port, peer_port, redis_port = free_ports(3)
        directory = Path(name)
        member_argv = [sys.executable, "-m", "raftkv", "serve", "--port", str(port), "--peer-port", str(peer_port)]
        member = Server([*member_argv, "--storage-fsync", "off"], port, directory / "raftkv")
        redis = Server(["redis-server", "--port", str(redis_port), "--save", ""], redis_port, directory / "redis")
        try:
            found = factors(track(chosen, "measuring", disable=not sys.stdout.isatty()), pipeline, member, redis)
        finally:
            member.process.stop()
            redis.process.stop()
    usual = max(found[line][0] / found[line][1] for line in LINES[:2])
    table = Table("command", "raftkv us", "redis us", "factor", f"of GET/SET's ({usual:.1f})", box=None)
    late = 0
    for line, (ours_us, theirs_us) in sorted(found.items(), key=lambda each: -each[1][0] / each[1][1]):
        behind = ours_us / theirs_us / usual
        late += behind > BEHIND_MAX
        style = "red" if behind > BEHIND_MAX else None
        table.add_row(line, f"{ours_us:.1f}", f"{theirs_us:.2f}", f"{behind * usual:.1f}", f"{behind:.1f}", style=style)
    Console(width=None if sys.stdout.isatty() else 120).print(table)
    raise typer.Exit(int(late > 0))


if __name__ == "__main__":
    typer.run(main)
