"""One client keeps replacing a library whose function replies its version. Others call it in several shards.

one library version   All calls of a transaction reply the same version.
newest library        Without faults, that is at least the version of the last acknowledged FUNCTION LOAD.
"""

from itertools import count
from typing import Final

from raftkv.commands.command import READ, WRITE
from tests.simulator.workloads.base import Steps, Workload, is_error

LIBRARY: Final = """#!lua name=simulated
redis.register_function{function_name='version', callback=function() return %d end, flags={'no-writes'}}"""


class FunctionWorkload(Workload):
    kind = "functions"
    expected_errors = ("ERR Function not found",)

    def start(self) -> None:
        self._versions = count(1)
        self._acknowledged = 0
        self.repeat(self._replace, pause_ms_max=300)
        self.repeat(self._call)

    def _replace(self) -> Steps[None]:
        version = next(self._versions)
        for _ in range(2):
            self.spawn(self._call())
        if (yield from self.call(WRITE, f'FUNCTION LOAD REPLACE "{LIBRARY % version}"')).is_ok:
            self._acknowledged = version

    def _call(self) -> Steps[None]:
        yield from self.sleep_about_a_commit()
        kind, name = self.random.choice(((WRITE, "FCALL"), (READ, "FCALL_RO")))
        oldest = self._acknowledged
        answer = yield from self.multi(kind, [f"{name} version 1 {key}" for key in self.new_keys(3)])
        if not answer.is_ok:
            return
        versions = [0 if is_error(reply) else reply for reply in answer.reply]
        self.require_equal(versions, "one library version")
        if self.is_undisturbed and not self.scenario.faults:
            self.require(
                versions[0] >= oldest, "newest library", f"version {versions[0]} ran after {oldest} was loaded"
            )
