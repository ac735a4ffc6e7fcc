"""Settings that all members share: decided on through the log, followed by each member, remembered over a restart."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import msgspec
import pytest

from raftkv.commands.replies import OK, Error, Simple
from raftkv.raft.state import Role
from raftkv.replica.snapshots.file_jobs import Job
from raftkv.runtime.driver import IDLE_TICK_INTERVAL_MS
from raftkv.runtime.security import passwords
from raftkv.runtime.security.passwords import hashed
from raftkv.runtime.shared_settings import FILE, NEW_PASSWORD_FILE, NO_PASSWORD
from tests.support.cluster import Client, Cluster

NOAUTH = Error("NOAUTH Authentication required.")
WRONG = Error("WRONGPASS invalid username-password pair or user is disabled.")


def run_jobs(jobs: list[Job]) -> None:
    for job in jobs:
        result, error = job.execute()
        job.then(result) if error is None else job.failed(error)


def hand_over(cluster: Cluster) -> None:
    """From member 1 to member 2, the one that clients talk to."""
    cluster.replicas[1].node.transfer_leadership(2)
    cluster.advance(200)
    assert cluster.replicas[2].node.role is Role.LEADER


class Told(list[tuple[str, dict[str, Any]]]):
    """A log that keeps what it is told."""

    def __getattr__(self, level: str) -> Any:
        return lambda event, **fields: self.append((event, fields))


@pytest.fixture
def slow_checks(monkeypatch: pytest.MonkeyPatch) -> list[bytes]:
    """The passwords that the slow hash was computed for."""
    checked: list[bytes] = []
    fits = passwords.fits

    def noted(password: bytes, hash_: str) -> bool:
        checked.append(password)
        return fits(password, hash_)

    monkeypatch.setattr(passwords, "fits", noted)
    return checked


# ---- through the log


@pytest.mark.slow
@pytest.mark.parametrize("at", [1, 2], ids=["leader", "follower"])
@pytest.mark.parametrize("routing", ["forward", "redirect"])
def test_a_setting_changed_at_one_member_changes_at_all(
    make_cluster: Callable[..., Cluster], at: int, routing: str
) -> None:
    cluster = make_cluster(voters=3, at=at, client_routing=routing)
    client = cluster.connect()
    assert client.ask("config set maxmemory 1gb maxclients 7") == OK
    assert client.ask("config get maxmemory maxclients") == [b"maxmemory", b"1073741824", b"maxclients", b"7"]
    for replica in cluster.replicas.values():
        assert replica.system_machine.settings == {"redis.memory_bytes_max": "1073741824"}


def test_a_member_that_leads_later_refuses_what_the_cluster_refuses(make_cluster: Callable[..., Cluster]) -> None:
    cluster = make_cluster(voters=3, at=2)
    client = cluster.connect()
    assert client.ask("config set maxmemory 1") == OK
    hand_over(cluster)
    assert client.ask("set a 1").text.startswith("OOM")


def test_limits_of_sessions_are_changed_for_all(make_cluster: Callable[..., Cluster]) -> None:
    cluster = make_cluster(voters=3, at=2)
    client = cluster.connect()
    assert client.ask("config set session-sessions-max 1") == OK
    hand_over(cluster)
    assert client.ask(f"raft.once {client.ask('raft.session open')} 1 incr a") == 1
    assert client.ask("raft.session open").text.startswith("SESSIONSFULL")


def test_a_client_cannot_write_the_internal_command(client: Client) -> None:
    assert client.ask("raft.settings redis.memory_bytes_max 1").text.startswith("ERR unknown command")
    client.ask("multi")
    assert client.ask("raft.settings redis.memory_bytes_max 1").text.startswith("ERR unknown command")


def test_inside_a_transaction_nothing_is_changed(client: Client) -> None:
    client.ask("multi")
    client.ask("config set maxmemory 1gb maxclients 7")
    [reply] = client.ask("exec")
    assert isinstance(reply, Error)
    assert client.ask("config get maxmemory maxclients") == [b"maxmemory", b"0", b"maxclients", b"10000"]


# ---- the password


@pytest.mark.slow
def test_the_log_never_holds_the_password(client: Client, cluster: Cluster) -> None:
    client.ask("config set requirepass hunter2")
    replica = cluster.replicas[1]
    log = b"".join(entry.data for entry in replica.node.log.slice(1, replica.applied, 1000, 1 << 20))
    assert b"client.requirepass" in log
    assert b"hunter2" not in log + b"".join(replica.system_machine.snapshot())
    shown = client.ask("config get requirepass")[1]
    assert b"hunter2" not in shown
    assert client.call(b"CONFIG", b"SET", b"requirepass", shown) == OK
    assert client.ask("auth hunter2") == OK
    assert client.call(b"AUTH", shown) == WRONG, "the hash is no password"


@pytest.mark.long
def test_ten_thousand_clients_that_reconnect_cost_one_slow_check(cluster: Cluster, slow_checks: list[bytes]) -> None:
    first = cluster.connect()
    first.ask("config set requirepass secret")
    client = cluster.connect()
    for _ in range(100):
        assert client.pipeline("auth secret", "auth wrong", "hello 3 auth default secret", "reset")[:2] == [OK, WRONG]
    assert slow_checks == [b"secret"]


@pytest.mark.long
def test_a_wrong_password_that_is_repeated_costs_one_slow_check(cluster: Cluster, slow_checks: list[bytes]) -> None:
    cluster.connect().ask("config set requirepass secret")
    clients = [cluster.connect() for _ in range(20)]
    assert {client.ask("auth wrong").text for client in clients} == {WRONG.text}
    assert slow_checks == [b"wrong"]


@pytest.mark.long
def test_a_user_may_have_two_slow_hashes() -> None:
    """Two checks must not make each other begin again for ever."""
    checks = passwords.PasswordCheck()
    in_flight: list[Callable[[], None]] = []
    checks.run = in_flight.append
    hashes = [hashed(password) for password in (b"first", b"second")]
    for _ in hashes:
        assert None in [checks.is_right(b"second", each) for each in hashes]
        in_flight.pop()()
    assert [checks.is_right(b"second", each) for each in hashes] == [False, True]


@pytest.mark.long
def test_unauthenticated_clients_with_many_connections_keep_nobody_out(cluster: Cluster) -> None:
    """While no client has sent the right password yet, each other one costs a slow check."""
    cluster.connect().ask("config set requirepass secret")
    in_flight: list[Callable[[], None]] = []
    cluster.frontend.shared.passwords.run = in_flight.append
    for number in range(100):
        unauthenticated = cluster.connect()
        unauthenticated.connection.address = f"10.0.0.2:{number}"
        unauthenticated.send([b"AUTH", b"guess %d" % number])
    client = cluster.connect()
    client.send([b"AUTH", b"secret"])
    for _ in range(2):
        cluster.advance(50)
        in_flight.pop()()
    cluster.advance(50)
    assert client.receive() == OK


@pytest.mark.long
def test_others_are_served_during_a_slow_check(cluster: Cluster) -> None:
    setter = cluster.connect()
    setter.ask("config set requirepass secret")
    in_flight: list[Callable[[], None]] = []
    cluster.frontend.shared.passwords.run = in_flight.append
    first, second, gone = cluster.connect(), cluster.connect(), cluster.connect()
    first.send([b"HELLO", b"3", b"AUTH", b"default", b"secret", b"SETNAME", b"first"], [b"PING"])
    gone.send([b"AUTH", b"guess"])
    second.send([b"AUTH", b"guess 2"])
    cluster.advance(50)
    assert first.is_silent
    assert setter.ask("ping") == Simple("PONG")
    gone.connection.close("test")
    in_flight.pop()()
    cluster.advance(20)
    assert first.receive()[b"proto"] == 3
    assert first.receive() == Simple("PONG")
    assert first.connection.name == b"first"
    assert second.wait() == WRONG, "once the right password is known, a wrong one needs no slow check"
    assert in_flight == []


def test_clients_that_are_logged_in_stay(cluster: Cluster) -> None:
    setter, other = cluster.connect(), cluster.connect()
    setter.ask("config set requirepass secret")
    assert (setter.ask("ping"), other.ask("ping"), cluster.connect().ask("ping")) == (
        Simple("PONG"),
        Simple("PONG"),
        NOAUTH,
    )


def test_a_client_that_connected_before_the_member_knew_the_password_must_log_in(cluster: Cluster) -> None:
    setter, unauthenticated = cluster.connect(), cluster.connect()
    follow, cluster.frontend.shared.follow = cluster.frontend.shared.follow, lambda: None  # type: ignore[method-assign]
    setter.ask("config set requirepass secret")
    cluster.advance(10_000, step_ms=1000)
    assert unauthenticated.ask("ping") == Simple("PONG")
    cluster.frontend.shared.follow = follow  # type: ignore[method-assign]
    cluster.advance(2 * IDLE_TICK_INTERVAL_MS)
    assert unauthenticated.ask("ping") == NOAUTH


# ---- own and shared values


@pytest.mark.slow
def test_another_value_in_the_own_file_is_logged_and_does_not_count(make_cluster, tmp_path) -> None:
    cluster = make_cluster(redis_memory_bytes_max="5000000000", client_requirepass="mine")
    cluster.frontend.shared.use_directory(str(tmp_path), run_jobs)
    cluster.advance(2000)
    cluster.frontend.log = told = Told()
    client = cluster.connect()
    client.ask("auth mine")
    assert client.ask("config get maxmemory") == [b"maxmemory", b"5000000000"]
    assert client.ask("config set maxmemory 6gb requirepass ours") == OK
    cluster.advance(2000)
    assert client.ask("config get maxmemory") == [b"maxmemory", b"6442450944"]
    values = [(f["setting"], f["own_value"], f["cluster_value"]) for event, f in told if event == "setting_overridden"]
    assert values == [
        ("client.requirepass", "(hidden)", "(hidden)"),
        ("redis.memory_bytes_max", "5000000000", "6442450944"),
    ]

    told.clear()
    client.ask("config set session-ttl-ms 70000")
    client.ask("acl setuser somebody on")
    cluster.advance(2000)
    assert told == [], "nothing new is overridden"


@pytest.mark.slow
def test_the_own_file_may_hold_the_same_password(
    make_cluster: Callable[..., Cluster], slow_checks: list[bytes], tmp_path: Path
) -> None:
    cluster = make_cluster(client_requirepass="same")
    cluster.frontend.shared.use_directory(str(tmp_path), run_jobs)
    cluster.frontend.log = told = Told()
    client = cluster.connect()
    client.ask("auth same")
    client.ask("config set requirepass same")
    cluster.advance(2000)
    slow_checks.clear()
    assert cluster.connect().ask("auth same") == OK
    assert slow_checks == []
    assert [event for event, _ in told if event == "setting_overridden"] == []


@pytest.mark.slow
def test_the_own_file_may_hold_a_hash(make_cluster: Callable[..., Cluster]) -> None:
    client = make_cluster(client_requirepass=hashed(b"secret")).connect()
    assert [client.ask(line) for line in ("ping", "auth wrong", "auth secret")] == [NOAUTH, WRONG, OK]


# ---- the data directory


@pytest.mark.slow
def test_a_member_that_starts_asks_for_the_password_before_its_log_is_read(
    make_cluster: Callable[..., Cluster], tmp_path: Path
) -> None:
    before = make_cluster()
    before.frontend.shared.use_directory(str(tmp_path), run_jobs)
    before.connect().ask("config set requirepass secret")
    before.advance(20)
    assert b"secret" not in (tmp_path / FILE).read_bytes()

    after = make_cluster()  # with an empty log, as one that is not read yet
    after.frontend.shared.use_directory(str(tmp_path), run_jobs)
    unauthenticated = after.connect()
    assert (unauthenticated.ask("dirtyget a"), unauthenticated.ask("auth secret")) == (NOAUTH, OK)


def test_settings_in_entries_older_than_the_remembered_ones_are_ignored(
    make_cluster: Callable[..., Cluster], tmp_path: Path
) -> None:
    remembered = {"index": 1000, "settings": {"redis.memory_bytes_max": "7000000000"}}
    (tmp_path / FILE).write_bytes(msgspec.json.encode(remembered))
    cluster = make_cluster()
    cluster.frontend.shared.use_directory(str(tmp_path), run_jobs)
    cluster.replicas[1].system_machine.settings = {"redis.memory_bytes_max": "1"}  # of an entry before entry 1000
    cluster.advance(20)
    assert cluster.frontend.settings.redis.memory_bytes_max == 7_000_000_000


def test_a_damaged_file_is_not_the_end(cluster: Cluster, tmp_path: Path) -> None:
    (tmp_path / FILE).write_bytes(b"{")
    cluster.frontend.shared.use_directory(str(tmp_path), run_jobs)
    assert cluster.connect().ask("ping") == Simple("PONG")


@pytest.mark.slow
def test_an_operator_who_lost_the_password_sets_another_one(cluster: Cluster, tmp_path: Path) -> None:
    cluster.frontend.shared.use_directory(str(tmp_path), run_jobs)
    cluster.connect().ask("config set requirepass lost")
    file = tmp_path / NEW_PASSWORD_FILE
    for text, lines, replies in (
        (hashed(b"found"), ("ping", "auth lost", "auth found"), [NOAUTH, WRONG, OK]),
        ("not a hash", ("ping", "auth found"), [NOAUTH, OK]),
        (NO_PASSWORD, ("ping",), [Simple("PONG")]),
    ):
        file.write_text(text + "\n")
        cluster.advance(1000 + 2 * IDLE_TICK_INTERVAL_MS)
        client = cluster.connect()
        assert [client.ask(line) for line in lines] == replies
        assert not file.exists()


@pytest.mark.long
def test_an_operator_may_remove_the_password_twice(cluster: Cluster, tmp_path: Path) -> None:
    cluster.frontend.shared.use_directory(str(tmp_path), run_jobs)
    for password in ("lost", "lost-again"):
        assert cluster.connect().ask(f"config set requirepass {password}") == OK
        (tmp_path / NEW_PASSWORD_FILE).write_text(NO_PASSWORD)
        cluster.advance(1000 + 2 * IDLE_TICK_INTERVAL_MS)
        assert cluster.connect().ask("ping") == Simple("PONG")


@pytest.mark.long
def test_a_new_password_waits_until_there_is_a_leader(make_cluster: Callable[..., Cluster], tmp_path: Path) -> None:
    cluster = make_cluster(voters=3, at=2)
    cluster.frontend.shared.use_directory(str(tmp_path), run_jobs)
    cluster.cut_off = {1, 3}
    (tmp_path / NEW_PASSWORD_FILE).write_text(hashed(b"new"))
    cluster.advance(10_000, step_ms=100)
    assert (tmp_path / NEW_PASSWORD_FILE).exists()
    cluster.cut_off = set()
    cluster.replicas[1].node.campaign()
    cluster.advance(10_000, step_ms=100)
    assert not (tmp_path / NEW_PASSWORD_FILE).exists()
    assert cluster.connect().ask("auth new") == OK


# ---- users


def test_a_member_that_starts_knows_the_users_before_its_log_is_read(
    make_cluster: Callable[..., Cluster], tmp_path: Path
) -> None:
    before = make_cluster()
    before.frontend.shared.use_directory(str(tmp_path), run_jobs)
    admin = before.connect()
    assert admin.ask("acl setuser admin on >pw ~* &* +@all") == OK
    assert admin.ask("acl setuser default off") == OK
    after = make_cluster()
    after.frontend.shared.use_directory(str(tmp_path), run_jobs)
    client = after.connect()
    assert client.pipeline("ping", "auth admin pw", "ping") == [NOAUTH, OK, Simple("PONG")]


@pytest.mark.long
def test_an_operator_who_has_locked_out_everybody_gets_in_again(cluster: Cluster, tmp_path: Path) -> None:
    cluster.frontend.shared.use_directory(str(tmp_path), run_jobs)
    assert cluster.connect().ask("acl setuser default off -@all") == OK
    assert cluster.connect().ask("auth x") != OK
    (tmp_path / NEW_PASSWORD_FILE).write_text(hashed(b"new"))
    cluster.advance(3000)
    client = cluster.connect()
    assert client.pipeline("ping", "auth new", "acl whoami", "set a 1") == [NOAUTH, OK, b"default", OK]
    assert not (tmp_path / NEW_PASSWORD_FILE).exists()


@pytest.mark.parametrize("name", ["min-replicas-to-write", "min-slaves-to-write"])
def test_a_minimum_of_replicas_is_refused_because_it_would_not_hold(client: Client, name: str) -> None:
    assert "cluster.min_majority" in client.ask(f"config set {name} 10").text
    assert client.pipeline(f"config set {name} 0", f"config get {name}") == [OK, [name.encode(), b"0"]]
