"""Routes, and the keys that a script may use, equal those of 0.7.0, which looked at each command and key alone."""

from random import Random

import pytest

from raftkv.commands.keys import SLOTS
from raftkv.machine.envelope import Envelope
from raftkv.machine.internal_commands import exec_command, watch_command
from raftkv.redis.scripting.host import sha_of
from tests.faults.topology import ROOT, check_out
from tests.redis_machine import placement_player
from tests.support.releases import played_by

pytestmark = pytest.mark.long

CASES = 150
CALL_EACH = b"""
local replies = {}
for at, line in ipairs(ARGV) do
    local words = {}
    for word in string.gmatch(line, '([^ ]*) ') do words[#words + 1] = word end
    replies[at] = redis.pcall(unpack(words))
end
return replies"""


class Case:
    """Keys are short and begin alike, so that prefixes nest and tags meet."""

    def __init__(self, seed):
        self.chance = chance = Random(seed)
        self.prefixes = sorted({self.text(1, 4) for _ in range(chance.choice([0, 1, 3, 5]))})
        self.starts = [*self.prefixes, b"{a}", b"a{b}", b"", b"x" * 300 + b"{a}"]

    def text(self, least, most):
        return b"".join(self.chance.choices([b"a", b"b", b"{", b"}", b"{a}"], k=self.chance.randint(least, most)))

    def runs(self):
        first, second = self.chance.sample([1, 2], 2)
        return ((SLOTS, first),) if self.chance.random() < 0.6 else ((SLOTS // 2, first), (SLOTS // 2, second))

    def keys(self, count, start):
        starts = [start if self.chance.random() < 0.85 else self.chance.choice(self.starts) for _ in range(count)]
        return [each + self.text(0, 2) for each in starts]

    def command(self, start):
        one, two = self.keys(2, start)
        simple = [[b"GET", one], [b"set", one, two], [b"DEL", one, two], [b"MSET", one, b"1", two, b"2"]]
        others = [[b"RENAME", one, two], [b"SORT", one, b"BY", two + b"*"], [b"KEYS", one + b"*"], [b"DBSIZE"]]
        malformed = [[b"MSET", one, b"1", two], [b"GET"], [b"Get", one], [b"GET", one, two]]
        return self.chance.choice(self.chance.choice([simple] * 6 + [others, malformed]))

    def script_call(self, start):
        chance = self.chance
        keys = self.keys(chance.choice([0, 1, 1, 2, 3, 12, 100]), start)
        count = chance.choice(
            [b"%d" % len(keys)] * 12 + [b"0%d" % len(keys), b"%d" % (len(keys) + 2), b"-1", b"x", b""]
        )
        name = chance.choice([b"EVALSHA", b"evalsha", b"evalsha_ro", b"EVAL", b"FCALL"])
        script = b"return 1" if name == b"EVAL" else sha_of(chance.choice([CALL_EACH] * 5 + [b"return 1"]))
        envelope = Envelope([name, script, count, *keys, *self.keys(chance.randrange(2), b"")])
        envelope.permissions = chance.choice([None, None, b"rules"])
        envelope.shard = chance.choice([None] * 20 + [2])
        return envelope.encode()

    def commands(self, start):
        kinds = self.chance.choices([self.command, self.script_call], k=self.chance.randint(1, 3))
        return [kind(start) for kind in kinds]

    def transaction(self, start, database):
        queued = self.chance.choice([self.commands(start)] * 10 + [[], [[b"FLUSHALL"]], [[]]])
        databases = {at: self.chance.choice([database] * 10 + [1]) for at in range(len(queued))}
        watched = [
            (self.chance.choice([database] * 5 + [2]), key, 1) for key in self.keys(self.chance.randrange(2), start)
        ]
        return exec_command(queued, {at: number for at, number in databases.items() if number}, watched)

    def batch(self):
        start, database = self.chance.choice(self.starts), self.chance.choice([0, 0, 0, 1])
        transactions = [self.transaction(start, database) for _ in range(self.chance.randint(1, 2))]
        watch = Envelope(watch_command(self.keys(2, start)), is_provisional=self.chance.random() < 0.5).encode()
        commands = self.chance.choice([self.commands(start), transactions] * 3 + [[watch]])
        return commands, dict.fromkeys(range(len(commands)), database) if database else {}

    def script(self):
        start = self.chance.choice(self.starts)
        keys = self.keys(self.chance.randrange(4), start)
        lines = [b" ".join([*self.command(start), b""]) for _ in range(6)] + [b"GET %b " % key for key in keys]
        return [b"EVAL", CALL_EACH, b"%d" % len(keys), *keys, *self.chance.sample(lines, len(lines))]

    def drawn(self):
        owner = self.runs(), tuple((prefix, self.runs()) for prefix in self.prefixes)
        if not self.prefixes:
            owner = ((SLOTS // 2, 1), (SLOTS // 2, 2)), ()
        return *owner, [self.batch() for _ in range(40)], [self.script() for _ in range(20)]


def test_routes_and_reach_are_those_of_0_7_0(monkeypatch):
    cases = [Case(seed).drawn() for seed in range(CASES)]
    inputs = [each for *_, batches, scripts in cases for each in (*batches, *scripts)]
    released = played_by(placement_player, check_out("0.7.0"), CALL_EACH, cases)
    for is_pure in "01":
        monkeypatch.setenv("RAFTKV_PURE", is_pure)
        for sent, old, new in zip(inputs, released, played_by(placement_player, ROOT, CALL_EACH, cases), strict=True):
            assert new == old, sent
