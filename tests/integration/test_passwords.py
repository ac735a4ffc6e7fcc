"""Real members demand the password that the operator has set last. See also tests/runtime/test_given_settings.py."""

import contextlib
import signal

import pytest

from tests.faults.topology import check_out
from tests.integration.cluster import Cluster, Member, ReplyError, free_ports, wait_until
from tests.support.forked import run_raftkv
from tests.support.releases import LAST_RELEASE, restart_all_with, use_release
from tests.support.tiers import deep

pytestmark = pytest.mark.processes
long = pytest.mark.long
VARIABLE = "RAFTKV_CLIENT_REQUIREPASS"
CANDIDATES = ("first", "second", "third")


def call(member, password, *argv):
    with member.client() as client:
        if password:
            client("AUTH", password)
        return client(*argv)


def works(member, password, *argv):
    with contextlib.suppress(OSError, ReplyError):
        call(member, password, *argv)
        return True
    return False


def wait_for(password, *members):
    """Wait until the members serve with this password alone. None may answer without one in the meantime."""

    def holds(member):
        assert not works(member, "", "PING")
        return works(member, password, "SET", "k", 1) and [password] == [
            each for each in CANDIDATES if works(member, each, "PING")
        ]

    for member in members:
        wait_until(f"member {member.id} demands the {password} password", lambda member=member: holds(member))


def restart(member, password):
    member.kill()
    member.env[VARIABLE] = password
    member.start()


def with_password(cluster, password):
    for member in cluster:
        member.env[VARIABLE] = password
    return cluster


def test_a_new_password_in_the_settings_holds_after_a_change_of_rights(tmp_path):
    with Cluster(tmp_path, 1) as cluster:
        member = cluster.wait_leader()
        call(member, "", "ACL", "SETUSER", "default", "-flushall")
        for password in ("first", "second"):
            restart(member, password)
            wait_for(password, member)
        assert call(member, "second", "CONFIG", "GET", "requirepass")[1].startswith(b"scrypt:")
        assert not any(b"second" in file.read_bytes() for file in member.data.iterdir() if file.is_file())


@long
@pytest.mark.parametrize("way", ["peer port", "client port", "second shard"])
def test_a_member_that_joins_demands_the_password(tmp_path, way):
    with with_password(Cluster(tmp_path, 1), "first") as cluster:
        [founder] = cluster
        wait_for("first", founder)
        flags = ["--join", f"127.0.0.1:{founder.port if way == 'client port' else founder.peer_port}"]
        flags += ["--cluster-group", "2"] if way == "second shard" else []
        joiner = Member(2, *free_ports(2), tmp_path / "member2", flags)
        joiner.env[VARIABLE] = "first" if way == "client port" else ""
        joiner.start()
        try:

            def demands_it():
                assert not works(joiner, "", "GET", "k")
                return works(joiner, "first", "GET", "k")

            wait_until("the new member demands the password", demands_it)
            wait_for("first", joiner)
            restart(joiner, "second")
            wait_for("second", joiner, founder)
        finally:
            joiner.kill()


@long
def test_rotations_by_file_and_by_command(tmp_path):
    with with_password(Cluster(tmp_path), "first") as cluster:
        one, two, three = cluster
        wait_for("first", *cluster)
        for password in ("second", "first"):  # the second round is the rollback of a Secret
            for member in cluster:
                restart(member, password)
                wait_for(password, *cluster)
        three.kill()
        restart(one, "second")
        wait_for("second", one, two)
        call(two, "second", "CONFIG", "SET", "requirepass", "third")
        restart(three, "second")
        wait_until("the old file is reported", lambda: "setting_overridden" in three.log_text())
        restart(two, "first")
        wait_for("third", *cluster)


