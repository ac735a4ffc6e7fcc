"""The operator's last change holds, whether a file or a command has made it. tests/integration/test_passwords.py has
real members."""

from itertools import product

import pytest

from raftkv.commands.replies import OK, Simple
from raftkv.datadir import given
from raftkv.runtime.security import passwords
from raftkv.storage.files import Files

pytestmark = pytest.mark.long
CANDIDATES = ("a", "b", "c")


def run_jobs(jobs):
    for job in jobs:
        result, error = job.execute()
        job.then(result) if error is None else job.failed(error)


class Site:
    """A cluster whose members have data directories, and settings of their own. The operator's tests restart
    `first`, `second` and `third`. With two shards, these are the members of the second one."""

    def __init__(self, cluster, directory, shards):
        self.cluster, self.directory = cluster, directory
        if shards == 2:
            cluster.add_group(2, [4, 5, 6])
        self.members = list(cluster.replicas)
        self.first, self.second, self.third = self.members[-3:]
        for member in self.members:
            cluster.open(member)
        self.settle()

    def start(self, member, password="", *, users=None, settles=True, **flags):
        """Restart a member. `users`: the lines of its users file."""
        cluster, data = self.cluster, self.data(member)
        if users is not None:
            (data / "users.acl").write_text("\n".join(users))
            flags["client_users_file"] = str(data / "users.acl")
        usual = cluster._flags
        cluster._flags = usual | {"client-requirepass": password} | {k.replace("_", "-"): v for k, v in flags.items()}
        if settles:
            cluster.cut_off.discard(member)
        cluster.restart(member)
        cluster.open(member)._frontend.shared.use_directory(str(data), run_jobs)
        cluster._flags = usual
        if settles:
            self.settle()

    def start_all(self, password="", **more):
        for member in self.members:
            self.start(member, password, **more)

    def data(self, member):
        (self.directory / str(member)).mkdir(exist_ok=True)
        return self.directory / str(member)

    def settle(self):
        self.cluster.advance(5000, step_ms=50)

    def running(self):
        return [member for member in self.members if member not in self.cluster.cut_off]

    def ask(self, login, *lines, at=None):
        client = self.cluster.connect(at=at or self.first)
        if login:
            assert client.ask(f"auth {login}") == OK
        replies = []
        for line in lines:
            client.send(line.encode().split())
            replies.append(client.wait())
        self.settle()
        return replies[-1]

    def logins(self, member, user="default"):
        """The passwords that a member accepts. "" if it needs none."""
        if user == "default" and self.cluster.connect(at=member).ask("ping") == Simple("PONG"):
            return ""
        return (
            "".join(each for each in CANDIDATES if self.cluster.connect(at=member).ask(f"auth {user} {each}") == OK)
            or None
        )

    def accepted(self, user="default"):
        """The passwords that all running members accept. They must agree."""
        [found] = {self.logins(member, user) for member in self.running()}
        return found


@pytest.fixture(params=[1, 2], ids=["one shard", "two shards"])
def site(request, make_cluster, tmp_path, monkeypatch):
    monkeypatch.setattr(passwords, "COST", 10)
    return Site(make_cluster(voters=3), tmp_path, request.param)


# ---- the password


def test_a_password_holds_after_the_rights_of_default_have_changed(site):
    site.start_all()
    assert site.ask("", "acl setuser default -flushall") == OK
    site.start(site.second, "a")
    assert site.accepted() == "a"
    site.start(site.second, "b")
    assert site.accepted() == "b"
    assert site.ask("b", "flushall").text.startswith("NOPERM")


def test_a_member_without_a_record_closes_only_a_cluster_that_never_had_a_password(site):
    assert site.ask("", "acl setuser default -flushall") == OK
    site.start(site.first, "a")
    assert site.accepted() == "a"
    site.start(site.second, "b")
    assert site.accepted() == "a"
    site.ask("a", "acl setuser default nopass")
    site.start(site.third, "a")
    assert site.accepted() == ""


def test_only_a_command_removes_a_password(site):
    site.start_all("a")
    site.start_all()
    assert site.accepted() == "a"
    site.start_all("a")
    client = site.cluster.connect(at=site.first)
    client.send([b"AUTH", b"a"], [b"CONFIG", b"SET", b"requirepass", b""])
    assert [client.wait(), client.wait()] == [OK, OK]
    site.start_all("a")
    assert site.accepted() == ""
    site.start(site.first)
    site.start(site.first, "a")
    assert site.accepted() == "a"


