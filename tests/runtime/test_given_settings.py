"""The operator's last change holds, whether a file or a command has made it. tests/integration/test_passwords.py has
real members."""

from itertools import product

import pytest

from raftkv.commands.replies import OK, Simple
from raftkv.datadir import given
from raftkv.errors import ConfigError
from raftkv.machine.internal_commands import settings_command
from raftkv.runtime.given_settings import PAST_PASSWORDS
from raftkv.runtime.security import passwords, users_versions
from raftkv.storage.files import Files
from tests.support.given_site import CANDIDATES, Site
from tests.support.tiers import deep

pytestmark = pytest.mark.long


@pytest.fixture(params=[1, deep(2)], ids=["one shard", "two shards"])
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
    assert "the cluster has never had this password" in site.join(site.second, "b")
    assert site.accepted() == "a"
    site.ask("a", "acl setuser default nopass")
    assert not site.join(site.third, "a")
    assert site.accepted() == ""


def test_a_new_member_with_a_new_password_gets_no_vote_until_a_command_sets_it(site):
    site.start_all("a")
    assert "CONFIG SET requirepass" in site.join(site.second, "b")
    assert not site.shared(site.second).may_get_vote()
    site.start(site.second, "b")
    assert site.refusal(site.second), "a second start must not pass"
    assert site.accepted() == "a"
    site.ask("a", "config set requirepass b")
    assert not site.join(site.second, "b")
    assert site.shared(site.second).may_get_vote()
    assert not site.join(site.third, "a"), "an outdated file is no edit"
    assert site.accepted() == "b"


def test_a_new_member_waits_for_another_one_that_starts_with_the_same_edits(site):
    site.start_all("a", users=[ANN, BOB])
    (site.data(site.second) / given.FILE).unlink()
    for member in (site.second, site.third):
        site.start(member, "b", users=[ANN], settles=False)
        site.cluster.advance(2000, step_ms=50)
    site.settle()
    assert not site.refusal(site.second)
    assert (site.accepted(), site.accepted("bob")) == ("b", None)


@pytest.mark.parametrize("has_record", [False, True], ids=["from 0.16.0", "by way of 0.17.0"])
def test_a_password_that_a_command_has_replaced_before_there_was_a_history_is_not_refused(site, has_record):
    stored = passwords.for_log("b")
    texts = {"client.requirepass": stored} | ({PAST_PASSWORDS: stored} if has_record else {})
    site.shared(1).propose([settings_command(texts)], lambda _: None)
    site.settle()
    if has_record:
        given.store(Files(), str(site.data(site.first)), given.GivenRecord(passwords=[passwords.for_log("a")]))
    site.start(site.first, "a")
    assert [site.refusal(site.first), site.join(site.second, "a"), site.accepted()] == ["", "", "b"]
    assert site.join(site.third, "c")


def test_no_password_is_outdated_while_the_cluster_has_none(site):
    site.start_all("a")
    site.start_all("b")
    site.ask("b", "acl setuser default nopass")
    site.shared(site.second).change_here({"client.requirepass": "a"})
    site.settle()
    assert site.accepted() == "a"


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


def test_a_member_without_a_record_refuses_a_file_that_differs_and_the_way_out_works(site):
    site.ask("", "acl setuser ann on >a", "acl setuser bob on >a", "acl setuser eve on >c")
    assert "These users differ: bob, eve." in site.join(site.first, users=[ANN, "user eve on >a"])
    assert not site.shared(site.first).may_get_vote()
    assert [site.accepted(name) for name in ("bob", "eve")] == ["a", "c"]
    site.start(site.first)
    listed = site.ask("", "acl deluser bob", "acl list")
    for member in (site.first, site.second):
        site.start(member, users=[line.decode() for line in listed])
        assert not site.refusal(member)
    assert [site.accepted(name) for name in ("ann", "bob", "eve")] == ["a", None, "c"]


@pytest.mark.parametrize("default", [[], ["user default on nopass ~* +@all"], ["user default on >a ~* +@all"]])
def test_a_member_without_a_record_accepts_a_file_with_the_users_of_the_cluster(site, default):
    site.start(site.first, "a")
    site.ask("a", "acl setuser ann on >a", *(["acl setuser default resetchannels"] if default else []))
    assert not site.join(site.second, "a", users=[ANN, *default])
    site.start(site.second, "a", users=[BOB, *default])
    assert [site.accepted(name) for name in ("default", "ann", "bob")] == ["a", None, "a"]


