"""The health rules. Members 1 to 3 are group 1, and 4 to 6 group 2."""

import pytest

from raftkv.client.running_script import RunningScript
from raftkv.errors import RaftkvError
from raftkv.health.problems import KINDS, assess
from raftkv.health.top_keys import commands_for, merge
from tests.support.problem_cases import (
    AUTOMATIC,
    CASES,
    CODE,
    FULL_OUTBOX,
    INFO,
    LEADERLESS,
    MOVE,
    MOVED,
    OUTBOX,
    QUARTER,
    REFUSED,
    everybody,
    report,
    with_info,
)

HARMLESS = {
    "a follower that has missed a new directory": everybody(report(5, uncounted=[6])),
    "new code": everybody(report(5, INFO | {"code_versions": "jobs@2", "code_source_hash": "b"}), info=INFO | CODE),
    "an old partial write": with_info(partial_write_last="script name", partial_write_age_seconds="86400"),
    "an old undo": with_info(partial_write_last="script", partial_write_undone="1", partial_write_age_seconds="600"),
    "an effect that has just failed": with_info(effect_stuck_seconds="1", effect_stuck_name="mail"),
    "an outbox with room": with_info(**OUTBOX, effects_pending="79", outbox_bytes="799", outbox_full_age_seconds="1"),
    "the outbox of a member that catches up": everybody(report(5, INFO | FULL_OUTBOX, caught_up=0)),
    "an outbox that the leader has emptied": everybody(report(4, INFO | OUTBOX), report(5, INFO | FULL_OUTBOX)),
    "an old gap in the archive": with_info(backup_gap_age_seconds="3600"),
    "a follower receives a snapshot": everybody(report(5, commits_stalled_ms=9000, caught_up=0)),
    "a short stall at a follower": everybody(report(5, commits_stalled_ms=4999, leader_silent_ms=4999)),
    "a leader that was busy a moment ago": everybody(
        report(5, leader_silent_ms=5000), report(6, leader_silent_ms=4990)
    ),
    "a follower replays": everybody(report(5, replaying=1, commit=9000, applied=10)),
    "a new leader after a long script": everybody(report(4, caught_up=0, backlog_ms=9000, commit=12, applied=10)),
    "no save is possible": with_info(rdb_last_save_error="", rdb_last_bgsave_status="err", snapshot_last_status="ok"),
    "a past overload": with_info(last_shed_age_seconds="10"),
    "a full cache": with_info(used_memory="101", maxmemory_policy="allkeys-lru"),
    "no archive anywhere": everybody(info=INFO | {"backup_enabled": "0"}),
    "a follower sees no progress": everybody(report(5, INFO | {"shard_move_stalled_seconds": "301"}), moving=MOVE),
    "one member missed a confirmation": everybody(report(2, second={"acl_behind": 1})),
    "a deposed leader": everybody(report(5, role="leader", term=1, lock_age_ms=9000), term=2),
    "one voter on purpose": everybody(report(4, voters=[4])),
    "the settings of a member that catches up": everybody(
        report(4, INFO | {"backup.keep": "1"}), report(5, INFO | {"backup.keep": "8"}, caught_up=0)
    ),
    "shards that have divided their machines": everybody(info=QUARTER),
    "members of one shard on one machine": everybody(info=AUTOMATIC, hosts="aaabbb"),
    "shards in containers": everybody(info=AUTOMATIC | {"container_memory_limit": "1000"}),
    "shards that may be in containers": everybody(info=AUTOMATIC | {"container_memory_limit": ""}),
    "shards with maxmemory": everybody(info=AUTOMATIC | {"maxmemory": "500"}),
    "a development cluster": everybody(info=AUTOMATIC, hosts=["127.0.0.1"] * 6),
}


@pytest.mark.parametrize("kind", [kind for kind in KINDS if kind != "script_running"])  # see below
def test_each_problem_is_reported_once_with_its_group(kind) -> None:
    health = assess(CASES[kind])
    [problem] = health.problems
    assert (problem.kind, problem.group) == (kind, 2)
    assert problem.text.startswith("shard 2 ")
    assert health.verdict == {"critical": "critical", "warning": "degraded"}[problem.severity]


