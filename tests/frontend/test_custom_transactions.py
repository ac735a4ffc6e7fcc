"""MULTI, EXEC and DISCARD on machines that know nothing of transactions."""

import pytest

import raftkv
from raftkv.commands.failures import ENTRY_FULL
from raftkv.commands.replies import OK, Error
from raftkv.frontend.transaction import QUEUED
from raftkv.machine.interface import DEFERRED, Context, Waiter
from raftkv.machine.internal_commands import exec_command
from raftkv.machine.meter import Meter
from raftkv.machine.return_values import execute_writes
from raftkv.machine.summary import summary
from raftkv.machine.transactions import write_unwrapped
from raftkv.replica.state import commands_of
from tests.support.journals import JOURNALS, Journal, LowLevelJournal


@pytest.fixture(params=JOURNALS, ids=["Machine", "low-level"])
def cluster(request, make_cluster):
    return make_cluster(voters=3, machine_class=request.param)


def transaction(client, *lines):
    return client.pipeline("MULTI", *lines, "EXEC")[-1]


def logged(cluster):
    entries = cluster.stores[1].read(1, cluster.replicas[1].applied, bytes_max=1 << 30)
    return [argv for batch in map(commands_of, entries) if batch for argv in batch.commands]


@pytest.mark.parametrize("at", [1, 2], ids=["leader", "follower"])
def test_the_rules_of_redis(cluster, at):
    client = cluster.connect(at=at)
    assert client.pipeline("MULTI", "ADD a", "SIZE", "EXEC") == [OK, QUEUED, QUEUED, [1, 1]]
    assert transaction(client, "ADD b", "REFUSE x", "PING", "ADD c") == [2, Error("ERR no"), client.ask("PING"), 3]
    assert client.pipeline("MULTI", "ADD x", "DISCARD") == [OK, QUEUED, OK]
    for wrong in ("ADD", "UNKNOWN", "RAFT.ONCE 1 1 ADD x", "ADD rude"):
        assert transaction(client, "ADD x", wrong).text.startswith("EXECABORT")
    assert transaction(client, "TAKE x TIMEOUT_MS 0") == [None]
    assert transaction(client) == []
    assert client.ask("WORDS") == [b"a", b"b", b"c"]


@pytest.mark.parametrize("at", [1, 2], ids=["leader", "follower"])
def test_reads_alone_need_no_entry(cluster, at):
    client = cluster.connect(at=at)
    client.ask("ADD a")
    before = logged(cluster)
    assert client.pipeline("SIZE", "MULTI", "SIZE", "WORDS", "EXEC", "SIZE")[-2:] == [[1, [b"a"]], 1]
    assert logged(cluster) == before


def test_watch_recommends_a_command(cluster):
    client = cluster.connect()
    assert "a command of your own" in client.ask("WATCH a").text
    assert client.ask("UNWATCH") == OK


def test_a_blocked_client_is_served_after_the_whole_transaction(cluster):
    waiting = cluster.connect(at=2)
    waiting.send(b"TAKE late TIMEOUT_MS 0".split())
    assert transaction(cluster.connect(), "GIVE a", "TAKE b", "GIVE c", "ADD d") == [1, 2, 3, 4]
    assert waiting.receive() == 5


def test_with_full_memory_only_a_transaction_that_needs_more_is_refused(make_cluster):
    cluster = make_cluster(machine_class=JOURNALS[0])
    client = cluster.connect()
    assert client.pipeline("CONFIG SET maxmemory 1mb", "ADD x")[1].text.startswith("OOM")
    assert transaction(client, "GIVE a", "ADD b").text.startswith("EXECABORT Transaction discarded because of: OOM")
    assert transaction(client, "GIVE a", "SIZE") == [1, 1]


