"""Each refusal and health problem about user code is caused on three members under load, and its text is followed."""

import re
import shlex
from functools import partial

import pytest

from tests.integration.cluster import ReplyError, wait_until
from tests.integration.deployment import Deployment
from tests.support.archives import wait_archived
from tests.support.code_as_text import COUNTER, DOUBLED, LOW_LEVEL_COUNTER, edited, migrating
from tests.support.tiers import deep

pytestmark = [pytest.mark.slow, pytest.mark.long]

BONUS = 10**9
EDITED = edited(COUNTER, DOUBLED)
VERSIONED = edited(COUNTER, {"+= STEP": "+= 2 if self.context.version >= 2 else 1"}) + "\n    version = 2\n"
NEW_VERSION_OR_CLEAN_STOP = "put the change under a new version, or stop all members cleanly"

Reexecuting = partial(Deployment, held_from="0.17.0")
"""Each member executes the writes of a `Machine`, as it does those of an extension."""


def with_method(decorator, body):
    """Add the command SPECIAL."""
    return f"{COUNTER}\n    @raftkv.{decorator}\n    def special(self) -> int:\n        {body}\n"


def logged(member, event):
    """Wait for an event, and return the log from there."""
    return wait_until(event, lambda: member.log_text().partition(event)[2])


# ---- a replay with edited code


@pytest.mark.deep
@pytest.mark.parametrize("route", ["new version", "clean stop"])
def test_a_changed_replay_with_the_previous_code_at_hand(tmp_path, route):
    with Reexecuting(tmp_path, COUNTER) as cluster:
        cluster.kill_all()
        for member in cluster:
            assert f"start the previous code. Then {NEW_VERSION_OR_CLEAN_STOP}" in cluster.refusal(member, EDITED)
        cluster.start_all(COUNTER)
        if route == "new version":
            cluster.restart(VERSIONED)
            cluster.raftkv("upgrade", "finalize", "--yes", "--at", f":{cluster.members[1].port}")
        else:
            cluster.stop_all()
            cluster.start_all(EDITED)
        cluster.finish()
        assert cluster.ask("GET") + 2 == cluster.ask("ADD")


@pytest.mark.deep
def test_a_changed_replay_beside_a_running_majority(tmp_path):
    with Reexecuting(tmp_path, COUNTER) as cluster:
        crashed, *others = cluster.leader_last()
        crashed.kill()
        cluster.stop_all(others)
        for member in others:
            cluster.start(member, EDITED)
        assert "rebuild this member from a running majority" in cluster.refusal(crashed, EDITED)
        cluster.rebuild(crashed, EDITED, others[0])
        cluster.finish()


def test_a_changed_replay_is_accepted_at_one_member(tmp_path):
    new = edited(COUNTER, {"STEP = 1": f"STEP = {BONUS + 1}"})  # the remainder counts the writes

    def last_entry(member):
        found = re.search(r"newest\W+entry (\d+) of term (\d+)", cluster.raftkv("wal", "verify", member.data))
        return int(found[2]), int(found[1])

    with Reexecuting(tmp_path, COUNTER) as cluster:
        for member in cluster:
            cluster.ask("SAVE", member)
            cluster.wait_writes()
        cluster.kill_all()
        cluster.stop_load()
        *others, kept = sorted(cluster, key=last_entry)
        text = cluster.refusal(kept, new)
        assert re.search("`raftkv recover` on the one with the newest log, start it .* and rebuild the others", text)
        cluster.raftkv("recover", kept.data, "--members", cluster.addresses, "--yes")
        cluster.start(kept, new, *re.findall(r"(--machine-accept-replay) (\d+)", text)[0])
        assert cluster.ask("GET") % BONUS >= max(cluster.acknowledged)
        cluster.start_load()
        for member in others:
            cluster.rebuild(member, new, kept)
        cluster.finish()


