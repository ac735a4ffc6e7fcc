"""Lower limits, so that tests reach them with little data."""

from raftkv.redis.admission import check
from raftkv.redis.engine import limits


def lower_transaction_limits(monkeypatch):
    """Divide them by 100."""
    monkeypatch.setattr(limits, "TRANSACTION_COST_MAX", 20_000)
    monkeypatch.setattr(limits, "UNFORESEEN_COST_MAX", 160_000)
    monkeypatch.setattr(check, "TRANSACTION_COST_MAX", 20_000)
    monkeypatch.setattr(check, "ADMITTED_COST_MAX", 50_000)
