"""Unit tests of the machine, and tests of the service on real members.

pip install fastapi httpx2 pytest
pytest examples/tickets
"""

from collections.abc import Callable
from pathlib import Path
from random import Random

import pytest
from fastapi.testclient import TestClient

import raftkv
from raftkv.errors import CommandError
from raftkv.testing import EmbeddedCluster, Harness
from raftkv.testing.conformance import check

from .app import app
from .seats import HOLD_MS, Seats

pytest_plugins = ["raftkv.testing.fixtures"]


def test_a_hold_expires() -> None:
    harness = Harness(Seats)
    harness.invoke(Seats.hold, "A1", "ann")
    harness.advance(ms=HOLD_MS - 1)
    assert harness.invoke(Seats.status, "A1") == "held"
    harness.advance(ms=1)
    with pytest.raises(CommandError, match="ann does not hold seat A1"):
        harness.invoke(Seats.buy, "A1", "ann")


def test_a_buyer_gets_a_ticket() -> None:
    harness = Harness(Seats)
    harness.invoke(Seats.hold, "A1", "ann")
    assert harness.invoke(Seats.buy, "A1", "ann") == 1
    assert harness.effects == [raftkv.Effect(name="send_ticket", arguments=("ann", "A1"), durable=True)]


def likely_command(random: Random) -> list[bytes]:
    return [random.choice([b"seat.hold", b"seat.buy"]), b"A%d" % random.randrange(10), b"ann"]


def test_the_machine_is_deterministic() -> None:
    check(Seats, commands=likely_command)


def test_an_embedded_member_keeps_its_data_over_a_restart(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("TICKETS_CLUSTER", raising=False)
    monkeypatch.setenv("TICKETS_DATA", str(tmp_path))
    with TestClient(app) as http:
        assert http.post("/seats/A1/hold?customer=ann").status_code == 204
        assert http.post("/seats/A1/buy?customer=ann").json() == {"ticket": 1}
        http.patch("/customers/ann", json={"email": "ann@example.com", "language": "fr"})
    with TestClient(app) as http:
        assert http.get("/seats/A1").json() == {"status": "sold"}
        updated = http.patch("/customers/ann", json={"email": None, "interests": ["jazz"]})
        assert updated.json() == {"email": None, "language": "fr", "interests": ["jazz"]}


def test_a_hold_survives_a_failover(
    raftkv_cluster: Callable[..., EmbeddedCluster], monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster = raftkv_cluster(Seats)
    monkeypatch.setenv("TICKETS_CLUSTER", ",".join(cluster.addresses))
    with TestClient(app) as http:
        assert http.post("/seats/A1/hold?customer=ann").status_code == 204
        cluster.kill(cluster.leader())
        refused = http.post("/seats/A1/hold?customer=bob")
        assert (refused.status_code, refused.json()) == (409, {"detail": "seat A1 is held"})
        assert http.post("/seats/A1/buy?customer=ann").json() == {"ticket": 1}