@pytest.mark.deep
@pytest.mark.parametrize("behaves_the_same", [True, False])
def test_a_replay_of_a_low_level_machine_with_changed_source(tmp_path, behaves_the_same):
    new = LOW_LEVEL_COUNTER + "# a comment" if behaves_the_same else edited(LOW_LEVEL_COUNTER, DOUBLED)
    with Deployment(tmp_path, LOW_LEVEL_COUNTER) as cluster:
        cluster.kill_all()
        cluster.stop_load()
        for member in cluster:
            [flag] = re.findall(
                r"(--machine-accept-replay) (\d+)\. Otherwise start the previous", cluster.refusal(member, new)
            )
            cluster.start(member, *((new, *flag) if behaves_the_same else (LOW_LEVEL_COUNTER,)))
        cluster.wait_linked()
        assert cluster.ask("GET") <= max(cluster.acknowledged) + len(cluster.members)
        cluster.start_load()
        cluster.finish()


@pytest.mark.deep
def test_a_member_that_is_cut_off_when_it_stops(tmp_path):
    with Reexecuting(tmp_path, COUNTER, "--cluster-min-majority", "3") as cluster:
        paused, doubting, leader = cluster.leader_last()

        def has_uncommitted_entry():
            return doubting.status()["last"] > leader.status()["commit"]

        paused.pause()
        wait_until("an entry cannot be committed", has_uncommitted_entry)
        cluster.stop_all([leader, doubting])
        paused.resume()
        cluster.stop_all([paused])
        assert "start all members, and stop them again" in logged(doubting, "stop_incomplete")
        cluster.start_all(COUNTER)
        cluster.stop_all()
        cluster.start_all(EDITED)
        cluster.finish()


@pytest.mark.deep
def test_a_stop_without_its_snapshot(tmp_path):
    slow = COUNTER + "\n    def snapshot(self):\n        while True: yield b''\n"
    with Reexecuting(tmp_path, slow, "--snapshot-stop-timeout-ms", "50") as cluster:
        cluster.stop_all()
        for member in cluster:
            assert "needs code that gives the same results" in logged(member, "stop_snapshot_skipped")
        cluster.start_all(COUNTER)
        cluster.finish()


@pytest.mark.deep
def test_a_restore_with_edited_code(tmp_path):
    archive = tmp_path / "archive"
    archive.mkdir()
    with Reexecuting(tmp_path / "old", COUNTER, "--backup-directory", str(archive), "--backup-log-every", "1s") as old:
        leader = old.leader_last()[-1]
        wait_archived(leader)
        old.wait_writes()
        old.stop_load()
        wait_archived(leader)
    new = Deployment(tmp_path / "new", EDITED)
    new.acknowledged = old.acknowledged
    for member in new:
        restore = "restore", archive, *new.code, "--data", member.data, "--id", member.id, "--members", new.addresses
        assert "restore with the previous code" in new.raftkv(*restore, source=EDITED, exit_code=3)
        new.raftkv(*restore, source=COUNTER)
    with new:
        new.finish()


# ---- members with different code or data


@pytest.mark.deep
def test_an_outvoted_member_and_different_source_code(tmp_path):
    with Reexecuting(tmp_path, COUNTER) as cluster:
        member, successor, _ = cluster.leader_last()
        cluster.stop_all([member])
        cluster.wait_writes()
        cluster.lead(successor)  # under the same leader, the member would exit
        cluster.start(member, EDITED)
        assert "Restart them with the code of the majority" in cluster.problem("outvoted").next_step
        assert "Deploy the same code on all members" in cluster.problem("code_differs").next_step
        cluster.restart(COUNTER, member)
        cluster.finish()


MARKING = with_method("write", "self.mark = 1; return 0") + "\n    mark: int = 0\n"


@pytest.mark.deep
def test_an_outvoted_member_with_the_code_of_the_majority(tmp_path):
    source = edited(MARKING, {"self.mark = 1": "import os; self.mark = int('ODD' in os.environ)"})
    with Reexecuting(tmp_path, source) as cluster:
        member, leader, _ = cluster.leader_last()
        member.env["ODD"] = "1"
        cluster.stop_all([member])
        cluster.ask("SPECIAL")
        cluster.lead(leader)  # under the same leader, the member would exit
        cluster.start(member, source)
        assert "rebuild them if they have it" in cluster.problem("outvoted").next_step
        cluster.wait_writes(100)  # the leader compares a few times meanwhile
        cluster.rebuild(member, source, leader)
        cluster.finish()


