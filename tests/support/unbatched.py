"""For tests of the commit protocol of release 0.4.0 (`sharding/transactions/unbatched/`)."""

from __future__ import annotations

from raftkv.sharding.transactions.batches import Batches


def without_rounds(monkeypatch):
    """Members behave as during a rolling upgrade."""
    monkeypatch.setattr(Batches, "has_rounds", False)
