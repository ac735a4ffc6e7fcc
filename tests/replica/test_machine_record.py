"""Replay depends on the log alone: not on options, on the class of the machine, or on other settings."""

from collections import deque
from contextlib import closing

import msgspec
import pytest

import raftkv
from raftkv.commands.replies import Error
from raftkv.errors import Fatal
from raftkv.machine.register import RegisterMachine
from raftkv.redis.machine import RedisMachine
from tests.support.cluster import Cluster
from tests.support.configured_machines import Seats

pytestmark = pytest.mark.long

MACHINES = "tests.support.configured_machines"


def started(machine, options="", voters=1):
    name = machine if machine == "redis" or ":" in machine else f"{MACHINES}:{machine}"
    return closing(Cluster(voters=voters, machine_class=name, machine_options=options))


def restart(cluster, member, *, leader=1, **flags):
    cluster._flags |= {name.replace("_", "-"): text for name, text in flags.items()}
    cluster.restart(member)
    cluster.advance(200)
    if not cluster.replicas[leader].leads:
        cluster.replicas[leader].trigger_election()
    cluster.advance(1500)
    assert cluster.replicas[leader].leads


def ask(cluster, line, at=1):
    return cluster.connect(at=at).ask(line)


def save(cluster):
    cluster.does_jobs = True
    ask(cluster, "BGSAVE")
    cluster.advance(1000)
    assert cluster.replicas[1].snapshots.newest is not None


def log_bytes(cluster):
    return b"".join(entry.data for entry in cluster.stores[1].read(1, cluster.replicas[1].applied, 1 << 30))


@pytest.mark.parametrize("has_snapshot", [False, True])
@pytest.mark.parametrize(("options", "limit"), [("limit=2", 2), ("", 10)])
def test_a_restart_with_other_options_keeps_all_writes(has_snapshot, options, limit):
    with started("Seats", "limit=10") as cluster:
        if has_snapshot:
            save(cluster)
        assert [ask(cluster, "BUY") for _ in range(8)] == [1] * 8
        restart(cluster, 1, machine_options=options)
        assert ask(cluster, "SEATS") == [8, limit, 10]


def test_a_refused_write_stays_refused():
    with started("Seats", "limit=1") as cluster:
        for sold in (1, 2, 3):
            assert [ask(cluster, "BUY") for _ in range(3)] == [1, 0, 0]
            restart(cluster, 1, machine_options=f"limit={sold + 1}")
            assert ask(cluster, "SEATS") == [sold, sold + 1, 1]


def test_a_rolling_restart_changes_options_once_whoever_leads():
    with started("Seats", "limit=10", voters=3) as cluster:
        for member, leader, limit in ((2, 2, 10), (2, 3, 10), (1, 1, 10), (1, 3, 10), (3, 2, 2)):
            restart(cluster, member, leader=leader, machine_options="limit=2")
            assert [ask(cluster, "SEATS", at)[1] for at in (1, 2, 3)] == [limit] * 3
        restart(cluster, 1, machine_options="limit=10")
        assert ask(cluster, "SEATS")[1] == 2
        assert log_bytes(cluster).count(b"RAFT.VERSION") == 2


def test_local_options_stay_out_of_log_and_snapshots():
    with started("Seats", "limit=10,token=sesame,smtp_port=2525,worker=1", voters=3) as cluster:
        restart(cluster, 2, machine_options="token=other,smtp_port=26,worker=2")
        machine = cluster.replicas[2].machine
        assert (machine._limit, machine._token, machine._smtp_port, machine._worker) == (10, "other", 26, 2)
        stored = log_bytes(cluster) + b"".join(cluster.replicas[1].system_machine.snapshot())
        assert [word for word in (b"limit", b"sesame", b"smtp_port", b"worker") if word in stored] == [b"limit"]


class Zoned(Seats):
    def __init__(self, limit: int = 5, zone: int = 0):
        super().__init__(limit)
        self._zone = zone

    @raftkv.dirty
    def zone(self) -> int:
        return self._zone


def test_an_option_that_only_reads_use_stays_local():
    with started(f"{__name__}:Zoned", "zone=1", voters=3) as cluster:
        for member in (1, 2, 3):
            restart(cluster, member, machine_options=f"zone={member},limit=7")
        assert [ask(cluster, "ZONE", at) for at in (1, 2, 3)] == [1, 2, 3]
        assert ask(cluster, "SEATS")[1] == 7
        assert b"zone" not in log_bytes(cluster)


