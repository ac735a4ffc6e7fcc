"""Transactions that mix commands on copies (`redis/copies/`) with plain writes, on a few keys of different shards.

Each key has a twin, and all twins share a slot. A transaction repeats each command on the twins, which need no copies.

as in one shard     Keys and twins give the same replies.
consistent backup   They also do in a restored backup.
exactly once        A counter in each transaction shows that none is lost or repeated.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple

from raftkv.commands.command import READ, WRITE
from tests.simulator.workloads.backups import read_from_backup
from tests.simulator.workloads.base import Steps, Tally, Workload

TWIN_TAG: Final = "{twin}"

_INCREMENT: Final = "return redis.call('INCR', KEYS[1])"
_TRANSFER: Final = "return {{redis.call('DECRBY', KEYS[1], ARGV[1]), redis.call('INCRBY', KEYS[2], ARGV[1])}}"


class _Commands(NamedTuple):
    """Those of one type. reads: the first one shows a whole value."""

    reads: tuple[str, ...]
    plain: tuple[str, ...]
    crossing: tuple[str, ...]


TYPES: Final = (
    _Commands(
        ("GET {a}", "LCS {a} {b}"),
        ("INCRBY {a} {n}", "MSET {a} {n} {b} 1", "DEL {a} {b}", f'EVAL "{_INCREMENT}" 1 {{a}}'),
        ("MSETNX {a} {n} {b} {n}", f'EVAL "{_TRANSFER}" 2 {{a}} {{b}} {{n}}'),
    ),
    _Commands(
        ("LRANGE {a} 0 -1",),
        ("RPUSH {a} {n} 6 7 8 9", "LTRIM {a} 1 9"),
        ("LMOVE {a} {b} LEFT RIGHT", "RPOPLPUSH {a} {b}", "LMPOP 2 {a} {b} RIGHT COUNT 2", "SORT {a} STORE {b}"),
    ),
    _Commands(
        ("SMISMEMBER {a} 0 1 2 3 4 5", "SINTERCARD 2 {a} {b}"),
        ("SADD {a} {n} 5", "SREM {a} {n}", "SADDEX {a} EXAT 9999999999 MEMBERS 1 {n}"),
        ("SMOVE {a} {b} {n}", "SMOVE {a} {b} 5", "SUNIONSTORE {a} {b} {c}", "SDIFFSTORE {a} {a} {b}"),
    ),
    _Commands(
        ("ZRANGE {a} 0 -1 WITHSCORES", "ZUNION 2 {a} {b} WITHSCORES"),
        ("ZADD {a} {n} m{n} 1 x 2 y", "ZINCRBY {a} {n} x"),
        (
            "ZUNIONSTORE {a} 2 {b} {c}",
            "ZRANGESTORE {a} {b} 0 2",
            "BZPOPMIN {a} {b} 0",
            "ZMPOP 2 {a} {b} MAX",
            "ZMOVE {a} {b} MAX COUNT 2",
            "ZMOVE {a} {b} BYSCORE 1 2",
            "ZMOVEMEMBER {a} {b} NX MEMBERS 2 x m{n}",
        ),
    ),
    _Commands(
        ("XRANGE {a} - +", "XREAD STREAMS {a} {b} 0 0"),
        ("XADD {a} MAXLEN 3 1-* field {n}", "XGROUP CREATE {a} readers 0 MKSTREAM"),
        ("XREADGROUP GROUP readers reader NOACK COUNT 1 STREAMS {a} {b} > >",),
    ),
)
OF_ANY_TYPE: Final = ("RENAME {a} {b}", "RENAMENX {a} {b}", "COPY {a} {b} REPLACE", "BLESS SET {a} NO-EVICT")
WITH_TTLS: Final = ("EXPIRE {a} 100000000 NX", "PERSIST {a}")


class CopyWorkload(Workload):
    kind = "copies"
    expected_errors = ("ERR no such key", "BUSYGROUP", "NOGROUP", "OOM")

    def start(self) -> None:
        self._keys_of = {commands: self.new_keys(3) for commands in self.random.sample(TYPES, 2)}
        self._counters = self.new_keys(2)
        self._tally = Tally()
        self.repeat(self._write, clients=4)
        self.repeat(self._read, pause_ms_max=300)
        if "wall_jump" not in self.scenario.faults:
            self.repeat(self._back_up, pause_ms_max=1000)

    def _twice(self, template: str, keys: Sequence[str]) -> list[str]:
        """Return the command for the keys, and for their twins."""
        number, names = self.random.randrange(5), list(zip("abc", keys, strict=False))
        return [template.format(n=number, **{name: tag + key for name, key in names}) for tag in ("", TWIN_TAG)]

    def _write(self) -> Steps[None]:
        commands, keys = self.random.choice(list(self._keys_of.items()))
        ttls = commands.plain if "eviction" in self.scenario.workloads else WITH_TTLS
        choices = (commands.crossing, commands.plain, OF_ANY_TYPE, ttls, commands.reads)
        lines = [f"INCR {key}" for key in self._counters]
        for templates in self.random.choices(choices, (5, 4, 2, 2, 1), k=self.random.randint(1, 4)):
            lines += self._twice(self.random.choice(templates), self.random.sample(keys, len(keys)))
        answer = yield from self.multi(WRITE, lines)
        self._tally.add(answer)
        if answer.is_ok:
            self._compare(lines, answer.reply)

    def _reading_all(self) -> list[str]:
        reads = ((commands.reads[0], key) for commands, keys in self._keys_of.items() for key in keys)
        return [line for template, key in reads for line in self._twice(template, [key])]

    def _read(self) -> Steps[None]:
        commands, keys = self.random.choice(list(self._keys_of.items()))
        lines = self._reading_all() + self._twice(commands.reads[-1], keys)
        answer = yield from self.multi(READ, lines)
        if answer.is_ok:
            self._compare(lines, answer.reply)

    def _back_up(self) -> Steps[None]:
        lines = self._reading_all()
        if (replies := (yield from read_from_backup(self, lines))) is not None:
            self._compare(lines, replies, "consistent backup")

    def verify(self) -> Steps[None]:
        lines = self._reading_all()
        self._compare(lines, (yield from self.read_finally(lines)))
        yield from self._tally.verify(self, self._counters)

    def _compare(self, lines: list[str], replies: list[object], rule: str = "as in one shard") -> None:
        of_twins = repr(replies[1::2]).replace(TWIN_TAG, "")
        self.require(repr(replies[::2]) == of_twins, rule, f"{lines} replied {replies}")