@long
def test_rotations_during_a_held_upgrade_and_its_rollback(tmp_path):
    release = check_out(LAST_RELEASE)
    cluster = with_password(Cluster(tmp_path), "first")
    one, two, three = cluster
    for member in cluster:
        use_release(member, release)
    with cluster:
        wait_for("first", *cluster)
        use_release(one, None)
        for password in ("first", "second"):
            restart(one, password)
            wait_for(password, *cluster)
            wait_until("it is stored", lambda: b"scrypt:" in call(two, password, "CONFIG", "GET", "requirepass")[1])  # noqa: B023
        restart(three, "second")
        wait_for("second", *cluster)
        call(three, "second", "CONFIG", "SET", "requirepass", "third")
        use_release(two, None)
        restart(two, "second")
        wait_for("third", *cluster)
        for member in (one, two):
            use_release(member, release)
            restart(member, "second")
            wait_for("third", *cluster)


@long
@pytest.mark.parametrize("given", ["second", deep("first"), deep("")], ids=["new", "earlier", "none"])
def test_a_restored_cluster_takes_the_given_password(tmp_path, given):
    file = tmp_path / "backup.raftkv"
    with with_password(Cluster(tmp_path / "old", 1), "first") as old:
        [member] = old
        wait_for("first", member)
        restart(member, "third")
        wait_for("third", member)
        code, told = run_raftkv("backup", f":{member.port}", file, "--password", "third")
        assert code == 0, told
    new = with_password(Cluster(tmp_path / "new"), given)
    table = ",".join(f"{member.id}=127.0.0.1:{member.peer_port}" for member in new)
    for member in new:
        code, told = run_raftkv("restore", file, "--id", member.id, "--data", member.data, "--members", table)
        assert code == 0, told
    with new:
        wait_for(given or "third", *new)


@long
def test_a_user_who_is_deleted_from_the_file_cannot_log_in(tmp_path):
    file = tmp_path / "users.acl"
    file.write_text("user ann on >secret +ping\nuser bob on >secret +ping\n")
    with Cluster(tmp_path, 1, "--client-users-file", str(file)) as cluster:
        member = cluster.wait_leader()
        wait_until("the file is recorded", (member.data / "GIVEN").exists)
        file.write_text("user ann on >secret +ping\n")
        restart(member, "")
        cluster.wait_leader()
        wait_until("bob is gone", lambda: call(member, "", "ACL", "USERS") == [b"ann", b"default"])


ANN, BOB = "user ann on >secret +ping\n", "user bob on >secret +ping\n"


def wait_for_users(names, *members):
    def users_at(member):
        with contextlib.suppress(OSError):
            return b" ".join(call(member, "", "ACL", "USERS")).decode()

    wait_until(f"the users are {names}", lambda: all(users_at(member) == names for member in members))


def joining(founder, directory, *flags):
    return Member(2, *free_ports(2), directory / "member2", ["--join", f"127.0.0.1:{founder.peer_port}", *flags])


@long
@pytest.mark.parametrize("shard", [1, 2])
def test_a_reload_applies_the_users_file_and_a_wrong_one_is_refused(tmp_path, shard):
    file = tmp_path / "users.acl"
    file.write_text(ANN + BOB)
    with Cluster(tmp_path, 1, "--client-users-file", str(file)) as cluster:
        founder = cluster.wait_leader()
        member = joining(founder, tmp_path, "--cluster-group", str(shard), "--client-users-file", str(file))
        cluster.members[2] = member
        member.start()
        wait_until("the file is recorded", (member.data / "GIVEN").exists)

        file.write_text("user ann on >secret +ping -flushal\n")
        member.process.send_signal(signal.SIGHUP)
        wait_until("the reload fails", lambda: "settings_not_reloaded" in member.log_text())
        file.write_text(ANN)
        member.process.send_signal(signal.SIGHUP)
        wait_for_users("ann default", *cluster)

        for text, reason in (("user ann -flushal\n", "users.acl:1: Error in"), ("", "has no users any more")):
            file.write_text(text)
            restart(member, "")
            assert member.wait_exit(60) == 2
            assert reason in member.log_text().splitlines()[-1]


