"""The bound and the dry run, compared with what commands really cost."""

from contextlib import closing
from itertools import product
from math import inf

import pytest
from hypothesis import HealthCheck, given, settings

from raftkv.machine.interface import Context
from raftkv.machine.internal_commands import exec_command
from raftkv.redis.admission.bound import Forecast, bound_of_edits, bound_of_extensions
from raftkv.redis.admission.calls import calls_in
from raftkv.redis.admission.keyspace_copy import KeyspaceCopy
from raftkv.redis.engine import tables
from raftkv.redis.machine import work_of
from raftkv.testing import Harness
from tests.hostile.extremes import PREPARATION
from tests.redis_machine.casework import MachineClient
from tests.redis_machine.differential import sequences
from tests.support.limits import use_tables_above


def calls_of(client, lines):
    databases = {position: database for position, (database, _) in enumerate(lines)}
    return list(calls_in(client.machine.keyspace, [argv for _, argv in lines], databases))


def run(client, database, argv):
    """Return the cost units."""
    client.database = database
    client.call(*argv)
    return client.machine.keyspace.budget.units


def check_dry_run(client, calls):
    """Run all calls, not only the relevant ones, and let no exception pass."""
    state = client.machine.state_hash()
    with pytest.MonkeyPatch.context() as patch, closing(KeyspaceCopy(client.machine.keyspace)) as view:
        patch.setattr(Context, "contain", lambda _, argv, error: pytest.fail(f"{argv}: {error!r}"))
        for call in calls:
            if call.writes or (call.keys and call.spec.cost_use == "upper limit"):  # version 14 runs such reads
                view.execute(call)
    assert client.machine.state_hash() == state
    return view.budget.units


@pytest.mark.long
@settings(max_examples=60, deadline=None, suppress_health_check=list(HealthCheck))
@given(lines=sequences)
def test_a_dry_run_changes_nothing_and_no_write_exceeds_its_bound(lines):
    client = MachineClient()
    for line in lines:
        run(client, *line)
    calls = calls_of(client, lines)
    digests = sorted(client.machine.digests())  # they include the order of members
    check_dry_run(client, calls)
    assert sorted(client.machine.digests()) == digests
    forecast = Forecast(client.machine.keyspace)
    for call, bound in [(call, forecast.add(call)) for call in calls]:
        units = run(client, call.database, call.argv)
        if call.writes and call.is_metered and bound is not None:
            assert units <= bound, call.argv


@pytest.mark.parametrize("dict_keys_max", [4, tables.DICT_KEYS_MAX])
def test_a_dry_run_on_large_values_during_a_snapshot_costs_what_the_real_run_does(monkeypatch, dict_keys_max):
    use_tables_above(monkeypatch, dict_keys_max)
    client = MachineClient()
    for argv in (*PREPARATION, b"EXPIRE {k}set 9".split(), b"HEXPIRE {k}hash 9 FIELDS 1 m1".split()):
        client.call(*argv)
    snapshot = client.machine.snapshot()
    next(snapshot)
    text = (
        "SADD {k}set a b|RENAME {k}set s|SUNIONSTORE d s|ZREM {k}zset m5|ZRANGESTORE z {k}zset 0 -1|LREM {k}list 0 m999"
        "|HDEL {k}hash m1|COPY {k}hash h|SETBIT {k}long 7 0|XAUTOCLAIM {k}stream m1 c 0 0|XTRIM {k}stream MAXLEN 5"
        "|SWAPDB 0 1|SUNIONSTORE d s|FLUSHALL"
    )
    lines = [(0, line.encode().split()) for line in text.split("|")]
    assert check_dry_run(client, calls_of(client, lines)) == sum(run(client, *line) for line in lines)


@pytest.mark.long
@pytest.mark.parametrize("item", ["1", "[]", "[[[[]]]]", '{"":{}}', "1e300", "1" * 21, '"\\u0001"', '"[[[["', "false"])
def test_no_json_command_exceeds_its_bound(item):
    text = f"[{','.join([item] * 200)}]"
    harness = Harness()
    keyspace = harness._machine.keyspace
    names = [spec.name for spec in keyspace.registry.specs if spec.name.startswith("json.")]
    for name, path, rest in product(names, ("$", "$.a"), ([], ["1"], [text], ["0", "9"])):
        harness.call("JSON.SET", "k", "$", f'{{"a":{text}}}')
        argv = [word.encode() for word in (name, "k", path, *rest)]
        forecast = Forecast(keyspace)
        for bound in [forecast.add(call) for call in calls_in(keyspace, [argv] * 2, {})]:
            harness._execute(argv)
            assert bound is None or keyspace.budget.units <= bound, argv[:3]


def test_the_shortcut_for_extensions_agrees_with_the_forecast():
    harness = Harness()
    harness.call("JSON.SET", "k", "$", f'{{"a":{list(range(200))}}}')
    keyspace = harness._machine.keyspace
    simple = ["JSON.SET k $.a [1]", "json.get k $.a", "JSON.ARRAPPEND new $ 1"]
    others = ["JSON.DEL k $..a", "JSON.MSET k $ 1", "JSON.SET", "RENAME k new"]
    for *lines, databases in product(simple, simple + others, simple, ({}, {2: 1})):
        commands = [line.encode().split() for line in lines]
        forecast = Forecast(keyspace)
        bounds = [forecast.add(call) for call in calls_in(keyspace, commands, databases)]
        assert bound_of_extensions(keyspace, commands, databases) == (sum(bounds) if lines[1] in simple else None)


@pytest.mark.parametrize("edit", ["SETBIT k {} 1", "SETRANGE k {} x", "BITFIELD k SET u8 {0} 1 SET u8 #{0} 1"])
def test_the_bound_of_an_edit_holds_for_a_string_of_any_length(edit):
    client = MachineClient()
    keyspace = client.machine.keyspace
    for length, power in product((0, 1000, 100_000, 10**8), range(33)):
        client.call(b"SETRANGE", b"k", b"%d" % length, b"x")
        commands = [edit.format(2**power).encode().split()]
        assert work_of(keyspace, exec_command(commands, {}, []), inf) <= bound_of_edits(keyspace, commands)