def test_unchanged_files_and_the_rest_of_a_rolling_restart_undo_no_command(site):
    site.start_all("a")
    site.start(site.first, "b")
    assert site.ask("b", "config set requirepass c") == OK
    site.start_all("b")
    assert site.accepted() == "c"


@pytest.mark.parametrize("command", ["config set requirepass {}", "acl setuser default resetpass >{}"])
def test_a_file_that_was_edited_but_never_read_brings_no_revoked_password_back(site, command):
    site.start_all("a")
    site.ask("a", command.format("b"))
    site.ask("b", command.format("c"))
    site.start(site.second, "b")
    assert site.accepted() == "c"


@pytest.mark.parametrize("last", ["c", "a"])
def test_a_member_that_returns_with_an_old_file_brings_no_revoked_password_back(site, last):
    site.start_all("a")
    site.cluster.kill(site.third)
    for password in ("b", last):
        site.start(site.first, password)
    site.start(site.third, "b", settles=False)
    early = site.cluster.connect(at=site.third)
    assert early.ask("auth b") == OK
    early.send([b"SET", b"k", b"1"])
    site.cluster.cut_off_only(set())
    site.settle()
    assert site.accepted() == last
    assert early.wait() != OK
    assert site.ask(last, "get k") is None
    assert early.connection.closed or early.ask("ping").text.startswith("NOAUTH")


def test_a_second_shard_that_returns_with_old_files_asks_the_first_one(make_cluster, tmp_path):
    site = Site(make_cluster(voters=3), tmp_path, 2)
    site.start_all("a")
    site.cluster.kill(4, 5, 6)
    for password in ("b", "c"):
        site.start(1, password)
    for member in (4, 5, 6):
        site.start(member, "b", settles=False)
    deliver = site.cluster.deliver
    site.cluster.deliver = lambda sender, sends: deliver(sender, [s for s in sends if (s[0] > 3) == (sender > 3)])
    site.cluster.cut_off_only(set())
    site.settle()
    site.cluster.deliver = deliver
    for first in (1, 2, 3):
        for second in (4, 5, 6):
            site.cluster.relink(first, second)
    site.settle()
    assert site.accepted() == "c"


@pytest.mark.parametrize("reached", [1, 3])
def test_a_rollback_holds(site, reached):
    site.start_all("a")
    for password in ("b", "a"):
        for member in site.members[-reached:]:
            site.start(member, password)
        assert site.accepted() == password


def test_a_rollback_holds_if_the_member_has_stopped_before_it_learned_the_outcome(site, monkeypatch):
    site.start_all("a")
    with monkeypatch.context() as patch:
        patch.setattr("raftkv.runtime.given_settings.GivenSettings._settle", lambda _: None)
        site.start(site.second, "b")
    assert site.accepted() == "b"
    site.start(site.second, "a")
    assert site.accepted() == "a"


def test_a_new_password_holds_whatever_the_member_had_before(site):
    site.start_all("a")
    site.start(site.first, "b")
    site.cluster.kill(site.first)
    site.start(site.second, "c")
    assert site.accepted() == "c"


def test_a_second_password_stays_while_the_files_change(site):
    site.start_all("a")
    site.ask("a", "acl setuser default >b")
    site.start_all("b")
    assert site.accepted() == "ab"


def test_a_new_password_holds_on_its_member_at_once_and_its_clients_stay(site):
    site.start_all("a")
    site.cluster.kill(site.third)
    site.start(site.third, "b", settles=False)
    assert site.logins(site.third) == "b"
    client = site.cluster.connect(at=site.third)
    client.ask("auth b")
    site.start(site.first, "b")
    site.settle()
    site.cluster.cut_off_only(set())
    site.settle()
    assert client.ask("ping") == Simple("PONG")
    assert client.ask("config get requirepass")[1].startswith(b"scrypt:")


def test_a_client_of_a_member_that_does_not_know_the_password_yet_gets_nothing(site):
    site.cluster.kill(site.third)
    site.start(site.first, "a")
    site.ask("a", "set secret 1")
    site.start(site.third, settles=False)
    reader, writer = site.cluster.connect(at=site.third), site.cluster.connect(at=site.third)
    reader.send([b"GET", b"secret"])
    writer.send([b"SET", b"secret", b"2", b"GET"])
    site.cluster.advance(20)
    site.cluster.cut_off_only(set())
    site.settle()
    assert b"1" not in (reader.wait(), writer.wait())
    assert reader.ask("ping").text.startswith("NOAUTH")
    assert site.ask("a", "get secret") == b"1"