def test_each_command_counts_once_and_is_named_to_the_operator(cluster):
    client = cluster.connect()
    transaction(client, "ADD a", "ADD b", "REFUSE c")
    transaction(client, "SIZE")
    figures = cluster.replicas[1].meter.commands
    assert [figures[name].calls for name in ("multi", "exec", "add", "refuse", "size")] == [2, 2, 2, 1, 1]
    assert figures["refuse"].failed == 1
    texts = summary(logged(cluster)[-1:], cluster.replicas[1].machine)
    assert [text.split()[0] for text in texts] == ["ADD", "ADD", "REFUSE"]


class Mailer(raftkv.Machine):
    version = 2

    @raftkv.write
    def note(self) -> None:
        pass

    @raftkv.write
    def mail(self) -> None:
        self.send()

    @raftkv.write(version=2)
    def fax(self) -> None:
        pass

    @raftkv.effect(before_reply=True)
    def send(self) -> None:
        pass


def test_only_the_reply_to_its_own_transaction_waits_for_an_effect(make_cluster):
    cluster = make_cluster(machine_class=f"{__name__}:Mailer")
    clients = [cluster.connect() for _ in range(3)]
    for client, last in zip(clients, (b"NOTE", b"MAIL", b"NOTE"), strict=True):
        client.post([b"MULTI"], [b"NOTE"], [last], [b"EXEC"])
    cluster.run()
    assert [client.is_silent for client in clients] == [False, True, False]
    effects = cluster.replicas[1].effects
    [due] = effects.take_due()
    effects.on_ended(due.id, well=True)
    cluster.run()
    assert [clients[1].receive() for _ in range(4)][-1] == [OK, OK]


def test_a_command_of_a_pending_version_aborts_its_transaction(make_cluster):
    cluster = make_cluster(voters=3, machine_class=f"{__name__}:Mailer")
    replica = cluster.replicas[1]
    replica.system_machine.version = 1
    replica.admission.follow_system_state()
    assert "'fax' needs version 2" in transaction(cluster.connect(), "MAIL", "FAX").text
    assert not replica.effects.take_due()


class Exhausted(LowLevelJournal):
    """Executes three commands in all."""

    def handle_write(self, context, commands):
        self.COMMANDS_MAX = 3 - len(self.lines)
        return super().handle_write(context, commands)


def adding(count):
    return exec_command([[b"ADD", b"a"]] * count, {}, [])


@pytest.mark.parametrize(
    ("kind", "commands", "replies"),
    [
        (LowLevelJournal, [adding(7), [b"SIZE"]], [[1, 2, 3, 4, 5, 6, 7], 7]),
        (LowLevelJournal, [*[[b"ADD", b"a"]] * 4, adding(1), [b"SIZE"]], [1, 2, 3, *[DEFERRED] * 3]),
        (Exhausted, [adding(3), adding(1), [b"SIZE"]], [[1, 2, 3], DEFERRED, DEFERRED]),
        (Exhausted, [adding(4)], [[1, 2, 3, ENTRY_FULL]]),
        (Journal, [[b"EXEC", b"?"], [], adding(1)], [[], raftkv.commands.replies.unknown_command([]), [1]]),
    ],
)
def test_deferred_and_malformed_commands(kind, commands, replies):
    machines = {True: kind(), False: kind()}
    for wants_replies, machine in machines.items():
        machine.init()
        context = Context(index=1, term=1, time_ms=1, seed=1, wants_replies=wants_replies)
        assert write_unwrapped(execute_writes, machine, Meter(), context, commands) == replies
    assert machines[True].state_hash() == machines[False].state_hash()


def test_a_machine_is_not_told_of_blocked_clients_inside_a_transaction():
    machine = LowLevelJournal()
    machine.init()
    context = Context(index=1, term=1, time_ms=1, seed=1, waiters=[Waiter(7, 0, [b"TAKE", b"late"])])
    command = exec_command([[b"GIVE", b"a"], [b"ADD", b"b"]], {}, [])
    assert write_unwrapped(execute_writes, machine, Meter(), context, [command]) == [[1, 2]]
    assert context.served == [(7, 3)]
