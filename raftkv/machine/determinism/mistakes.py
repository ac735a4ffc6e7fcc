"""The mistakes for which user code is refused, and the edit that each message names."""

from collections.abc import Mapping
from enum import Enum, auto
from typing import Final, NamedTuple

from raftkv.machine.strict import CHANCE, CLOCK


class Cause(Enum):
    CLOCK = auto()
    RANDOM = auto()
    UUID = auto()
    DATA = auto()
    ENVIRONMENT = auto()
    SET = auto()
    UNKNOWN = auto()
    """Two executions of one command have stored different values."""


Edits = Mapping[Cause, str]

_TIMING: Final = "To measure a duration, use time.perf_counter()"
_CACHE: Final = "For a cache, use functools.cache on a function that takes all that it needs as arguments"
_FIX_THE_SEED: Final = "Start this program with the variable PYTHONHASHSEED=0, or use a dict or a list"


def _with_context(context: str, data: str) -> Edits:
    return {
        Cause.CLOCK: f"Use {context}.date, {context}.date_ms or {context}.time_ms. {_TIMING}",
        Cause.RANDOM: f"Use {context}.random",
        Cause.UUID: f"Use {context}.uuid4()",
        Cause.DATA: f"Keep data in {data}. {_CACHE}",
        Cause.ENVIRONMENT: "Pass the value as an option of __init__, and list that in replicated_options",
        Cause.SET: _FIX_THE_SEED,
        Cause.UNKNOWN: f"Take time and random numbers from {context}, and keep counters in fields",
    }


IN_MACHINE: Final = _with_context(
    "self.context", "a field that the class body declares, such as items: raftkv.Map[str, int]"
)
IN_STATE_MACHINE: Final = _with_context("context", "an attribute of the machine, and save it in snapshot")
IN_POST_INIT: Final = dict.fromkeys(
    Cause, "Every member runs __post_init__ when it decodes the value. Do this in the write, or in a default_factory"
)
IN_SETUP: Final = dict.fromkeys(Cause, "Do this in a write, which has self.context")
IN_EXTENSION: Final = {
    Cause.CLOCK: f"Use db.date_ms in the command. {_TIMING}",
    Cause.RANDOM: "Use db.random in the command",
    Cause.UUID: "Use uuid.UUID(int=db.random.getrandbits(128), version=4) in the command",
    Cause.DATA: f"Keep data in keys. {_CACHE}",
    Cause.ENVIRONMENT: "Pass the value as an argument of the command, or keep it in a key",
    Cause.SET: _FIX_THE_SEED,
}


class Mistake(NamedTuple):
    """One finding in user code, with its place.

    subject: the function that is called, the data that is changed, or the method whose results differ.
    """

    file: str
    line: int
    cause: Cause
    subject: str

    def text(self, edits: Edits = IN_MACHINE) -> str:
        if self.cause is Cause.DATA:
            finding = f"changes {self.subject}, which no snapshot holds"
        elif self.cause is Cause.ENVIRONMENT:
            finding = f"reads {self.subject}, which differs between members and starts"
        elif self.cause is Cause.SET:
            finding = f"uses the set {self.subject}, whose order changes at each start of an embedded member"
        elif self.cause is Cause.UNKNOWN:
            finding = f"defines {self.subject}, which stores other values each time that it executes the same command"
        else:
            finding = f"calls {self.subject}, whose result differs between members"
        return f"{self.file}:{self.line} {finding}. {edits[self.cause]}"


_ALLOWED_CLOCKS: Final = ("perf_counter", "process_time", "thread_time", "localtime", "ctime")
"""The first three only measure durations. The others read the clock only if they get no argument."""


def cause_of(forbidden: tuple[str, str] | None) -> Cause | None:
    """Take a finding of strict mode, which forbids more. None: it is no reason for a refusal."""
    if forbidden is None or any(name in forbidden[0] for name in _ALLOWED_CLOCKS):
        return None
    return {CLOCK: Cause.CLOCK, CHANCE: Cause.RANDOM}.get(forbidden[1])
