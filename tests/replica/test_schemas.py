"""Members restart with code whose schema differs from the recorded one."""

import re
from contextlib import closing, contextmanager

import pytest

from raftkv.commands.replies import OK
from raftkv.errors import SchemaChanged, WrongMachine
from raftkv.replica.snapshots.slices import all_slices, restore
from raftkv.replica.system.machine import SystemMachine
from tests.support.cluster import Cluster
from tests.support.edited_schemas import (
    JOBS,
    MIGRATING_JOBS,
    MIGRATING_WALLET,
    ONE_ACCOUNT,
    RENAMES,
    TWO_JOBS,
    WALLET,
    Workload,
    above,
    blocks_of,
    edited,
    imported,
    second_wallet,
    settings_of,
)

with_and_without_snapshot = pytest.mark.parametrize("has_snapshot", [False, True])
NEW_READ = """
@wallet.read
def has(db: raftkv.DatabaseHandle, key: bytes) -> int:
    return db.call("EXISTS", key)
"""
MORE_JOB_FIELDS = edited(
    JOBS,
    {
        "    last_id: int": "    paused: bool = False\n    tags: raftkv.Map[int, str]\n    last_id: int",
        "    state: str": "    tries: int = 0\n    state: str",
    },
)
MORE_WALLET_FIELDS = edited(WALLET, {"    cents: int": "    is_frozen: bool = False\n    cents: int"})


@contextmanager
def running(workload, voters=1, has_snapshot=False, **flags):
    flags["snapshot_idle_bytes_max"] = "0"
    with closing(Cluster(voters, **settings_of(workload.source), **workload.settings, **flags)) as cluster:
        cluster.connect().pipeline(*workload.writes)
        cluster._flags.pop("machine-options", None)
        if has_snapshot:
            save(cluster)
        yield cluster


def ask(cluster, line, at=1):
    return cluster.connect(at=at).ask(line)


def save(cluster):
    cluster.does_jobs = True
    for member in cluster.replicas:
        cluster.connect(at=member).post([b"RAFT.SNAPSHOT", b"NOW"])
    cluster.advance(1000, 50)
    cluster.does_jobs = False
    assert all(each.snapshots.newest for each in cluster.replicas.values())


def restart(cluster, source, *members):
    """An empty `source` has no extension."""
    cluster._flags |= settings_of(source) if source else {"redis-extensions": ""}
    for member in members or [1]:
        cluster.restart(member)
        cluster.advance(200, 50)
        if not cluster.replicas[1].leads:
            cluster.replicas[1].trigger_election()
        cluster.advance(1500, 50)


def assert_equal_states(cluster):
    cluster.advance(200, 50)
    assert len({each.state.changes.value for each in cluster.replicas.values()}) == 1
    machines = [each.system_machine for each in cluster.replicas.values()]
    assert (
        len({(sum(each.digests()), sum(each.machine.digests()), each.machine.state_hash()) for each in machines}) == 1
    )


@pytest.mark.long
@with_and_without_snapshot
@pytest.mark.parametrize("rename", RENAMES.values(), ids=RENAMES)
def test_a_rename_is_refused_until_it_is_declared(rename, has_snapshot):
    with running(rename.workload, has_snapshot=has_snapshot) as cluster:
        with pytest.raises(SchemaChanged, match=re.escape(rename.remedy)):
            restart(cluster, rename.undeclared)
        for _ in range(2):
            restart(cluster, rename.declared)
            assert ask(cluster, rename.workload.read) == rename.workload.expected
            save(cluster)


def test_a_snapshot_from_the_leader_is_checked():
    with running(TWO_JOBS) as cluster:
        leader = cluster.replicas[1]
        machine = imported(RENAMES["nested field"].undeclared).Jobs()
        slices = all_slices(leader.system_machine.snapshot(), leader.machine.snapshot())
        with pytest.raises(SchemaChanged, match=r"Job\.state"):
            restore(leader.applied, slices, SystemMachine(machine), machine)


HARMLESS = {name: (each.workload, each.declared) for name, each in RENAMES.items()} | {
    "new fields of a machine": (TWO_JOBS, MORE_JOB_FIELDS),
    "new field of an extension": (ONE_ACCOUNT, MORE_WALLET_FIELDS),
    "new read": (ONE_ACCOUNT, WALLET + NEW_READ),
    "renamed Map": (TWO_JOBS, above(edited(JOBS, {"jobs": "queue"}), "Jobs", 'renamed("jobs", to="queue")')),
}


