"""Admission of entries before COUNTED_WORK_SINCE: the limit is fixed, and reads count towards it."""

from contextlib import closing

from raftkv.redis.admission.bound import Forecast
from raftkv.redis.admission.calls import QueuedCall, relevant_calls
from raftkv.redis.admission.keyspace_copy import KeyspaceCopy
from raftkv.redis.engine.database import Keyspace
from raftkv.redis.engine.limits import UNBOUNDED_COMMANDS_MAX, Budget


def is_within_bound(keyspace: Keyspace, calls: list[QueuedCall], units_max: int) -> bool:
    forecast = Forecast(keyspace)
    bounds = [forecast.add(call) for call in calls]
    return bounds.count(None) <= UNBOUNDED_COMMANDS_MAX and sum(filter(None, bounds)) <= units_max


def fits(keyspace: Keyspace, calls: list[QueuedCall], units_max: int) -> bool:
    """Whether these calls stay within `units_max`. The work of finding out counts for the present entry."""
    units = _measure(keyspace, calls, units_max)
    keyspace.budget.add(units_max if units is None else units)
    return units is not None


def _measure(keyspace: Keyspace, calls: list[QueuedCall], units_max: int) -> int | None:
    """Return the cost units of these commands, or None as soon as they exceed `units_max`."""
    with closing(KeyspaceCopy(keyspace)) as keyspace_copy:
        budget = keyspace_copy.budget = Budget(units_max)
        for call in relevant_calls(calls):
            spec = call.spec
            if spec is None or call.writes or (call.keys and spec.cost_use == "upper limit"):
                keyspace_copy.execute(call)
            elif spec.cost is not None:  # a read whose cost follows from sizes
                try:
                    needed = spec.cost(keyspace_copy.databases[call.database], call.argv)
                    budget.spend(needed.units, needed.repeated)
                except Exception as error:
                    keyspace_copy.contain(call.argv, error)
            if budget.has_refused or budget.units > units_max:
                return None
        return budget.units
