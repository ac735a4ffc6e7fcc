"""Two copies of a value of each type, in different shards. Each transaction does the same to both.

equal copies       Both copies give the same replies. So all shards execute the same transactions in the same order.
exactly once       A counter in each transaction shows that none is lost or repeated.
"""

from typing import Final

from raftkv.commands.command import READ, WRITE
from tests.simulator.workloads.base import Steps, Tally, Workload

COMMANDS: Final = {
    "GET {key}": ("APPEND {key} {n}", "SETRANGE {key} 2 {n}", "GETDEL {key}"),
    "BITCOUNT {key}": ("SETBIT {key} {n} 1", "BITFIELD {key} INCRBY u8 0 {n}"),
    "PFCOUNT {key}": ("PFADD {key} {n}",),
    "HMGET {key} a b": ("HSET {key} a {n}", "HINCRBY {key} b {n}", "HDEL {key} a"),
    "LRANGE {key} 0 -1": ("RPUSH {key} {n} x", "LPOP {key}", "LMOVE {key} {key} LEFT RIGHT"),
    "SORT_RO {key}": ("SADD {key} {n}", "SREM {key} {n}"),
    "ZRANGE {key} 0 -1 WITHSCORES": ("ZADD {key} {n} m{n}", "ZINCRBY {key} {n} m", "ZPOPMIN {key}"),
    "GEOHASH {key} place": ("GEOADD {key} {n} 10 place",),
    "XRANGE {key} - +": ("XADD {key} 1-* field {n}", "XTRIM {key} MAXLEN 2"),
}
"""The read of a type -> its writes."""


class DataTypeWorkload(Workload):
    kind = "types"

    def start(self) -> None:
        self._copies = {read: self.new_keys(2) for read in COMMANDS}
        self._counters = self.new_keys(2)
        self._tally = Tally()
        self.repeat(self._write, clients=3)
        self.repeat(self._read)

    def _write(self) -> Steps[None]:
        lines = [f"INCR {key}" for key in self._counters]
        for read in self.random.sample(list(COMMANDS), 2):
            write, number = self.random.choice(COMMANDS[read]), self.random.randrange(20)
            lines += [write.format(key=key, n=number) for key in self._copies[read]]
        answer = yield from self.multi(WRITE, lines)
        self._tally.add(answer)
        if answer.is_ok:
            self._compare(lines, answer.reply)

    def _read(self) -> Steps[None]:
        lines = self._reading(self.random.sample(list(COMMANDS), 3))
        answer = yield from self.multi(READ, lines)
        if answer.is_ok:
            self._compare(lines, answer.reply)

    def verify(self) -> Steps[None]:
        lines = self._reading(list(COMMANDS))
        self._compare(lines, (yield from self.read_finally(lines)))
        yield from self._tally.verify(self, self._counters)

    def _reading(self, reads: list[str]) -> list[str]:
        return [read.format(key=key) for read in reads for key in self._copies[read]]

    def _compare(self, lines: list[str], replies: list[object]) -> None:
        self.require(replies[::2] == replies[1::2], "equal copies", f"{lines} replied {replies}")
