"""The limits of scripts: ordinary ones are not ended, and nothing multiplies the limit."""

import pytest

from raftkv.commands.replies import Error
from raftkv.lua import values
from raftkv.machine.interface import ReadContext
from raftkv.machine.internal_commands import configure_command, exec_command
from raftkv.redis.engine.script_store import FIRST_STEPS_MAX, STEPS_MAX
from raftkv.redis.engine.versions import LONG_SCRIPTS_SINCE
from raftkv.redis.scripting import limits
from tests.redis_machine.casework import START_MS, MachineClient, context
from tests.redis_machine.long_scripts import LONG_SCRIPTS, run
from tests.redis_machine.test_newer_scripts import in_version
from tests.redis_machine.test_scripts_agree import restored
from tests.support.redis_server import RespConnection, start_redis_server

OLDER = LONG_SCRIPTS_SINCE - 1
ENDLESS = b"while true do end"


def limited(steps_max):
    client = MachineClient()
    client.call(*configure_command({"script_steps_max": steps_max}))
    return client


@pytest.mark.long
@pytest.mark.parametrize("name", LONG_SCRIPTS)
def test_an_ordinary_script_is_not_ended(name: str) -> None:
    """A tenth of the data gets a tenth of the steps. `long_scripts.py` runs the whole."""
    script = LONG_SCRIPTS[name]
    part = 10 if script.fill else 1
    client, size = limited(STEPS_MAX // part), script.size // part
    with start_redis_server() as port, RespConnection(port) as redis:
        assert run(client.call, script, size) == run(redis.call, script, size)


@pytest.mark.parametrize(
    ("version", "setting", "older", "newer"),
    [
        (OLDER, None, FIRST_STEPS_MAX, STEPS_MAX),
        (OLDER, 7000, 7000, 7000),
        (OLDER, FIRST_STEPS_MAX, FIRST_STEPS_MAX, STEPS_MAX),
        (LONG_SCRIPTS_SINCE, FIRST_STEPS_MAX, FIRST_STEPS_MAX, FIRST_STEPS_MAX),
    ],
)
def test_the_limit_is_the_same_after_a_snapshot(version: int, setting: int | None, older: int, newer: int) -> None:
    client = MachineClient()
    in_version(client, version, b"SCRIPT", b"LOAD", ENDLESS)
    if setting is not None:
        in_version(client, version, *configure_command({"script_steps_max": setting}))
    for each in (client, MachineClient(restored(client.machine))):
        assert f"after {older} steps" in in_version(each, OLDER, b"EVAL", ENDLESS, b"0").text
        assert f"after {newer} steps" in each.call(b"EVAL", ENDLESS, b"0").text
        assert each.machine.settings()["script_steps_max"] == (0 if newer == STEPS_MAX else newer)


def test_the_work_of_commands_takes_steps() -> None:
    client = limited(10_000)
    client.call(b"SADD", b"s", *(b"%d" % number for number in range(3000)))
    copy = b"EVAL", b"for i = 1, 20 do redis.call('SUNIONSTORE', 'd', 's') end return 1", b"0"
    assert "after 10000 steps" in client.call(*copy).text
    assert in_version(client, OLDER, *copy) == 1


def test_the_scripts_of_a_transaction_share_one_limit() -> None:
    count = [b"EVAL", b"for i = 1, 4000 do end return 1", b"0"]
    assert limited(10_000).call(*exec_command([count] * 2, {}, [])) == [1, 1]
    assert "was ended" in limited(10_000).call(*exec_command([count] * 3, {}, [])).text


@pytest.mark.parametrize("is_entry", [False, True])
def test_read_only_scripts_share_one_limit_and_short_ones_still_run(is_entry: bool, monkeypatch) -> None:
    monkeypatch.setattr(limits, "STEPS_MAX", 100_000)
    machine = MachineClient().machine
    commands = [*[[b"EVAL_RO", ENDLESS, b"0"]] * 5, [b"EVAL_RO", b"return 1", b"0"]]
    for index in (1, 2):
        if is_entry:
            *ended, short = machine.handle_write(context(index), commands)
        else:
            *ended, short = machine.handle_read(ReadContext(START_MS), commands)
        assert [int(reply.text.split()[6]) for reply in ended] == [100_000, 2000, 2000, 2000, 2000]
        assert short == 1


@pytest.mark.parametrize(
    "keep",
    [
        "t = {t}",
        "t = {next = t}",
        "t[i] = i",
        "t[-i] = i",
        "t['k' .. i] = true",
        "table.insert(t, i)",
        "t[1] = ('x'):rep(1000)",
        "local before = t t = function() return before end",
        "t[1] = redis.call('KEYS', '*')",
    ],
)
def test_memory_has_a_limit_of_its_own(keep: str, monkeypatch) -> None:
    monkeypatch.setattr(values, "ALLOCATED_BYTES_MAX", 100_000)
    monkeypatch.setattr(values, "_BYTES_FOR_STEP", 0)
    client = MachineClient()
    text = f"local t = {{}} return pcall(function() for i = 1, 2000 do {keep} end end)".encode()
    reply = client.call(b"EVAL", text, b"0")
    assert isinstance(reply, Error)
    assert "more than 100000 bytes" in reply.text
    assert client.machine.keyspace.host.runner.runtime.steps_left() > 0
    assert in_version(client, OLDER, b"EVAL", text, b"0") == 1