@pytest.mark.parametrize(
    ("busy", "entry", "verdict", "may_skip"),
    [((4, 5, 6), 9, "critical", True), ((4,), 0, "critical", False), ((6,), 9, "degraded", False)],
)
def test_members_that_run_a_script_are_not_down(busy, entry, verdict, may_skip) -> None:
    scripts = [RunningScript(member, 2, "{sha}", entry, 7000, 1234) for member in busy]
    health = assess(everybody(without=busy), scripts=scripts)
    [problem] = health.problems
    assert (problem.kind, problem.group, problem.members, health.verdict) == ("script_running", 2, [*busy], verdict)
    assert problem.text.startswith("shard 2 has been running script {sha} for 7")
    assert ("--without-entry 9" in problem.next_step) == may_skip


def test_a_follower_that_stalls_alone_has_a_broken_link() -> None:
    [problem] = assess(everybody(report(5, leader_silent_ms=9000, caught_up=0))).problems
    assert (problem.kind, problem.members) == ("link_broken", [4, 5])
    assert "member 5 to member 4 (connected, but stalled for 9" in problem.text
    assert problem.next_step.endswith("#dropped-large-packets")


@pytest.mark.parametrize(
    ("changed", "kind"),
    [
        ([report(5, commits_stalled_ms=9000, disk_stalled_ms=9000)], "disk_stalled"),
        ([report(5, leader_silent_ms=9000, disk_stalled_ms=9000)], "disk_stalled"),
        ([report(5, INFO | {"disk_is_full": "1"}, commits_stalled_ms=9000)], "disk_full"),
        ([report(5, None, commits_stalled_ms=9000)], "unchecked"),
        ([report(4, commits_stalled_ms=9000), report(5, commits_stalled_ms=9000)], "commits_stalled"),
    ],
)
def test_a_stall_with_another_cause_is_no_broken_link(changed, kind) -> None:
    assert [each.kind for each in assess(everybody(*changed)).problems] == [kind]


def test_the_advice_for_stalled_commits_names_the_network() -> None:
    [problem] = assess(CASES["commits_stalled"]).problems
    assert "the network" in problem.next_step


@pytest.mark.parametrize(
    ("mismatch", "voters", "command"),
    [
        (MOVED, [4, 5, 6], "`raftkv member add 5 10.0.0.9:8001`"),
        (MOVED, [4, 6], "`raftkv member add 5 10.0.0.9:8001 --learner`"),
        (MOVED | {"actual": "127.0.0.1:8001"}, [4, 5, 6], ""),
    ],
)
def test_a_wrong_address_is_shown_with_the_command_that_corrects_it(mismatch, voters, command) -> None:
    [problem] = assess(everybody(report(4, voters=voters), report(5, address_mismatch=mismatch))).problems
    assert problem.text.endswith(f"member 5 (listens at {mismatch['actual']}, but is listed at 10.0.0.5:8001)")
    assert command in problem.next_step
    assert ("member add" in problem.next_step) == bool(command)


def test_each_cause_of_failed_saves_is_named_once() -> None:
    causes = {4: "no memory", 5: "no memory", 6: "no room"}
    reports = [report(member, INFO | {"rdb_last_save_error": cause}) for member, cause in causes.items()]
    [problem] = assess(everybody(*reports)).problems
    assert problem.text == "shard 2 could not save its dump at members 4, 5 (no memory) and member 6 (no room)"


def test_the_expiring_certificate_is_named() -> None:
    [problem] = assess(with_info(tls_certificate_days_left="4", tls_certificate_ending_first="'{ca}'")).problems
    assert problem.text.endswith("days left at member 4 ('{ca}')")


@pytest.mark.parametrize("case", HARMLESS)
def test_what_is_no_problem(case) -> None:
    assert assess(HARMLESS[case]).summary == "healthy: 6 members, no problems"