@long
@pytest.mark.parametrize("way", ["fixed ID", deep("automatic ID"), deep("command"), "second shard"])
def test_a_new_member_with_a_new_password_exits_without_a_vote(tmp_path, way):
    with with_password(Cluster(tmp_path, 1), "first") as cluster:
        [founder] = cluster
        wait_for("first", founder)
        flags = {"automatic ID": ["--id", "auto"], "second shard": ["--cluster-group", "2"]}.get(way, [])
        member = cluster.members[2] = joining(founder, tmp_path, *flags)
        if way == "command":
            member._argv[-2:] = ["--cluster-wait", "yes"]
        restart(member, "second")
        if way == "command":
            wait_until("it waits", member.has_begun)
            works(member, "second", "RAFT.CLUSTER", "JOIN", f"127.0.0.1:{founder.peer_port}")
        assert member.wait_exit(60) == 2
        assert "the cluster has never had this password" in member.log_text()
        wait_for("first", founder)  # a second voter would have taken the quorum along

        works(founder, "first", "CONFIG", "SET", "requirepass", "second")  # a shard that is down cannot confirm it
        member.start()
        wait_for("second", *cluster)
        wait_until("it has accepted the password", (member.data / "GIVEN").exists)
        if way.endswith("ID"):
            wait_until("it has a vote", lambda: "joined" in member.log_text())


@long
def test_edits_of_the_users_file_during_a_held_upgrade_and_its_rollback(tmp_path):
    release, file = check_out(LAST_RELEASE), tmp_path / "users.acl"
    file.write_text(ANN + BOB)
    cluster = Cluster(tmp_path, 3, "--client-users-file", str(file))
    one, two, three = cluster
    for member in cluster:
        use_release(member, release)

    def edit(member, checkout, text, names):
        recorded = (member.data / "GIVEN").read_bytes()
        file.write_text(text)
        use_release(member, checkout)
        restart(member, "")
        wait_for_users(names, *cluster)

        def is_recorded():
            record = (member.data / "GIVEN").read_bytes()
            return record != recorded and b':""' not in record  # an empty digest: the change is in flight

        wait_until("the file is recorded", is_recorded)

    with cluster:
        wait_until("the file is recorded", lambda: all((member.data / "GIVEN").exists() for member in cluster))
        call(one, "", "ACL", "SETUSER", "eve")
        edit(one, None, ANN, "ann default eve")
        edit(two, None, ANN, "ann default eve")
        edit(one, release, ANN + "user tom\n", "ann default eve tom")
        edit(one, None, "user tom\n", "default eve tom")
        for member in (three, two, one):
            use_release(member, None)
            member.env.pop("RAFTKV_CLUSTER_UPGRADE")
            restart(member, "")
            cluster.wait_equal()
        cluster.wait_leader()
        edit(one, None, BOB, "bob default eve")


@long
def test_an_edit_under_a_release_without_records_is_refused_and_the_way_out_needs_no_old_release(tmp_path):
    file = tmp_path / "users.acl"
    file.write_text(ANN + BOB)
    cluster = with_password(Cluster(tmp_path, 1, "--client-users-file", str(file)), "first")
    [member] = cluster
    use_release(member, check_out("0.16.0"))
    with cluster:
        wait_until("it has its users", lambda: "users_founded" in member.log_text())
        call(member, "first", "CONFIG", "SET", "requirepass", "second")
        file.write_text(ANN)
        restart_all_with(cluster, None)
        assert member.wait_exit(60) == 2
        assert "These users differ: bob." in member.log_text()

        member.start("--client-users-file", "")
        wait_for("second", member)
        call(member, "second", "ACL", "DELUSER", "bob")
        file.write_bytes(b"\n".join(call(member, "second", "ACL", "LIST")))
        restart(member, "first")
        wait_for("second", member)
        wait_until("the file is recorded", lambda: b"users_versions" in (member.data / "GIVEN").read_bytes())
        assert call(member, "second", "ACL", "USERS") == [b"ann", b"default"]
