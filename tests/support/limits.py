"""Lower limits, so that tests reach them with little data."""

from raftkv import compiled
from raftkv.redis.admission import check
from raftkv.redis.engine import limits, tables


def lower_transaction_limits(monkeypatch):
    """Divide them by 100."""
    monkeypatch.setattr(limits, "TRANSACTION_COST_MAX", 20_000)
    monkeypatch.setattr(limits, "UNFORESEEN_COST_MAX", 160_000)
    monkeypatch.setattr(check, "TRANSACTION_COST_MAX", 20_000)
    monkeypatch.setattr(check, "ADMITTED_COST_MAX", 50_000)


def use_tables_above(monkeypatch, keys):
    """Give small databases and collections the form of large ones, in which short values have no objects. Return
    whether that form exists: it needs compiled code."""
    is_compiled = bool(compiled.module("table"))
    if is_compiled:
        monkeypatch.setattr(tables, "DICT_KEYS_MAX", keys)
    return is_compiled