@pytest.mark.deep
def test_an_outvoted_member_that_has_answered(tmp_path):
    """With other source code, the member would hand over before it answers."""
    source = "import os\nMARK = 1 + ('ODD' in os.environ)\n" + edited(MARKING, {"mark = 1": "mark = MARK"})
    with Reexecuting(tmp_path, source) as cluster:
        member, _, leader = cluster.leader_last()
        member.env["ODD"] = "1"
        cluster.restart(source, member)
        cluster.lead(member)
        cluster.ask("SPECIAL", member)
        assert "Rebuild them with the code of the majority" in cluster.problem("needs_rebuild").next_step
        del member.env["ODD"]
        cluster.rebuild(member, source, leader)
        cluster.finish()


@pytest.mark.deep
@pytest.mark.parametrize("position", range(3))
def test_nondeterministic_code_without_a_majority(tmp_path, position):
    corrected = with_method("write", "return self.mark") + "\n    mark: int = 0\n"
    with Reexecuting(tmp_path, edited(MARKING, {"self.mark = 1": "import os; self.mark = os.getpid()"})) as cluster:
        kept = cluster.leader_last()[position]
        mark = kept.pid
        cluster.ask("SPECIAL")
        steps = "one by one, .* Transfer leadership to the one whose data you keep, and rebuild the others"
        assert re.search(steps, cluster.problem("results_differ").next_step)
        cluster.restart(corrected)
        cluster.lead(kept)
        for member in cluster:
            if member is not kept:
                cluster.rebuild(member, corrected, kept)
        cluster.finish()
        assert cluster.ask("SPECIAL") == mark


# ---- versions and migrations

CORRECTED_MIGRATION = migrating(f"self.total += {BONUS}")
BROKEN_MIGRATION = migrating(f"self.total += {BONUS}; int('1,000')")


@pytest.mark.internal_errors("the migration to version")
@pytest.mark.parametrize("rolls_back", [False, deep(True)])
def test_a_failed_migration(tmp_path, rolls_back):
    with Deployment(tmp_path, COUNTER, "--cluster-upgrade", "manual") as cluster:
        address = f":{cluster.members[1].port}"
        finalize = "upgrade", "finalize", "--yes", "--at", address
        cluster.restart(BROKEN_MIGRATION)
        for text in cluster.raftkv(*finalize, exit_code=2), cluster.raftkv("status", address):
            assert re.search(r"Counter\.convert fails: ValueError.*1,000", text)
            assert "one by one, with a corrected migration or with the previous code" in text
        if rolls_back:
            cluster.members[3].kill()
            cluster.wait_writes()
            cluster.start(cluster.members[3], COUNTER)
            cluster.restart(COUNTER, cluster.members[1], cluster.members[2])
            cluster.finish()
            cluster.start_load()
        cluster.restart(CORRECTED_MIGRATION)
        assert cluster.ask("GET") < BONUS
        cluster.raftkv(*finalize)
        cluster.finish()
        assert cluster.ask("GET") // BONUS == 1


@pytest.mark.deep
def test_a_migration_that_fails_in_its_committed_entry(tmp_path):
    passes_once = migrating(f"import os; os.mkdir({str(tmp_path / 'tried')!r})")
    with Deployment(tmp_path, COUNTER) as cluster:
        cluster.stop_all()
        for member in cluster:
            cluster.start(member, passes_once)
        repaired = set()

        def repair():
            for member in set(cluster) - repaired:
                if member.process.poll() == 3:
                    assert "start each member that has this error with a corrected migration" in member.log_text()
                    cluster.start(member, CORRECTED_MIGRATION)
                    repaired.add(member)
            return repaired == set(cluster)

        wait_until("all members have been corrected", repair)
        cluster.finish()
        assert cluster.ask("GET") // BONUS == 1


