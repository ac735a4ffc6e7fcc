"""Small programs with a history of writes, and edits that would change this history in a replay."""

from pathlib import Path
from typing import NamedTuple

from examples.tickets import seats


class Program(NamedTuple):
    """flags: those that load it from the module `{}`. options: further flags of the unedited program."""

    source: str
    flags: str
    writes: tuple[str, ...]
    read: str
    acknowledged: object
    options: str = ""


class Edit(NamedTuple):
    """named: what a refusal must name, if the writes are executed again. Empty: the edit is harmless."""

    program: Program
    changes: dict[str, str]
    named: str


JOBS = Program(
    """
import pathlib
import raftkv

LEASE_MS = 600_000

class Jobs(raftkv.Machine):
    version = 1
    jobs: raftkv.Map[str, str]
    leases: raftkv.Map[str, int]

    def __init__(self, limit: int = 1) -> None:
        self._limit = limit

    @raftkv.write
    def submit(self, job: str) -> None:
        if len(self.jobs) >= self._limit:
            raise raftkv.Refused("too many jobs")
        self.jobs[job] = "ready"

    @raftkv.write
    def take(self, job: str) -> None:
        self.leases[job] = self.time_ms + LEASE_MS

    @raftkv.write
    def finish(self, job: str) -> None:
        if self.time_ms >= self.leases.pop(job):
            raise raftkv.Refused("the lease has expired")
        self.jobs[job] = "finished"

    @raftkv.read
    def states(self) -> str:
        return " ".join(self.jobs.values())
""",
    "--machine {}:Jobs",
    ("SUBMIT a", "SUBMIT b", "TAKE a", "FINISH a"),
    "STATES",
    b"finished ready",
    "--machine-options limit=10",
)

TICKETS = Program(
    Path(seats.__file__).read_text(),
    "--machine {}:Seats",
    ("SEAT.HOLD A1 ann", "SEAT.BUY A1 ann"),
    "SEAT.STATUS A1",
    b"sold",
)

BANK = Program(
    """
import raftkv

FEE = 1
bank = raftkv.Extension("bank")

def transfer(db, payer, payee, amount, fee):
    if int(db.call("GET", payer)) < amount + fee:
        raise raftkv.Refused("insufficient funds")
    db.call("DECRBY", payer, amount + fee)
    db.call("INCRBY", payee, amount)
    return fee

@bank.write
def pay(db: raftkv.DatabaseHandle, payer_key: bytes, payee_key: bytes, amount: int) -> int:
    return transfer(db, payer_key, payee_key, amount, FEE)
""",
    "--extension {}:bank",
    ("SET ann 101", "BANK.PAY ann bob 100"),
    "GET bob",
    b"100",
)

HIGHER_FEE = {"FEE = 1": "FEE = 2"}
BANK_VERSION_2 = """
bank = raftkv.Extension("bank", version=2, previous=bank)

@bank.write
def pay(db: raftkv.DatabaseHandle, payer_key: bytes, payee_key: bytes, amount: int) -> int:
    return transfer(db, payer_key, payee_key, amount, 2)
"""

RENAMED_OPTION = {"limit": "capacity"}
RENAME_DECLARATION = '@raftkv.renamed("limit", to="capacity")'

_VERSION_2 = {"version = 1": "version = 2"}
_NOTIFY = """"ready"
        self.notify(job)

    @raftkv.effect(durable=True)
    def notify(self, job: str) -> None:
        pathlib.Path("mail").write_text(job)
"""
_NEW_FIELD_AND_READ = """    paused: bool = False  # a comment

    @raftkv.read
    def count(self) -> int:
        return len(self.jobs)

    def __init__"""

EDITS = {
    "renamed command": Edit(JOBS, {"def submit": "def enqueue"}, "submit"),
    "required argument": Edit(JOBS, {"submit(self, job: str": "submit(self, job: str, owner: str"}, "submit"),
    "shorter lease": Edit(JOBS, {"600_000": "0"} | _VERSION_2, "take"),
    "declared rename of an option": Edit(
        JOBS, RENAMED_OPTION | {"class Jobs": f"{RENAME_DECLARATION}\nclass Jobs"}, ""
    ),
    "new effect": Edit(JOBS, {'"ready"\n': _NOTIFY} | _VERSION_2, "submit"),
    "new field and read": Edit(JOBS, {"    def __init__": _NEW_FIELD_AND_READ}, ""),
    "shorter hold": Edit(TICKETS, {"10 * 60 * 1000": "0"}, "hold"),
    "higher fee": Edit(BANK, HIGHER_FEE, "bank.pay"),
}