@pytest.mark.long
@pytest.mark.parametrize(("workload", "source"), HARMLESS.values(), ids=HARMLESS)
def test_members_stay_equal_during_a_rolling_restart_and_a_rollback(workload, source):
    with running(workload, voters=3) as cluster:
        for step, (member, code) in enumerate(
            [(2, source), (2, workload.source), (2, source), (3, source), (1, source)]
        ):
            restart(cluster, code, member)
            cluster.connect(at=1).pipeline(*workload.writes)
            assert_equal_states(cluster)
            assert ask(cluster, workload.read, member) == ask(cluster, workload.read)
            if step == 0:
                save(cluster)
        restart(cluster, source, 2)
        assert_equal_states(cluster)


@pytest.mark.long
@pytest.mark.parametrize(
    ("workload", "source"),
    [(TWO_JOBS, MORE_JOB_FIELDS), (ONE_ACCOUNT, MORE_WALLET_FIELDS)],
    ids=["machine", "extension"],
)
def test_a_new_field_is_recorded_when_a_held_upgrade_is_finalized(workload, source):
    with running(workload, cluster_upgrade="manual") as cluster:
        for code in (source, workload.source, source):
            restart(cluster, code)
            cluster.connect(at=1).pipeline(*workload.writes)
            save(cluster)
        view = cluster.replicas[1].machine_info
        [pending] = view.pending_versions()
        assert ask(cluster, "RAFT.UPGRADE FINALIZE") == OK
        assert pending in view.active_versions()
        restart(cluster, workload.source)  # the field is unused
        assert cluster.replicas[1].machine_info.pending_versions()


@pytest.mark.parametrize("name", ["effect", "nested field"])
def test_a_pending_effect_survives_a_rename(name):
    with running(TWO_JOBS, has_snapshot=True) as cluster:
        restart(cluster, RENAMES[name].declared)
        [effect] = cluster.replicas[1].system_machine.outbox.waiting.values()
        assert cluster.replicas[1].machine.run_effect(effect, "") == "done"


def test_a_field_is_removed_only_by_a_declaration():
    source = edited(JOBS, {"    text: str\n": "", "Job(words)": "Job()"})
    with running(TWO_JOBS, has_snapshot=True) as cluster:
        with pytest.raises(SchemaChanged, match=re.escape('removed("text")')):
            restart(cluster, source)
        with pytest.raises(SchemaChanged, match="run the code of version 2 first"):
            restart(cluster, above(source, "Job(", 'removed("text", migrated_in=2)'))
        restart(cluster, above(source, "Job(", 'removed("text")'))
        assert ask(cluster, "SHOW") == TWO_JOBS.expected


def test_only_an_empty_map_is_removed_without_a_declaration():
    source = edited(JOBS, {"jobs": "queue"})
    with running(TWO_JOBS, has_snapshot=True) as cluster:
        restart(cluster, edited(JOBS, {"    spare: raftkv.Map[int, int]\n": ""}))
        with pytest.raises(SchemaChanged, match=re.escape('removed("jobs")')):
            restart(cluster, source)
        restart(cluster, above(source, "Jobs", 'removed("jobs")'))
        assert ask(cluster, "SHOW") == [2, 9]


def test_a_command_may_be_called_version():
    with running(TWO_JOBS._replace(source=edited(JOBS, {"def show": "def version"}))) as cluster:
        assert ask(cluster, "VERSION") == TWO_JOBS.expected


# ---- migrations


def test_a_migration_runs_once_when_the_last_member_has_its_version():
    with running(TWO_JOBS, voters=3) as cluster:
        restart(cluster, MIGRATING_JOBS, 1, 2)
        assert ask(cluster, "SUBMIT c") == 3
        cluster.does_jobs = True
        restart(cluster, MIGRATING_JOBS, 3)
        assert ask(cluster, "SUBMIT d") == 104
        assert all(each.snapshots.newest for each in cluster.replicas.values())
        restart(cluster, MIGRATING_JOBS, 1)
        restart(cluster, edited(MIGRATING_JOBS, {"@raftkv.migrate(version=2)": ""}), 2)
        assert ask(cluster, "SUBMIT e") == 105
        assert_equal_states(cluster)


def test_a_migration_waits_for_a_held_upgrade():
    with running(TWO_JOBS, cluster_upgrade="manual") as cluster:
        restart(cluster, MIGRATING_JOBS)
        assert ask(cluster, "SUBMIT c") == 3
        assert ask(cluster, "RAFT.UPGRADE FINALIZE") == OK
        assert ask(cluster, "SUBMIT d") == 104


@pytest.mark.long
def test_an_extension_converts_each_value_once_even_without_its_old_version():
    alone = edited(MIGRATING_WALLET, {", previous=wallet": ""})
    with running(ONE_ACCOUNT) as cluster:
        ask(cluster, "WALLET.ADD bob 7")
        restart(cluster, MIGRATING_WALLET)
        assert [ask(cluster, "WALLET.ADD ann 1") for _ in range(2)] == [1001, 1002]
        with pytest.raises(WrongMachine, match="pass version 1 as previous"):
            restart(cluster, alone)
        restart(cluster, MIGRATING_WALLET)
        save(cluster)
        with pytest.raises(SchemaChanged, match="cents"):
            restart(cluster, second_wallet({"cents": "mills", ", previous=wallet": ""}))
        restart(cluster, alone)
        assert [ask(cluster, f"WALLET.SHOW {name}") for name in ("ann", "bob")] == [1002, 70]