ENDLESS = "while True: __import__('time').sleep(0.01)"


@pytest.mark.deep
def test_an_endless_migration(tmp_path):
    with Deployment(tmp_path, COUNTER) as cluster:
        cluster.stop_all()
        for member in cluster:
            cluster.start(member, migrating(ENDLESS))
        [text, *_] = wait_until(
            "it is logged", lambda: [each.log_text() for each in cluster if "migration_running" in each.log_text()]
        )
        assert re.search(r"Counter\.convert.*stop all members, and start them with a corrected migration", text)
        assert "--without-entry" not in text
        for member in cluster:
            member.terminate()
        cluster.start_all(CORRECTED_MIGRATION)
        cluster.finish()
        assert cluster.ask("GET") // BONUS == 1


@pytest.mark.deep
def test_code_that_is_older_than_the_active_version(tmp_path):
    with Deployment(tmp_path, VERSIONED) as cluster:
        member = cluster.members[1]
        cluster.stop_all([member])
        assert "start this member with the newer software" in cluster.refusal(member, COUNTER)
        cluster.start(member, VERSIONED)
        cluster.finish()


EXTENSION = """
import raftkv

tally = raftkv.Extension("tally", version=2)

@tally.write
def add(db: raftkv.DatabaseHandle, key: bytes) -> int:
    return db.call("INCR", key)
"""
NEXT_EXTENSION = EXTENSION + '\ntally = raftkv.Extension("tally", version=3, previous=tally)\n'
SUBCLASS = "from raftkv.redis.machine import RedisMachine\n\nclass Own(RedisMachine):\n    pass\n"
LOADS_EXTENSION = ("--extension", "app:tally")


@pytest.mark.deep
@pytest.mark.parametrize(
    ("version", "remedy", "repaired"),
    [(1, "install that version", EXTENSION), (3, "pass version 2 as previous=", NEXT_EXTENSION)],
    ids=["older", "newer"],
)
def test_an_extension_without_its_active_version(tmp_path, version, remedy, repaired):
    with Deployment(tmp_path, EXTENSION, code=LOADS_EXTENSION, write="TALLY.ADD n", read="GET n") as cluster:
        member, *others = cluster
        cluster.stop_all([member])
        assert remedy in cluster.refusal(member, edited(EXTENSION, {"version=2": f"version={version}"}))
        cluster.start(member, repaired)
        cluster.restart(repaired, *others)
        cluster.finish()


@pytest.mark.deep
def test_a_missing_extension_is_loaded_and_then_removed(tmp_path):
    with Deployment(tmp_path, EXTENSION, code=LOADS_EXTENSION, write="INCR n", read="GET n") as cluster:
        member = cluster.members[1]
        cluster.ask("TALLY.ADD other", member)
        cluster.wait_writes()
        member.kill()
        cluster.code = ()
        assert re.search("load it with --extension .* stop using it, .* SAVE", cluster.refusal(member, EXTENSION))
        cluster.start(member, EXTENSION, *LOADS_EXTENSION)
        cluster.wait_linked()
        for each in cluster:
            cluster.ask("SAVE", each)
        cluster.restart(EXTENSION)
        cluster.finish()
        assert cluster.ask("GET other") == b"1"


@pytest.mark.deep
def test_a_missing_subclass(tmp_path):
    with Deployment(tmp_path, SUBCLASS, code=("--machine", "app:Own"), write="INCR n", read="GET n") as cluster:
        member = cluster.members[1]
        cluster.stop_all([member])
        cluster.code = ()
        cluster.start(member, SUBCLASS, *re.findall(r"add (--machine) ([\w:]+)", cluster.refusal(member, SUBCLASS))[0])
        cluster.finish()


# ---- bugs

