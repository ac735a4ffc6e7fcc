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
    """Make databases and collections with more keys than this use a `HashTable` instead of a dict. Return whether
    they do: it needs compiled code."""
    is_compiled = bool(compiled.module("table"))
    if is_compiled:
        monkeypatch.setattr(tables, "DICT_KEYS_MAX", keys)
    return is_compiled