@pytest.mark.parametrize(
    ("count", "size", "full_age_s", "kind", "limits"),
    [
        ("1", "800", "", "outbox_filling", "effects-outbox-bytes-max 2000"),
        ("99", "0", "9", "outbox_full", "effects-outbox-max 200"),
        ("99", "0", "10", "outbox_filling", "effects-outbox-max 200"),
        ("700", "900", "0", "outbox_full", "effects-outbox-max 1400 effects-outbox-bytes-max 2000"),
    ],
)
def test_the_outbox_is_judged_by_both_limits(count, size, full_age_s, kind, limits) -> None:
    reports = with_info(**OUTBOX, effects_pending=count, outbox_bytes=size, outbox_full_age_seconds=full_age_s)
    [problem] = assess(reports).problems
    assert problem.kind == kind
    assert f"`CONFIG SET {limits}`" in problem.next_step


def test_a_follower_reports_the_outbox_for_a_leader_of_an_older_release() -> None:
    assert [each.kind for each in assess(everybody(report(5, INFO | FULL_OUTBOX))).problems] == ["outbox_full"]


@pytest.mark.parametrize("is_full", "01")
def test_the_advice_for_a_custom_machine_names_no_keys_or_shards(is_full) -> None:
    memory = {"used_memory": "91", "used_memory_rss": "91", "total_system_memory": "100"}
    reports = with_info(**memory, shard_has_keyspace="0", shard_memory_is_full=is_full, last_shed_age_seconds="0")
    steps = [each.next_step for each in assess(reports).problems]
    assert len(steps) == 3
    assert not any("key" in step or "shard" in step for step in steps)


def test_the_next_step_depends_on_whether_a_member_is_left() -> None:
    assert "raftkv recover" in assess(CASES["no_quorum"]).problems[0].next_step
    cause, effect = assess(everybody(without=(4, 5, 6), second={"leader": None}, moving=MOVE)).problems
    assert "raftkv shard remove 2 --lost" in cause.next_step
    assert effect.text == "shard 2 is stuck moving database 0 to shard 1: shard 2 has no leader"


def test_nobody_is_told_to_replace_or_recover_a_member_with_another_history() -> None:
    majority = everybody(report(4, INFO | {"raft_history_differs": "6"}), without=(6,))
    leaderless = {"second": {"leader": None}}
    minority = everybody(report(6, INFO | {"raft_history_differs": "4,5"}, **leaderless), without=(4, 5), **leaderless)
    for reports in (majority, minority):
        assert [each.kind for each in assess(reports).problems] == ["history_differs"]


@pytest.mark.parametrize(("member", "without"), [(6, (4, 5)), (3, (4, 5, 6))])
def test_nobody_is_told_to_give_up_members_that_refuse_a_handshake(member, without) -> None:
    refused = report(member, link_failures=REFUSED, **LEADERLESS)
    [problem] = assess(everybody(refused, without=without, **LEADERLESS)).problems
    assert problem.text.endswith(
        f"Member {member} cannot reach member 4: {{secret}}. Member {member} cannot reach member 5: no route"
    )
    assert "recover" not in problem.next_step
    assert "--lost" not in problem.next_step


def test_the_archive_is_not_blamed_for_a_missing_leader() -> None:
    stale = report(6, INFO | {"backup_safe_age_seconds": "900"}, second={"leader": None})
    assert [each.kind for each in assess([*CASES["no_quorum"], stale]).problems] == ["no_quorum"]


@pytest.mark.parametrize(("silent", "advice"), [((6,), "and restart it."), ((5, 6), "and restart them one by one.")])
def test_a_member_that_is_linked_but_silent_may_hang(silent, advice) -> None:
    [problem] = assess(everybody(report(4, voters=[4]), without=silent)).problems
    assert (problem.kind, problem.members) == ("member_down", [*silent])
    assert advice in problem.next_step


@pytest.mark.parametrize(
    ("others", "kind"),
    [({"without": (4, 5), **LEADERLESS}, "handshake_refused"), ({"without": (4,)}, "member_down"), ({}, "link_broken")],
)
def test_a_remedy_for_a_refused_link_replaces_the_next_step(others, kind) -> None:
    failures = [{"id": 4, "reason": "old", "refused": 1, "next_step": "Stop {all}"}]
    refusing = report(6, unlinked=(4,), link_failures=failures, second=others.get("second"))
    problems = assess(everybody(refusing, **others)).problems
    assert (kind, "Stop {all}") in [(each.kind, each.next_step) for each in problems]