TIMER = f"""{COUNTER}
    is_due: bool = True

    def deadline_ms(self):
        return 1 if self.is_due and self.total else None

    def on_time(self):
        self.is_due = False
        self.total += {BONUS}
"""


def failing_timer(method):
    return edited(TIMER, {f"{method}(self):": f"{method}(self):\n        if self.is_due: raise KeyError"})


@pytest.mark.internal_errors("on_time", "deadline_ms")
@pytest.mark.parametrize("method", ["on_time", deep("deadline_ms")])
def test_a_failing_timer(tmp_path, method):
    with Deployment(tmp_path, failing_timer(method)) as cluster:
        assert "restart the members one by one" in cluster.problem("timer_stuck").next_step
        cluster.restart(TIMER)
        wait_until("the timer fires", lambda: cluster.acknowledged[-1] > BONUS)
        cluster.finish()
        assert cluster.ask("GET") // BONUS == 1


@pytest.mark.deep
@pytest.mark.internal_errors("on_time", "deadline_ms")
def test_a_failing_timer_that_each_member_executes(tmp_path):
    with Reexecuting(tmp_path, failing_timer("on_time")) as cluster:
        assert NEW_VERSION_OR_CLEAN_STOP in cluster.problem("timer_stuck").next_step
        cluster.stop_all()
        cluster.start_all(TIMER)
        wait_until("the timer fires", lambda: cluster.acknowledged[-1] > BONUS)
        cluster.finish()
        assert cluster.ask("GET") // BONUS == 1


def with_effect(body):
    effect = f"\n    @raftkv.effect(durable=True)\n    def mail(self) -> None:\n        {body}\n"
    return with_method("write", "self.mail(); return 0") + effect


@pytest.mark.deep
def test_a_failing_effect(tmp_path):
    sent = tmp_path / "sent"
    with Deployment(tmp_path, with_effect("raise ConnectionError")) as cluster:
        cluster.ask("SPECIAL")
        assert "Repair the effect" in cluster.problem("effect_stuck").next_step
        cluster.restart(with_effect(f"open({str(sent)!r}, 'w').close()"))
        wait_until("the effect has run", sent.exists)
        cluster.finish()


@pytest.mark.deep
@pytest.mark.parametrize("skips", [False, True])
def test_an_endless_write(tmp_path, skips):
    """The write passes the leader's trial, as it would if it were not sampled."""
    body = f"if is_in_trial.get(): return 0\n        {ENDLESS}"
    source = "from raftkv.machine.determinism.trial import is_in_trial\n" + with_method("write", body)
    with Reexecuting(tmp_path, source) as cluster:
        leader = cluster.leader_last()[-1]
        with leader.client() as client:
            client.send("SPECIAL")
            text = logged(leader, "entry_stuck")
        assert "stop all members. Start them with corrected code, or first skip the entry" in text
        for member in cluster:
            member.terminate()
        for member in cluster if skips else ():
            _, command, _, *flags = shlex.split(re.search("`(.*?)`", text)[1])
            cluster.raftkv(command, member.data, *flags, "--yes")
        cluster.start_all(source if skips else with_method("write", "return 0"))
        cluster.finish()


@pytest.mark.deep
def test_an_effect_that_blocks_the_event_loop(tmp_path):
    with Deployment(tmp_path, edited(with_effect(ENDLESS), {"def mail": "async def mail"})) as cluster:
        leader = cluster.leader_last()[-1]
        with leader.client() as client:
            client.send("SPECIAL")
            assert "in mail" in logged(leader, "event_loop_blocked")
        for member in cluster:
            member.terminate()
            cluster.start(member, with_effect("pass"))
        cluster.finish()


@pytest.mark.deep
def test_an_endless_read(tmp_path):
    with Deployment(tmp_path, with_method("read", ENDLESS), "--machine-read-timeout-ms", "500") as cluster:
        with pytest.raises(ReplyError, match="read_timeout_ms"):
            cluster.ask("SPECIAL")
        cluster.restart(with_method("read", "return 7"))
        cluster.finish()
        assert cluster.ask("SPECIAL") == 7
