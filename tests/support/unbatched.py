"""For tests of locks with the two-phase commit of `sharding/transactions/unbatched/`."""

from raftkv.sharding.transactions.batches import Batches
from raftkv.sharding.transactions.unbatched.coordinator import coordinate


def without_rounds(monkeypatch):
    """Members coordinate every cross-shard command themselves, as they do for reads while shard 1 is down."""
    monkeypatch.setattr(Batches, "add", lambda self, request: coordinate(self._routes, request))
    for name in ("may_all_join", "needs_round"):
        monkeypatch.setattr(f"raftkv.sharding.routing.{name}", lambda *_: False)