@pytest.mark.parametrize("restarts", [True, False], ids=["down", "cut off"])
@pytest.mark.parametrize(
    ("user", "rules"), [("default", "resetpass >b"), ("ann", "resetpass >b"), ("ann", "off"), ("ann", ">b -flushall")]
)
def test_a_login_that_was_revoked_while_its_member_was_away_ends(site, user, rules, restarts):
    site.start_all("a")
    site.ask("a", "acl setuser ann on >a ~* +@all")
    earlier = site.cluster.connect(at=site.second)
    assert earlier.ask(f"auth {user} a") == OK
    site.cluster.kill(site.third)
    assert site.ask("a", f"acl setuser {user} {rules}") == OK
    if restarts:
        site.start(site.third, "a", settles=False)
    else:
        site.settle()
    late = site.cluster.connect(at=site.third)
    assert late.ask(f"auth {user} a") == OK
    late.send([b"SET", b"k", b"1"])
    site.cluster.cut_off_only(set())
    site.settle()
    is_still_valid = rules.startswith(">")
    assert earlier.ask("get k") == (b"1" if is_still_valid else None)
    assert (not late.connection.closed and late.connection.authenticated) == is_still_valid


def test_a_login_that_was_revoked_while_its_shard_was_cut_off_ends(make_cluster, tmp_path):
    site = Site(make_cluster(voters=3), tmp_path, 2)
    cluster, links = site.cluster, list(product((1, 2, 3), (4, 5, 6)))
    site.ask("", "acl setuser ann on >a")
    deliver = cluster.deliver
    cluster.deliver = lambda sender, sends: deliver(sender, [s for s in sends if (s[0] > 3) == (sender > 3)])
    for first, second in links:
        cluster.replicas[first].on_link_down(second)
        cluster.replicas[second].on_link_down(first)
    site.ask("", "acl setuser ann resetpass >b", at=1)
    site.settle()
    late = cluster.connect(at=5)
    assert late.ask("auth ann a") == OK
    cluster.deliver = deliver
    for link in links:
        cluster.relink(*link)
    site.settle()
    assert site.accepted("ann") == "b"
    assert late.connection.closed


def test_the_password_of_another_user_is_not_shared(site):
    site.start(site.first, "a", client_user="joiner")
    assert site.logins(site.second) == ""


def test_a_reload_changes_the_password(site):
    site.start_all("a")
    site.cluster.open(site.second)._frontend.shared.change_here({"client.requirepass": "b"})
    site.settle()
    assert site.accepted() == "b"
    assert b"scrypt:" in (site.data(site.second) / given.FILE).read_bytes()


def test_a_restored_member_that_starts_late_undoes_no_command(site):
    site.start_all("a")
    site.cluster.kill(site.third)
    for member in (site.first, site.third):
        given.store(Files(), str(site.data(member)), given.GivenRecord(is_restored=True))
    site.start(site.first, "b")
    assert site.accepted() == "b"
    site.ask("b", "config set requirepass c")
    site.start(site.third, "b")
    assert site.accepted() == "c"


def test_a_changed_setting_replaces_that_of_a_command(site):
    def limits():
        return {site.cluster.open(each)._frontend.settings.session.sessions_max for each in site.members}

    site.start_all(session_sessions_max="5")
    site.ask("", "config set session-sessions-max 6")
    site.start(site.second, session_sessions_max="5")
    assert limits() == {6}
    site.start(site.second, session_sessions_max="7")
    assert limits() == {7}
    site.start(site.second)
    assert limits() == {10_000}


# ---- users

ADMIN = "user admin on >a ~* &* +@all"
ANN, NEW_ANN, BOB = "user ann on >a", "user ann on >b", "user bob on >a"


def test_only_changed_lines_of_the_users_file_change_users(site):
    site.start_all(users=[ADMIN, ANN, BOB])
    site.ask("", "acl setuser eve on >a", "acl setuser admin >b")
    site.start(site.second, users=[ADMIN, NEW_ANN])
    assert [site.accepted(name) for name in ("admin", "ann", "bob", "eve")] == ["ab", "b", None, "a"]
    site.ask("", "acl setuser ann resetpass >c", "acl setuser bob on >c")
    site.start_all(users=[ADMIN, NEW_ANN])
    assert [site.accepted(name) for name in ("ann", "bob")] == ["c", "c"]


def test_a_users_file_counts_as_unchanged_without_a_record(site):
    site.ask("", "acl setuser ann on >c")
    site.start(site.first, users=[ANN])
    assert site.accepted("ann") == "c"
    site.start(site.second)
    site.start(site.second, users=[ANN, BOB])
    assert [site.accepted(name) for name in ("ann", "bob")] == ["a", "a"]