@pytest.mark.long
def test_the_versions_of_an_extension_can_be_merged():
    with running(ONE_ACCOUNT) as cluster:
        restart(cluster, f'{WALLET}\nwallet = raftkv.Extension("wallet", version=2, previous=wallet)\n{NEW_READ}')
        save(cluster)
        restart(cluster, edited(WALLET + NEW_READ, {'"wallet")': '"wallet", version=2)'}))
        assert (ask(cluster, "WALLET.HAS ann"), ask(cluster, "WALLET.ADD ann 1")) == (1, 101)


@pytest.mark.long
def test_the_guide_fixes_a_bug_renames_a_field_and_migrates():
    first, second, renamed_account, _, _ = blocks_of("changing-code")
    versions = [first, first + second, first + renamed_account + second.replace(".cents", ".balance")]
    versions = [each.replace("Bank", "Jobs") for each in versions]
    with running(Workload(versions[0], {}, ["PAY ann 10"], "", None), voters=3) as cluster:
        for source, members, balance in ((1, [1, 2], -24), (1, [3], -33), (2, [1], -44), (2, [2, 3], -55)):
            restart(cluster, versions[source], *members)
            assert ask(cluster, "PAY ann 10") == balance
            assert_equal_states(cluster)


# ---- the commands of extensions


@pytest.mark.long
def test_a_new_command_is_unknown_until_all_shards_have_it():
    script = [b"EVAL", b"return redis.pcall('wallet.has', KEYS[1]) == 1 and 1 or 0", b"1", b"ann"]
    with running(ONE_ACCOUNT) as cluster:
        cluster.add_group(2, [2])
        restart(cluster, WALLET + NEW_READ, 1)
        assert "member 2" in ask(cluster, "WALLET.HAS ann").text
        assert cluster.connect(at=1).call(*script) == 0
        restart(cluster, WALLET + NEW_READ, 2)
        assert (ask(cluster, "WALLET.HAS ann", 2), cluster.connect(at=2).call(*script)) == (1, 1)
        applied = [each.applied for each in cluster.replicas.values()]
        cluster.advance(200)
        assert [each.applied for each in cluster.replicas.values()] == applied
        with pytest.raises(SchemaChanged, match=r"wallet\.has"):
            restart(cluster, WALLET, 2)


def test_a_command_gains_only_optional_arguments():
    with running(ONE_ACCOUNT) as cluster:
        with pytest.raises(SchemaChanged, match=r"another signature of wallet\.add"):
            restart(cluster, edited(WALLET, {"amount: int": "amount: int, note: str"}))
        restart(cluster, edited(WALLET, {"amount: int": 'amount: int, note: str = ""'}))
        assert ask(cluster, "WALLET.ADD ann 1 gift") == 101


@pytest.mark.long
@with_and_without_snapshot
def test_an_extension_is_removed_once_it_has_no_keys(has_snapshot):
    with running(ONE_ACCOUNT, has_snapshot=has_snapshot) as cluster:
        with pytest.raises(WrongMachine, match="such as 'ann'" if has_snapshot else r"wallet\.add"):
            restart(cluster, "")
        restart(cluster, WALLET)
        cluster.connect(at=1).pipeline("DEL ann", "SET k v", "ACL SETUSER bob on nopass ~* +get +@wallet -wallet.add")
        save(cluster)
        restart(cluster, "", 1, 1)
        client = cluster.connect(at=1)
        assert b"wallet" not in [each[1] for each in client.ask("MODULE LIST")]
        assert "Unknown" in client.call(b"EVAL", b"redis.call('wallet.add', KEYS[1], 1)", b"1", b"ann").text
        assert client.pipeline("AUTH bob x", "GET k") == [OK, b"v"]
        restart(cluster, WALLET)
        assert ask(cluster, "WALLET.ADD ann 1") == 1


@pytest.mark.long
@pytest.mark.parametrize(
    "form", ["WALLET.ADD ann 1", "RAFT.ONCE {} 1 WALLET.ADD ann 1", "EVAL redis.pcall('wallet.add',KEYS[1],1) 1 ann"]
)
def test_a_member_without_an_active_extension_never_skips_its_commands(form):
    with running(ONE_ACCOUNT._replace(writes=["PING"]), voters=3) as cluster:
        restart(cluster, "", 3)
        session = ask(cluster, "RAFT.SESSION OPEN")
        with pytest.raises(WrongMachine, match="--extension"):
            ask(cluster, form.format(session)), cluster.advance(200)