def test_a_recorded_option_stays_recorded_although_only_reads_use_it(monkeypatch):
    monkeypatch.setattr(Zoned, "replicated_options", ("zone",), raising=False)
    with started(f"{__name__}:Zoned", "zone=1") as cluster:
        monkeypatch.undo()
        for options, zone in (("", 1), ("zone=2", 2), ("", 2)):
            restart(cluster, 1, machine_options=options)
            assert ask(cluster, "ZONE") == zone


class Greeter(raftkv.Machine):
    replicated_options = ("greeting",)
    text: str = ""

    def __init__(self, greeting: str, code: int = 0):
        self._greeting, self._code = greeting, code

    @raftkv.write(name="greet")
    def info(self) -> str:  # this name makes `as_state_machine` wrap the machine
        self.text += self._greeting
        return self.text


def test_a_machine_lists_its_replicated_options():
    with started(f"{__name__}:Greeter", "greeting=a,code=7") as cluster:
        ask(cluster, "GREET")
        restart(cluster, 1, machine_options="greeting=b")
        assert ask(cluster, "GREET") == b"ab"
        assert b"code" not in log_bytes(cluster)


def test_a_misspelt_replicated_option_is_refused(monkeypatch):
    monkeypatch.setattr(Seats, "replicated_options", ("limt",), raising=False)
    with pytest.raises(raftkv.errors.ConfigError, match="no such parameter"):
        started("Seats")


class Recent(RegisterMachine):
    def __init__(self, size: int):
        super().__init__()
        self.items = deque(maxlen=size)

    def handle_write(self, context, commands):
        self.items.extend(argv[1] for argv in commands)
        return [b"".join(self.items)] * len(commands)

    def snapshot(self):
        yield msgspec.msgpack.encode(list(self.items))

    def restore(self, slices):
        self.items.clear()
        self.items.extend(msgspec.msgpack.decode(next(slices)))


class Padded(RegisterMachine):
    snapshot = raftkv.StateMachine.snapshot

    def __init__(self, size: int):
        super().__init__()
        self.size, self.value = size, b"-" * size

    def handle_write(self, context, commands):
        self.value += b"".join(argv[1] * self.size for argv in commands)
        return [self.value] * len(commands)


@pytest.mark.parametrize(("machine", "expected"), [("Recent", b"bc"), ("Padded", b"-abccc")])
def test_state_that_the_constructor_makes_survives_a_change(machine, expected):
    with started(f"{__name__}:{machine}", "size=1") as cluster:
        ask(cluster, "SET a")
        ask(cluster, "SET b")
        restart(cluster, 1, machine_options="size=3")
        assert ask(cluster, "SET c") == expected


@pytest.mark.parametrize("has_snapshot", [False, True])
@pytest.mark.parametrize("machine", ["Hits", "RelativeHits", "FixedHits"])
def test_only_a_subclass_opens_the_data_of_a_subclass(machine, has_snapshot):
    with started(machine, "step=5") as cluster:
        assert ask(cluster, "HIT k") == 5
        if has_snapshot:
            save(cluster)
        restart(cluster, 1, machine_options="step=2")
        assert ask(cluster, "HIT k") == 7
        assert cluster.replicas[1].system_machine.version == RedisMachine.version
        with pytest.raises(Fatal, match=f"--machine {MACHINES}:{machine}"):
            restart(cluster, 1, machine_class="redis", machine_options="")


def test_commands_of_a_subclass_wait_for_the_last_plain_member():
    with started("redis", voters=3) as cluster:
        for member, leader in ((1, 2), (2, 1)):
            restart(cluster, member, leader=leader, machine_class=f"{MACHINES}:Hits")
            reply = ask(cluster, "HIT k")
            assert isinstance(reply, Error)
            assert "runs without it" in reply.text
        restart(cluster, 3)
        assert ask(cluster, "HIT k") == 1


def test_a_log_is_not_replayed_with_another_number_of_databases():
    with started("redis") as cluster:
        cluster.connect().pipeline("SELECT 9", "SET k v")
        with pytest.raises(Fatal, match=r"set redis\.databases to 16"):
            restart(cluster, 1, redis_databases="4")
