"""Admits or refuses a transaction. Nothing here changes the state.

Every member executes EXEC in one step, so 100,000 SUNIONSTOREs of a large set would stop the whole cluster. Such a
transaction is refused before its first write.
"""

from collections.abc import Mapping

from raftkv.commands.command import Command
from raftkv.redis.admission import dry_run, version_14
from raftkv.redis.admission.allowance import WriteAllowance
from raftkv.redis.admission.bound import Forecast, bound_of_edits, bound_of_extensions
from raftkv.redis.admission.calls import QueuedCall, calls_in, has_more_metered, scripts_in
from raftkv.redis.engine.database import Keyspace
from raftkv.redis.engine.limits import ADMITTED_COST_MAX, TRANSACTION_COST_MAX, UNBOUNDED_COMMANDS_MAX
from raftkv.redis.engine.versions import COUNTED_WORK_SINCE, UNDO_SINCE
from raftkv.redis.scripting.host import sha_of
from raftkv.redis.scripting.runner import translation_steps


def needs_admission(specs: Mapping[bytes, Command], commands: list[list[bytes]]) -> bool:
    """Whether a transaction has enough metered commands to be refused."""
    return len(commands) > UNBOUNDED_COMMANDS_MAX and has_more_metered(specs, commands, UNBOUNDED_COMMANDS_MAX)


def is_light(keyspace: Keyspace, commands: list[list[bytes]]) -> bool:
    """Whether a transaction is within all limits, whatever its keys hold. Most are, and need no other check."""
    units = bound_of_edits(keyspace, commands)
    return units is not None and units <= TRANSACTION_COST_MAX


def is_bounded(keyspace: Keyspace, commands: list[list[bytes]], databases: Mapping[int, int]) -> bool:
    """Whether a transaction fits whatever happens. A dry run cannot foresee scripts, chance or time."""
    units = bound_of_edits(keyspace, commands)
    if units is None:
        units = bound_of_extensions(keyspace, commands, databases)
    if units is not None and units <= ADMITTED_COST_MAX:
        return True
    if any(scripts_in(keyspace, commands)):
        return False
    return _is_within_bound(keyspace, _judged_calls(keyspace, commands, databases), ADMITTED_COST_MAX)


def admits(keyspace: Keyspace, commands: list[list[bytes]], databases: Mapping[int, int]) -> bool:
    """Whether a transaction may run. The work of this check counts for the present entry."""
    units_max = ADMITTED_COST_MAX - _translation_cost(keyspace, commands)
    if units_max < 0:
        return False
    keyspace.budget.add(len(commands))
    calls = _judged_calls(keyspace, commands, databases)
    fits = version_14.fits if keyspace.is_before(COUNTED_WORK_SINCE) else dry_run.fits
    return _is_within_bound(keyspace, calls, units_max) or fits(keyspace, calls, units_max)


def granted_units(keyspace: Keyspace, commands: list[list[bytes]], databases: Mapping[int, int]) -> int:
    """Return what the keys and arguments of a transaction add to its limit."""
    if keyspace.is_before(COUNTED_WORK_SINCE):
        return 0
    allowance = WriteAllowance(keyspace, 0)
    for call in _judged_calls(keyspace, commands, databases):
        allowance.begin(call)
    return allowance.granted


def _judged_calls(keyspace: Keyspace, commands: list[list[bytes]], databases: Mapping[int, int]) -> list[QueuedCall]:
    """Reads are left out, because they are counted as they run (`redis/transaction_reads.py`)."""
    has_reads = keyspace.is_before(COUNTED_WORK_SINCE)
    return [call for call in calls_in(keyspace, commands, databases) if call.writes or has_reads]


def _is_within_bound(keyspace: Keyspace, calls: list[QueuedCall], base: int) -> bool:
    if keyspace.is_before(COUNTED_WORK_SINCE):
        return version_14.is_within_bound(keyspace, calls, base)
    if sum(call.is_metered for call in calls) <= UNBOUNDED_COMMANDS_MAX:
        return True
    bounds = list(map(Forecast(keyspace).add, calls))
    if bounds.count(None) > UNBOUNDED_COMMANDS_MAX:
        return False
    if sum(filter(None, bounds)) <= base:
        return True
    allowance = WriteAllowance(keyspace, base)
    for call, bound in zip(calls, bounds, strict=True):
        allowance.begin(call)
        if not allowance.spend(bound or 0):
            return False
    return True


def _translation_cost(keyspace: Keyspace, commands: list[list[bytes]]) -> int:
    """Return the cost units to translate the scripts and libraries that are new."""
    texts: set[bytes] = set()
    with_texts = (b"eval",) if keyspace.is_before(UNDO_SINCE) else (b"eval", b"eval_ro")
    for argv in scripts_in(keyspace, commands):
        if argv[0].lower() in with_texts:
            texts.add(argv[1])
        elif argv[0].lower() in (b"script", b"function") and argv[1].lower() == b"load":
            texts.add(argv[-1])
    return sum(translation_steps(text) for text in texts if keyspace.scripts.find(sha_of(text)) is None)
