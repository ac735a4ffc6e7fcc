"""Clients that send a new script once with EVAL, and then call it with EVALSHA for keys of other shards.

one script cache   EVALSHA finds the script of any earlier EVAL, wherever its key is or has moved. Only outside of a
                   transaction may it get NOSCRIPT, and only while a shard is unavailable.
all or nothing     A transaction runs its scripts in all shards or in none.
"""

from hashlib import sha1
from itertools import count

from raftkv.commands.command import WRITE
from tests.simulator.history import Outcome, outcome_of
from tests.simulator.workloads.base import Steps, Tally, Workload, is_error


class ScriptWorkload(Workload):
    kind = "scripts"
    expected_errors = ("NOSCRIPT", "OOM")

    def start(self) -> None:
        self._counters = self.new_keys(3)
        self._others = self.new_keys(3)
        self._tally = Tally()
        self._numbers = count()
        self._loaded: list[str] = []
        self.repeat(self._load_in_transaction, pause_ms_max=400)
        self.repeat(self._load_in_pipeline, pause_ms_max=400)
        self.repeat(self._call_loaded)

    def _new_script(self, keys: list[str]) -> tuple[str, list[str]]:
        """Return its SHA-1, and a call for each key."""
        text = f"return redis.call('INCR', KEYS[1]) -- {next(self._numbers)}"
        sha = sha1(text.encode(), usedforsecurity=False).hexdigest()
        first, *others = self.random.sample(keys, len(keys))
        return sha, [f'EVAL "{text}" 1 {first}', *(f"EVALSHA {sha} 1 {key}" for key in others)]

    def _load_in_transaction(self) -> Steps[None]:
        sha, lines = self._new_script(self._counters)
        if (yield from self._increment_counters(lines)):
            self._loaded.append(sha)

    def _load_in_pipeline(self) -> Steps[None]:
        sha, lines = self._new_script(self._others)
        if (yield from self._send_plain(lines[: self.random.choice((1, len(lines)))])):
            self._loaded.append(sha)

    def _call_loaded(self) -> Steps[None]:
        if not self._loaded:
            return
        sha = self.random.choice((self._loaded[-1], self.random.choice(self._loaded)))
        if self.random.random() < 0.5:
            yield from self._increment_counters([f"EVALSHA {sha} 1 {key}" for key in self._counters])
        else:
            yield from self._send_plain([f"EVALSHA {sha} 1 {self.random.choice(self._others)}"])

    def _send_plain(self, lines: list[str]) -> Steps[bool]:
        """Return whether the first command was executed."""
        answers = yield from self.pipeline(WRITE, lines)
        if self.is_undisturbed:
            self._require_found(lines, [answer.reply for answer in answers])
        return answers[0].is_ok

    def _increment_counters(self, lines: list[str]) -> Steps[bool]:
        """Return whether the transaction was executed."""
        answer = yield from self.multi(WRITE, lines)
        if answer.is_ok and all(outcome_of(reply) is Outcome.NOT_DONE for reply in answer.reply):
            return False  # within one shard, each script finds out by itself that memory is full
        self._tally.add(answer)
        if answer.is_ok:
            self._require_found(lines, answer.reply)
            self.require_equal(answer.reply, "all or nothing")
        return answer.is_ok

    def _require_found(self, lines: list[str], replies: list[object]) -> None:
        is_missing = is_error(replies) or any(map(is_error, replies))
        self.require(not is_missing, "one script cache", f"{lines} replied {replies}")

    def verify(self) -> Steps[None]:
        return self._tally.verify(self, self._counters)
