"""Data that 0.17.0 has written with a class that this release treats differently opens, at most after the edit that
the message names. The member is killed, so its log is replayed."""

from typing import NamedTuple

import pytest

from tests.faults.topology import check_out
from tests.integration.cluster import Cluster, wait_until
from tests.support.code_as_text import LOW_LEVEL_COUNTER, edited
from tests.support.releases import use_release

pytestmark = [pytest.mark.processes, pytest.mark.long]

SHOP = """
import os
from typing import Annotated, Final
import msgspec, raftkv

type Positive[T] = Annotated[T, msgspec.Meta(gt=0)]
type Cents = int

@raftkv.effect(durable=True)
def send(): ...

class Counter(raftkv.Machine):
    total: int = 0
    FEE = 2

    def __init__(self, start: Cents = 0) -> None:
        self._start = start

    @raftkv.write
    def add(self, cents: Positive[int] = -5) -> None:
        self.total += cents + self.FEE + self._start
        self.mail(("ann", "EUR"))
        send()

    @raftkv.read
    def get(self) -> int:
        return self.total

    @raftkv.effect(durable=True)
    def mail(self, to) -> None:
        pass
"""
RENAMED = '@raftkv.renamed("FEE", to="fee")'
UPPERCASE = edited(SHOP, {"FEE = 2": "FEE: int = 2"})
WITH_ENVIRONMENT = edited(LOW_LEVEL_COUNTER, {"before = self.total": "before = self.total; os.getenv('REGION')"})


class Step(NamedTuple):
    """A refusal, and the edit that it names."""

    text: str
    edits: dict[str, str]
    flags: str = ""


UPGRADES = {
    "unchanged": (SHOP, []),
    "context in an effect": (
        edited(SHOP, {"        pass": "        self.context"}),
        [Step("uses self.context", {"        self.context": "        pass"})],
    ),
    "uppercase field": (
        UPPERCASE,
        [Step("call the field fee", {"FEE": "fee", "class Counter": f"{RENAMED}\nclass Counter"})],
    ),
    "uppercase constant": (
        UPPERCASE,
        [
            Step("FEE: typing.Final", {"FEE: int": "FEE: Final"}),
            Step("is a constant in this code", {"class Counter": '@raftkv.removed("FEE")\nclass Counter'}),
        ],
    ),
    "environment": (
        f"import os\n{WITH_ENVIRONMENT}",
        [Step("reads os.environ", {"; os.getenv('REGION')": ""}), Step("may change", {}, "--machine-accept-replay")],
    ),
    "lazy import": (
        "lazy import uuid\n" + edited(LOW_LEVEL_COUNTER, {"before = self.total": "before = self.total; uuid.uuid7()"}),
        [Step("calls uuid.uuid7", {"; uuid.uuid7()": ""}), Step("may change", {}, "--machine-accept-replay")],
    ),
}


@pytest.mark.parametrize("name", UPGRADES)
def test_the_data_opens(tmp_path, name):
    source, steps = UPGRADES[name]
    cluster = Cluster(tmp_path, 1, "--machine", "app:Counter", "--snapshot-idle-bytes-max", "0")
    [member] = cluster
    member.env |= {"PYTHONPATH": str(tmp_path), "PYTHONDONTWRITEBYTECODE": "1"}
    (tmp_path / "app.py").write_text(source)
    use_release(member, check_out("0.17.0"))
    with cluster:
        with cluster.wait_leader().client() as client:
            client(*(["ADD", -5] if "Positive" in source else ["ADD"]))
            acknowledged = client("GET")
        member.kill()
        use_release(member, None)
        member.env["PYTHONPATH"], flags = str(tmp_path), []
        for step in steps:
            member.start()
            assert member.wait_exit(60) in (2, 3)
            refusal = member.log_text().splitlines()[-1]
            assert step.text in refusal
            (tmp_path / "app.py").write_text(source := edited(source, step.edits))
            flags = [step.flags, refusal.partition(step.flags)[2].partition(".")[0].strip()] if step.flags else []
        member.start(*flags)
        wait_until("it leads or exits", lambda: member.process.poll() or cluster.find_leader())
        assert member.process.poll() is None, member.log_text()
        with member.client() as client:
            assert client("GET") == acknowledged
