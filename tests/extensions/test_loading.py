"""How extensions are loaded, and what a subclass of `RedisMachine` is told at startup."""

import time

import pytest

import raftkv
from examples.stock import stock
from raftkv import config
from raftkv.commands.command import command_table
from raftkv.errors import ConfigError, NonDeterministic, WrongMachine
from raftkv.redis.machine import RedisMachine
from raftkv.server.machine_loading import make_machine
from raftkv.server.subclass_warnings import subclass_warnings
from tests.support.extensions import BLOOM, BLOOM_2, STOCK
from tests.support.forked import run_raftkv

SETTINGS = {"storage.fsync": "off", "storage.segment_bytes": 65536}
HIT = RedisMachine.commands | command_table([raftkv.Command(name="hit", arity=2, kind=raftkv.Kind.WRITE, handler=id)])

clock = raftkv.Extension("clock")


@clock.write
def now(db: raftkv.DatabaseHandle, key: bytes) -> float:
    return time.time()


class Decorated(RedisMachine):
    @raftkv.write
    def hit(self, key: str) -> None: ...


@pytest.mark.parametrize("machine", ["redis", Decorated])
async def test_an_embedded_member(tmp_path, machine, caplog):
    async with raftkv.open_server(machine, data=tmp_path, settings=SETTINGS, extensions=[stock, BLOOM]) as server:
        await server.write("HSET", "shop", "apples", 5)
        assert await server.write("STOCK.RESERVE", "shop", "apples", 2) == 3
        await server.write("BLOOM.ADD", "seen", "ann")
    assert ("raftkv.Extension" in caplog.text) == (machine is Decorated)
    with pytest.raises(WrongMachine, match="extension 'bloom'"):
        async with raftkv.open_server(machine, data=tmp_path, settings=SETTINGS, extensions=[stock]) as server:
            await server.read("DBSIZE")


@pytest.mark.parametrize(("method", "command"), [("write", "BLOOM.ADD"), ("read", "BLOOM.EXISTS")])
async def test_the_first_command_after_a_restart_waits_for_the_activation(tmp_path, method, command):
    async with raftkv.open_server(data=tmp_path, settings=SETTINGS) as server:
        await server.write("SET", "a", "1")
    async with raftkv.open_server(data=tmp_path, settings=SETTINGS, extensions=[BLOOM]) as server:
        assert await getattr(server, method)(command, "k", "a") == (method == "write")


@pytest.mark.parametrize(
    ("flags", "error"),
    [
        ({"extension": "stock.py"}, "package.module:name"),
        ({"extension": "nowhere:stock"}, "No module named"),
        ({"extension": "examples.stock:reserve"}, "is a function, not a raftkv.Extension"),
        ({"extension": f"{BLOOM},{BLOOM_2}"}, "two extensions have"),
        ({"extension": STOCK, "machine": "register"}, "machine.class = redis"),
        ({"machine": STOCK}, "--extension"),
    ],
)
def test_wrong_settings(flags, error):
    with pytest.raises(ConfigError, match=error):
        make_machine(config.load(None, {}, flags))


def test_strict_mode_watches_extensions(make_cluster):
    client = make_cluster(extension=f"{BLOOM},{__name__}:clock", machine_strict="yes").connect()
    assert client.ask("BLOOM.ADD k a") == 1
    with pytest.raises(NonDeterministic, match=r"time\.time"):
        client.ask("CLOCK.NOW k")


@pytest.mark.long
def test_help_lists_the_commands():
    assert "STOCK.RESERVE key item count" in run_raftkv("help", "--extension", STOCK)[1]


@pytest.mark.parametrize(
    ("attributes", "flags", "warning"),
    [
        ({"hit": Decorated.hit}, {}, "decorators of hit have no effect"),
        ({"commands": HIT}, {}, "hit are listed, but never executed"),
        ({"commands": HIT, "handle_write": RedisMachine.handle_write}, {}, "hit are unknown in scripts and MULTI"),
        ({"snapshot": RedisMachine.snapshot}, {}, "FLUSHALL"),
        ({"version": 18}, {}, "version = 18 disables"),
        ({}, {"redis.databases": "32"}, "redis.databases"),
    ],
)
def test_a_subclass_is_told_what_cannot_work(attributes, flags, warning):
    [found] = subclass_warnings(type("Own", (RedisMachine,), attributes)(), config.load(None, {}, flags))
    assert warning in found


@pytest.mark.parametrize("bases", [(raftkv.Machine, RedisMachine), (RedisMachine, raftkv.Machine)])
def test_a_class_cannot_be_both_machines(bases):
    with pytest.raises(raftkv.DeclarationError, match=r"raftkv\.Extension"):
        type("Both", bases, {})
