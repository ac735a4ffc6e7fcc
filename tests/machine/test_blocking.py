"""Commands of a declared machine that wait for a condition."""

import pytest

import raftkv
from raftkv.commands.replies import NULL_ARRAY, OK, Error
from raftkv.machine.declared.signatures import DeclarationError
from raftkv.machine.declared.state import StateError
from raftkv.testing import Harness
from tests.support.spy import Spy

EVALUATED = Spy()


class Semaphores(raftkv.Machine):
    PRICE = 1
    permits: raftkv.Map[str, int]
    refill_ms: int | None = None
    session: int = 0

    def has_permit(self, key):
        EVALUATED.note(key)
        if self.permits.get(key, 0) < 0:
            raise raftkv.Refused("CLOSED for good")
        if key == "bug":
            self.permits[key] = 1
        return self.permits.get(key)

    @raftkv.write(wait_until=has_permit)
    def acquire(self, key: str, owner: str, timeout_ms: int | None = None) -> str | None:
        self.permits[key] -= self.PRICE
        self.session = self.context.session
        if owner == "awaits":
            self.notify()
        return None if owner == "silent" else owner

    @raftkv.write
    def release(self, count: int, name: str) -> None:
        self.permits[name] = self.permits.get(name, 0) + count

    @raftkv.write
    def refill(self, after_ms: int) -> None:
        self.refill_ms = self.time_ms + after_ms

    @raftkv.read
    def left(self, key: str) -> int:
        return self.permits.get(key, 0)

    @raftkv.effect(before_reply=True)
    def notify(self) -> None:
        pass

    def deadline_ms(self):
        return self.refill_ms

    def on_time(self):
        self.refill_ms = None
        self.release(1, "a")

    def handle_system_write(self, kind, content, context):
        self.permits["vacancies"] = 3 - len(content)


@pytest.fixture
def cluster(make_cluster):
    return make_cluster(voters=3, machine_class=f"{__name__}:Semaphores")


def blocked(cluster, line, at=2):
    client = cluster.connect(at=at)
    client.send(line.encode().split())
    cluster.advance(10)
    assert client.is_silent
    return client


def test_writes_wake_clients_of_all_members_in_order(cluster, client):
    workers = [blocked(cluster, f"ACQUIRE a w{number} 0", at=1 + number % 3) for number in range(20)]
    other = blocked(cluster, "acquire b other 0")
    assert client.ask("RELEASE 18 a") == OK
    assert [worker.receive() for worker in workers[:18]] == [b"w%d" % number for number in range(18)]
    assert all(each.is_silent for each in (other, *workers[18:]))
    assert {replica.machine.permits["a"] for replica in cluster.replicas.values()} == {0}


@pytest.mark.parametrize(("key", "command"), [("a", "REFILL 300"), ("vacancies", "RAFT.NODE REMOVE 3")])
def test_timers_and_system_writes_wake_a_client(cluster, client, key, command):
    worker = blocked(cluster, f"ACQUIRE {key} w 0")
    client.ask(command)
    assert worker.wait() == b"w"


def test_waiting_adds_no_entry_and_ends_at_the_timeout(cluster):
    cluster.advance(500)
    applied = cluster.replicas[1].applied
    worker = blocked(cluster, "ACQUIRE a w 500")
    EVALUATED.clear()
    assert worker.wait() == NULL_ARRAY
    assert (cluster.replicas[1].applied, EVALUATED) == (applied, ["a"]), "only the read at the timeout evaluates it"


def test_a_write_evaluates_the_condition_once_for_all_its_clients(cluster, client):
    session = client.ask("RAFT.SESSION OPEN")
    for number in range(1, 11):
        blocked(cluster, f"RAFT.ONCE {session} {number} ACQUIRE a w{number} 0")
    EVALUATED.clear()
    client.ask("RELEASE 0 a")
    assert EVALUATED == ["a"]


def test_arguments(client):
    assert client.ask("ACQUIRE a w") is None
    assert client.ask("ACQUIRE a w -1") == Error("ERR timeout is negative")
    assert "not an integer" in client.ask("ACQUIRE a w soon").text
    assert "wrong number" in client.ask("ACQUIRE a w 0 0").text
    assert client.pipeline("RELEASE 2 a", "ACQUIRE a w", f"ACQUIRE a w {2**63 - 1}") == [OK, b"w", b"w"]


def test_a_command_that_returns_none_runs_once(client):
    assert client.pipeline("RELEASE 2 a", "ACQUIRE a silent 0", "LEFT a") == [OK, None, 1]


