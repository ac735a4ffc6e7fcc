"""Scripts use an undeclared key of their prefix, while the operator makes this prefix whole, moves it and spreads it.

They run alone, and in transactions that also count in a total outside the prefix. If the undeclared key is refused,
they count in a declared one.

whole prefix       The undeclared key is refused only while the prefix is spread.
all or nothing     The counters of the prefix add up to the total, also in a restored backup.
exactly once       The total shows that no transaction is lost or repeated.
"""

from math import inf
from typing import Any, Final

from raftkv.commands.command import READ, WRITE
from raftkv.commands.refusals import undeclared_key
from tests.simulator.member import SimulatedMember
from tests.simulator.workloads.backups import read_from_backup
from tests.simulator.workloads.base import Steps, Tally, Testbed, Workload

PREFIX: Final = "prefixes:"
DECLARED: Final = f"{PREFIX}declared"
UNDECLARED: Final = f"{PREFIX}undeclared"

_SCRIPT: Final = f"""
redis.call('INCRBY', KEYS[1], ARGV[1])
if type(redis.pcall('INCR', '{UNDECLARED}')) ~= 'number' then return 0 end
redis.call('DECR', KEYS[1])
return 1
"""
_REWRITE: Final = "for _, key in ipairs(KEYS) do redis.call('INCRBY', key, 0) end"

_REFUSED: Final = undeclared_key(UNDECLARED.encode()).text
"""A script that runs on copies of its keys is refused as a whole if its prefix has meanwhile become whole."""


class PrefixWorkload(Workload):
    kind = "prefixes"
    expected_errors = ("OOM", _REFUSED)

    def __init__(self, testbed: Testbed) -> None:
        super().__init__(testbed)
        self._spread_ms = -inf
        """When a shard has last known the prefix as spread."""

    def start(self) -> None:
        self._totals = [f"total:{self.random.randrange(1000)}:{number}" for number in range(2)]
        self._reads = [f"GET {key}" for key in (DECLARED, UNDECLARED, *self._totals)]
        self._tally = Tally()
        self.repeat(self._count, clients=2)
        self.repeat(self._run_alone, pause_ms_max=60)
        self.repeat(self._rewrite)
        self.repeat(self._read)
        if "wall_jump" not in self.scenario.faults:
            self.repeat(self._back_up, pause_ms_max=1000)

    def _script(self, amount: int) -> str:
        """With keys of two slots, it has no slot to lock while the prefix is spread."""
        keys = self.random.choice((f"1 {DECLARED}", f"2 {DECLARED} {PREFIX}unused"))
        return f'EVAL "{_SCRIPT}" {keys} {amount}'

    def _count(self) -> Steps[None]:
        sent_ms = self._note_placement()
        answer = yield from self.multi(WRITE, [self._script(1), *(f"INCR {key}" for key in self._totals)])
        if answer.reply == ("error", _REFUSED):
            self._check_reach(answer.reply, sent_ms)
            return
        self._tally.add(answer)
        if answer.is_ok:
            self._check_reach(answer.reply[0], sent_ms)

    def _run_alone(self) -> Steps[None]:
        sent_ms = self._note_placement()
        answer = yield from self.call(WRITE, self._script(0))
        if answer.is_ok or answer.reply == ("error", _REFUSED):
            self._check_reach(answer.reply, sent_ms)

    def _rewrite(self) -> Steps[None]:
        """It writes its copy back, and so would undo a script that has ignored its lock."""
        yield from self.call(WRITE, f'EVAL "{_REWRITE}" 3 {UNDECLARED} {" ".join(self._totals)}')

    def _read(self) -> Steps[None]:
        answer = yield from self.multi(READ, self._reads)
        if answer.is_ok:
            self._check_sum(answer.reply)

    def _back_up(self) -> Steps[None]:
        if (replies := (yield from read_from_backup(self, self._reads))) is not None:
            self._check_sum(replies)

    def verify(self) -> Steps[None]:
        self._check_sum((yield from self.read_finally(self._reads)))
        yield from self._tally.verify(self, self._totals)

    def _check_sum(self, replies: list[Any]) -> None:
        declared, undeclared, *totals = (int(reply or 0) for reply in replies)
        self.require_equal([declared + undeclared, *totals], "all or nothing")

    def _check_reach(self, reply: object, sent_ms: float) -> None:
        if self._spread_ms < sent_ms:
            self.require(reply == 1, "whole prefix", f"a script replied {reply}")

    def between_entries(self, member: SimulatedMember) -> None:
        self._note_placement()

    def _note_placement(self) -> float:
        """Return the time."""
        owners = (table.owner_of(self.database) for table in self.testbed.between.tables.values())
        if not all(owner.is_whole(PREFIX.encode()) for owner in owners):
            self._spread_ms = self.now_ms
        return self.now_ms