def test_a_new_member_may_have_any_earlier_file_and_a_loaded_one(site):
    site.start_all(users=[ANN, BOB])
    site.start(site.first, users=[NEW_ANN, BOB])
    assert not site.join(site.second, users=[ANN, BOB])
    assert "differ: bob." in site.join(site.second, users=[NEW_ANN])
    (site.data(site.first) / "users.acl").write_text(NEW_ANN)
    site.ask("", "acl load", "acl setuser eve on >a")
    assert not site.join(site.second, users=[NEW_ANN])
    assert [site.accepted(name) for name in ("ann", "bob", "eve")] == ["b", None, "a"]


def test_a_command_right_after_the_first_start_does_not_make_the_file_unknown(site):
    site.start(site.second, users=[ANN], settles=False)
    assert site.ask("", "acl setuser ann resetpass >c", at=site.second) == OK
    assert [site.refusal(site.second), site.join(site.third, users=[ANN]), site.accepted("ann")] == ["", "", "c"]


def test_a_reload_applies_the_changed_lines(site):
    site.start_all(users=[ADMIN, ANN, BOB])
    site.ask("", "acl setuser admin >b")
    site.reload(site.second, users=[ADMIN, NEW_ANN])
    assert [site.accepted(name) for name in ("admin", "ann", "bob")] == ["ab", "b", None]


def test_a_file_may_begin_empty(site):
    site.ask("", "acl setuser eve on >a")
    assert not site.join(site.second, users=[])
    site.reload(site.second, users=[ANN])
    assert [site.refusal(site.second), site.accepted("ann"), site.accepted("eve")] == ["", "a", "a"]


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
    site.start_all()
    for member, password, line in zip(site.members[-3:], CANDIDATES, (ANN, NEW_ANN, BOB), strict=True):
        site.start(member, password, users=[line])
    steps = []
    monkeypatch.setattr("raftkv.runtime.given_settings.GivenSettings.step", steps.append)
    site.settle()
    assert steps == []


def test_a_damaged_users_file_opens_nothing_and_locks_nobody_out(site):
    site.start_all(users=[ADMIN, "user default off"])
    for lines, reason in (([], "has no users any more"), ([ANN + " -flushal"], "users.acl:1: Error in applying")):
        with pytest.raises(ConfigError, match=reason):
            site.reload(site.second, users=lines)
    site.start(site.second, users=[])
    assert "has no users any more" in site.refusal(site.second)
    site.start(site.second, users=[ADMIN])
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


@pytest.mark.parametrize("part_bytes", [users_versions.PART_BYTES, 50])
def test_a_restore_applies_the_lines_that_have_changed_or_gone_since_the_backup(site, monkeypatch, part_bytes):
    monkeypatch.setattr(users_versions, "PART_BYTES", part_bytes)
    site.start_all("a", users=[ANN, BOB])
    site.ask("a", "acl save")
    saved = (site.data(site.first) / "users.acl").read_text().splitlines()
    site.start_all("b", users=saved)
    site.ask("b", "acl setuser ann resetpass >c")
    backup = site.back_up()
    site.restore(backup, "b", users=[ADMIN, *(line for line in saved if "bob" not in line)])
    assert [site.accepted(name) for name in ("default", "admin", "ann", "bob")] == ["b", "a", "c", None]
    site.restore(backup, "b", users=[])
    assert [site.refusal(site.first), site.accepted("bob")] == ["", "a"]


def test_a_backup_without_the_lines_takes_an_edit_only_if_no_command_has_changed_its_users(site, monkeypatch):
    with monkeypatch.context() as as_0_17:
        as_0_17.setattr(users_versions.UsersFile, "missing_lines", lambda *_: {})
        site.start_all(users=[ANN, BOB])
        plain = site.back_up()
        site.ask("", "acl setuser eve on >a")
        changed = site.back_up()
    site.restore(plain, users=[ANN])
    assert [site.refusal(site.first), site.accepted("bob")] == ["", None]
    site.restore(changed, users=[ANN])
    assert "differ: bob, eve." in site.refusal(site.first)
    site.restore(changed, users=[ANN, BOB])
    assert [site.refusal(site.first), site.accepted("eve")] == ["", "a"]


def test_the_lines_of_thousands_of_users_fit_into_the_log(make_cluster, tmp_path):
    site = Site(make_cluster(voters=3), tmp_path, 1)
    lines = [f"user user{number} on nopass" for number in range(1500)]
    site.start_all(users=[ANN, *lines])
    site.restore(site.back_up(), users=lines)
    assert [site.refusal(1), site.accepted("ann")] == ["", None]