def test_top_keys_add_reads_but_not_writes_and_name_their_gaps() -> None:
    groups = assess(everybody()).groups
    assert [member for member, command in commands_for(groups, 2000, 5).items() if "BIG" in command] == [2, 5]
    key = {b"key": b"\x1b[2J\n\xff\\", b"db": 0, b"slot": 9}
    sample = {b"duration_ms": 2000, b"hot": [key | {b"reads": 10, b"writes": 4}], b"big": None}
    scan = {b"scanned": 1, b"complete": 0, b"keys": [key | {b"type": b"hash", b"size_bytes": 5}]}
    found = merge(groups, {1: RaftkvError("NOPERM"), 4: sample, 5: sample | {b"big": scan}}, 5)
    [hot], [big] = found.hot, found.big
    assert (hot.group, hot.reads_per_s, hot.writes_per_s) == (2, 10, 2)
    assert hot.key == big.key == r"\x1b[2J\n\xff\\"
    for gap in (
        "NOPERM",
        "shard 1 was not scanned",
        "member 6 of shard 2 was not sampled",
        "only 1 of 3 keys of shard 2",
    ):
        assert gap in str(found.gaps)


def test_an_eviction_policy_does_not_excuse_a_member_near_its_automatic_limit() -> None:
    reports = with_info(used_memory="91", maxmemory="0", maxmemory_effective="100", maxmemory_policy="allkeys-lru")
    assert [problem.kind for problem in assess(reports).problems] == ["memory_low"]


@pytest.mark.parametrize("hosts", ["aaaaaa", "abcdea", ["127.0.0.1", "b", "c"] * 2])
def test_each_shard_of_a_machine_counts_once(hosts) -> None:
    [problem] = assess(everybody(info=AUTOMATIC, hosts=hosts)).problems
    assert problem.text.endswith(f"memory of {hosts[0]}: the automatic limits of shards 1-2 add up to 100% of it")
    assert problem.next_step.startswith("Divide the share with `CONFIG SET redis-memory-percent-max 25`")


def test_a_shard_that_the_divided_share_would_fill_is_named() -> None:
    [problem] = assess(everybody(report(1, AUTOMATIC | {"used_memory": "251"}), info=AUTOMATIC)).problems
    assert problem.next_step.startswith("Add memory or move keys away from shard 1, which would get -OOM. Then run")


@pytest.mark.parametrize(
    ("info", "hosts", "remedy"),
    [
        (INFO, "abcabc", "raise maxmemory"),
        (AUTOMATIC, "abcdef", "add memory, raise the limit with `CONFIG SET redis-memory-percent-max 60`"),
        (QUARTER, "abcabc", "add memory, raise the limit with `CONFIG SET redis-memory-percent-max 30`"),
        (AUTOMATIC, "abcabc", "add memory"),
    ],
)
def test_the_remedy_for_a_full_shard_fits_its_limit_and_its_machine(info, hosts, remedy) -> None:
    full = report(4, info | {"shard_memory_is_full": "1"}, hosts=hosts)
    assert (
        assess(everybody(full, info=info, hosts=hosts)).problems[0].next_step.startswith(f"Delete keys, {remedy}, or")
    )


def test_the_remedy_for_a_full_shard_names_fragmentation() -> None:
    [problem] = assess(everybody(report(4, INFO | {"shard_memory_is_full": "1"}))).problems
    assert problem.next_step.endswith("the cause is fragmentation: see docs/operations/memory.md#fragmentation")


def test_uncounted_members_are_named_together_with_empty_ones():
    empty = report(5, INFO | {"unresolved_errors": "data_lost"})
    [problem] = assess(everybody(report(4, uncounted=[6]), empty)).problems
    assert (problem.kind, problem.members) == ("data_lost", [5, 6])
    assert "member 5 (no data) and member 6 (another data directory" in problem.text
    assert "TOKEN" in problem.next_step