def test_a_client_that_has_left_takes_nothing(cluster, client):
    blocked(cluster, "ACQUIRE a w 0").close()
    cluster.advance(10)
    client.ask("RELEASE 1 a")
    assert client.ask("LEFT a") == 1


def test_a_client_waits_through_a_snapshot_and_a_failover(cluster):
    cluster.does_jobs = True
    worker = blocked(cluster, "ACQUIRE a w 0")
    assert [cluster.connect(at=member).ask("SAVE") for member in (1, 2, 3)] == [OK] * 3
    cluster.restart(1)
    cluster.advance(2000)
    assert cluster.connect(at=3).ask("RELEASE 2 a") == OK
    assert worker.receive() == b"w"
    cluster.restart(3)
    cluster.advance(2000)
    assert {replica.machine.permits["a"] for replica in cluster.replicas.values()} == {1}


def test_a_numbered_command_runs_once_and_in_its_session(cluster, client):
    session = client.ask("RAFT.SESSION OPEN")
    line = f"RAFT.ONCE {session} 1 ACQUIRE a w 0"
    first, retry = blocked(cluster, line), blocked(cluster, line, at=3)
    client.ask("RELEASE 5 a")
    assert [first.receive(), retry.receive(), client.ask(line), client.ask("LEFT a")] == [b"w", b"w", b"w", 4]
    assert cluster.replicas[1].machine.session == session


def test_nowait_settles_an_earlier_attempt(cluster, client):
    line = f"RAFT.ONCE {client.ask('RAFT.SESSION OPEN')} 1 ACQUIRE a w 0"
    earlier = blocked(cluster, line)
    assert client.pipeline("RAFT.NOWAIT", line, "RELEASE 1 a") == [OK, None, OK]
    assert (earlier.receive(), client.ask("LEFT a")) == (None, 1)
    assert client.pipeline("RESET", "ACQUIRE b w 50")[-1] == NULL_ARRAY


def test_a_condition_can_end_the_wait_with_an_error(cluster, client):
    worker = blocked(cluster, "ACQUIRE a w 0")
    client.ask("RELEASE -1 a")
    assert worker.receive() == Error("CLOSED for good")


@pytest.mark.internal_errors("StateError")
@pytest.mark.parametrize("line", ["ACQUIRE bug w", "ACQUIRE bug w 0"])
def test_a_condition_cannot_change_the_state(client, line):
    assert client.ask(line) == Error("ERR internal error in 'acquire': StateError; nothing was changed")
    assert client.ask("LEFT bug") == 0


def test_an_edit_of_a_served_command_leaves_the_past_alone(cluster, client, monkeypatch):
    assert client.pipeline("RELEASE 2 a", "ACQUIRE a w 0") == [OK, b"w"]
    cluster.advance(1000)
    monkeypatch.setattr(Semaphores, "PRICE", 2)
    cluster.restart(3)
    cluster.advance(500)
    assert cluster.replicas[3].machine.state_hash() == cluster.replicas[1].machine.state_hash()


def test_a_subclass_overrides_the_condition():
    class Reserving(Semaphores):
        def has_permit(self, key):
            return self.permits[key] > 1

    harness = Harness(Reserving)
    harness.call("RELEASE", 2, "a")
    assert [harness.invoke(Reserving.acquire, "a", "w", 0) for _ in range(2)] == ["w", None]


def test_an_effect_before_the_reply_is_refused():
    harness = Harness(Semaphores)
    harness.call("RELEASE", 1, "a")
    with pytest.raises(StateError, match="before_reply"):
        harness.call("ACQUIRE", "a", "awaits")


def no_timeout(self, key: str) -> int | None: ...
def no_key(self, timeout_ms: int) -> int | None: ...
def no_null(self, key: str, timeout_ms: int) -> int: ...


@pytest.mark.parametrize(("method", "text"), [(no_timeout, "timeout_ms"), (no_key, "'key'"), (no_null, "replies null")])
def test_wrong_declarations(method, text):
    with pytest.raises(DeclarationError, match=text):
        type("Wrong", (raftkv.Machine,), {"take": raftkv.write(method, wait_until=Semaphores.has_permit)})


@pytest.mark.parametrize("is_numbered", [False, True])
def test_no_null_while_the_condition_holds_at_the_leader(cluster, client, is_numbered):
    prefix = f"RAFT.ONCE {client.ask('RAFT.SESSION OPEN')} 1 " if is_numbered else ""
    worker = cluster.connect(at=3)
    cluster.cut_off_only({3})
    client.ask("RELEASE 1 a")
    worker.send(f"{prefix}ACQUIRE a w 100".encode().split())
    cluster.advance(300)
    cluster.cut_off_only(set())
    assert worker.wait() == b"w"