@pytest.mark.parametrize("last", [[ADMIN], [ADMIN, ANN]], ids=["newer", "rolled back"])
def test_a_member_that_returns_with_an_old_users_file_changes_nothing(site, last):
    site.start_all(users=[ADMIN, ANN])
    site.cluster.kill(site.third)
    site.start(site.first, users=[ADMIN, NEW_ANN, BOB])
    site.start(site.first, users=last)
    site.start(site.third, users=[ADMIN, NEW_ANN, BOB])
    assert [site.accepted(name) for name in ("ann", "bob")] == ["a" if ANN in last else None, None]


@pytest.mark.parametrize("missing", ["_new_users_history", "_settle"])
def test_a_rollback_of_users_holds_if_the_member_has_stopped_halfway(site, monkeypatch, missing):
    site.start_all(users=[ANN])
    with monkeypatch.context() as patch:
        for name in {missing, "_settle"}:
            patch.setattr(f"raftkv.runtime.given_settings.GivenSettings.{name}", lambda _: {})
        site.start(site.second, users=[NEW_ANN, BOB])
    assert site.accepted("ann") == "b"
    site.start(site.second, users=[ANN])
    assert [site.accepted(name) for name in ("ann", "bob")] == ["a", None]


def test_a_new_member_brings_the_first_users_to_a_cluster_with_a_password(site):
    site.start(site.first, "a")
    site.start(site.second, users=[ANN, "user default on nopass ~* +@all"])
    assert (site.accepted(), site.accepted("ann")) == ("a", "a")


def test_a_version_that_a_member_has_skipped_leaves_nothing_behind(site):
    site.start_all(users=[ADMIN, ANN])
    site.start(site.first, users=[ADMIN, NEW_ANN, BOB])
    for member in (site.second, site.first):
        site.start(member, users=[ANN])
    assert [site.accepted(name) for name in ("admin", "ann", "bob")] == [None, "a", None]


def test_the_rest_of_a_rolling_restart_undoes_no_command_that_brings_users_back(site):
    site.start_all(users=[ANN, BOB])
    site.start(site.first, users=[NEW_ANN])
    site.ask("", "acl setuser ann resetpass >a", "acl setuser bob on >a")
    site.start_all(users=[NEW_ANN])
    assert [site.accepted(name) for name in ("ann", "bob")] == ["a", "a"]


def test_an_idle_cluster_logs_and_stores_nothing(site, monkeypatch):
    for member, password, line in zip(site.members[-3:], CANDIDATES, (ANN, NEW_ANN, BOB), strict=True):
        site.start(member, password, users=[line])
    steps = []
    monkeypatch.setattr("raftkv.runtime.given_settings.GivenSettings.step", steps.append)
    site.settle()
    assert steps == []


@pytest.mark.parametrize("lines", [[], ["wrong"], [ADMIN]], ids=["empty", "wrong", "without default"])
def test_a_damaged_users_file_opens_nothing_and_locks_nobody_out(site, lines):
    site.start_all(users=[ADMIN, "user default off"])
    site.start(site.second, users=lines)
    assert (site.accepted(), site.accepted("admin")) == (None, "a")


def test_save_and_load_update_the_record(site):
    site.start_all(users=[ADMIN])
    site.ask("", "acl setuser ann on >a", "acl setuser bob on >a", "acl save")
    saved = (site.data(site.first) / "users.acl").read_text().splitlines()
    site.ask("", "acl deluser ann")
    site.start_all(users=saved)
    assert site.accepted("ann") is None
    site.start(site.first, users=[line for line in saved if "bob" not in line])
    assert site.accepted("bob") is None

    (site.data(site.first) / "users.acl").write_text(NEW_ANN)
    site.ask("", "acl load", "acl deluser ann")
    site.start_all(users=[NEW_ANN])
    assert site.accepted("ann") is None


def test_the_first_users_do_not_remove_the_password(site):
    site.start(site.second, "a", users=["user default on nopass ~* +@all", ANN])
    assert (site.accepted(), site.accepted("ann")) == ("a", "a")


def test_a_restore_applies_a_users_file_that_the_backup_does_not_know(site):
    site.start_all(users=[ANN])
    site.ask("", "acl setuser ann resetpass >c")
    for lines, expected in (([ANN], "c"), ([NEW_ANN], "b")):
        given.store(Files(), str(site.data(site.second)), given.GivenRecord(is_restored=True))
        site.start(site.second, users=lines)
        assert site.accepted("ann") == expected
