"""Real members that apply entries slowly while a file exists. It also works with the code of a release."""

from tests.faults.hung_syncs import make_hangable
from tests.support.waiting import TIMEOUT_S

ENTRY_S = 0.05

_PROGRAM = """
import os, time
from raftkv.replica.applier import Applier

def apply_slowly(self, entry, apply=Applier._apply_entry):
    if os.path.exists(%r):
        time.sleep(%r)
    return apply(self, entry)

Applier._apply_entry = apply_slowly
"""


def _switch_of(member):
    return member.directory / "applies-slowly"


def make_slowable(member, prelude=""):
    """Its syncs can hang, too. `prelude`: more code that runs before the member starts."""
    make_hangable(member)
    member._argv[2] = prelude + _PROGRAM % (str(_switch_of(member)), ENTRY_S) + member._argv[2]


def write_entries(leader, count):
    with leader.client(TIMEOUT_S) as client:
        for _ in range(count):
            client("INCR", "traffic")


def slow_down(member):
    _switch_of(member).touch()


def speed_up(member):
    _switch_of(member).unlink(missing_ok=True)
