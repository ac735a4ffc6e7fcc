"""/metrics: the state of this member and of its group as Prometheus reads it.

Most numbers are those of INFO, under names that say their unit. Each member tells what it knows itself. The lag of the
followers comes from the leader alone. With several groups, each sample has the label `group`: this member's.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Final, NamedTuple

from raftkv.client.running_script import RunningScript
from raftkv.commands.slots import count_slots
from raftkv.frontend.cluster_view import peers
from raftkv.frontend.frontend import Frontend
from raftkv.frontend.handlers.groups import present_move
from raftkv.frontend.handlers.info import databases_of, fields_of, raftkv_version
from raftkv.machine.meter import EVENTS, Durations

LIMITS_S: Final = (
    0.0001,
    0.00025,
    0.0005,
    0.001,
    0.0025,
    0.005,
    0.01,
    0.025,
    0.05,
    0.1,
    0.25,
    0.5,
    1.0,
    2.5,
    5.0,
    10.0,
)
"""The buckets of histograms."""

Sample = tuple[Mapping[str, object], float]
"""Labels and value."""


class Line(NamedTuple):
    """A sample as it is written."""

    name: str
    labels: Mapping[str, object]
    value: str


Lines = Iterator[str | Line]
"""Those of one metric. A text is a comment."""


class FromInfo(NamedTuple):
    """A metric that is also a field of INFO."""

    field: str
    name: str
    kind: str
    about: str


_GAUGES: Final = """
    connected_clients clients  Clients that are connected
    blocked_clients clients_waiting  Clients that wait, for example for an element of a list
    maxclients clients_max  How many clients may be connected
    used_memory memory_used_bytes  Memory that counts towards the limit
    used_memory_rss memory_resident_bytes  Memory of the whole process
    maxmemory_effective memory_limit_bytes  The limit for memory; 0 means none
    disk_free_bytes disk_free_bytes  Free room on the disk, or in the quota
    disk_reserve_bytes disk_reserve_bytes  When only this room is left, writes are refused
    disk_is_full disk_is_full  1 if writes are refused because a disk is full
    snapshot_last_time snapshot_time_seconds  Unix time of the newest snapshot
    backup_safe_time backup_safe_time_seconds  The archive has all writes up to this Unix time
    backup_safe_age_seconds backup_safe_age_seconds  How long ago that was; without an archive, since the start
    backup_is_failing backup_is_failing  1 if the archive cannot be written. INFO persistence says why
    tls_certificate_days_left tls_certificate_days_left  Days until a certificate of the chain ends, if TLS is on
    timer_stuck_seconds timer_stuck_seconds  How long the deadline of a custom state machine has stayed in the past
    effects_pending effects_pending  Durable effects in the outbox
    outbox_max outbox_max  At this number of pending effects, writes are refused
    outbox_bytes outbox_used_bytes  The size of the effects in the outbox
    outbox_bytes_max outbox_limit_bytes  At this size of the outbox, writes are refused
    effect_stuck_seconds effect_stuck_seconds  How long the oldest failing durable effect has been retried
    raft_term term  The term of this member
    raft_last log_last_index  The last entry of the log
    raft_synced log_synced_index  The last entry that is on this member's disk
    raft_commit log_commit_index  The last entry that a majority has, as far as this member knows
    raft_applied log_applied_index  The last entry that this member has carried out
    raft_quorum quorum  How many voters have to agree
    raft_prepared_transactions prepared_transactions  Transactions across groups that have locks in this group
    raft_lock_requests_waiting lock_requests_waiting  Requests that wait for a lock. Only the leader has any
"""
_COUNTERS: Final = """
    total_commands_processed commands_received_total  Commands of this member's clients
    shard_commands_executed commands_executed_total  Data commands that this member has executed for any client
    total_connections_received connections_total  Connections that clients have opened
    rejected_connections connections_rejected_total  Connections that were refused
    total_net_input_bytes received_bytes_total  Bytes from clients
    total_net_output_bytes sent_bytes_total  Bytes to clients
    total_net_repl_input_bytes peer_received_bytes_total  Bytes from other members
    total_net_repl_output_bytes peer_sent_bytes_total  Bytes to other members
    keyspace_hits keys_found_total  Keys that reads have found
    keyspace_misses keys_missing_total  Keys that reads have not found
    expired_keys keys_expired_total  Keys that were removed because their time was over
    evicted_keys keys_evicted_total  Keys that were removed to make room
    commands_not_done commands_not_done_total  Commands that the cluster could not carry out
    commands_shed commands_shed_total  Commands that were refused in an overload, because their clients had left
    commands_outcome_unknown commands_unknown_total  Commands of which nobody knows whether they were carried out
    effects_succeeded effects_succeeded_total  Effects that this member has run successfully
    effects_failed effects_failed_total  Attempts to run an effect that raised an exception or timed out
    effects_dropped effects_dropped_total  Non-durable effects that were not run
    effects_given_up effects_given_up_total  Durable effects that were given up after max_attempts
    partial_writes partial_writes_total  Scripts and transactions that a limit has cut short after a write
    acl_access_denied_auth logins_failed_total  Wrong passwords
    internal_errors internal_errors_total  Unexpected exceptions in raftkv or your code. The log has the details
"""
_OF_A_MOVE: Final = {
    b"slots": "The slots of the move that is under way",
    b"slots_moved": "Those that the target has",
    b"keys": "The keys that the source's leader has to copy. Only this member tells",
    b"keys_copied": "Those that it has copied",
}


def _table(kind: str, text: str) -> Iterator[FromInfo]:
    for line in text.strip().splitlines():
        names, _, about = line.strip().partition("  ")
        field, name = names.split()
        yield FromInfo(field, name, kind, about)


FROM_INFO: Final = (*_table("gauge", _GAUGES), *_table("counter", _COUNTERS))


def metrics_of(frontend: Frontend) -> str:
    """Return the whole text."""
    return _text(frontend, _parts(frontend))


def metrics_during(frontend: Frontend, script: RunningScript) -> str:
    """Return the text for a member that is in the middle of a script, and so cannot look at its data. Without its role
    and its quorum, alerts would take it for missing."""
    status, named = frontend.replica.status(), {"script": script.name}
    known = {"raft_term": status.term, "raft_quorum": status.quorum}
    figures = (
        ("script_running_seconds", "How long the present script has run", script.running_ms / 1000),
        ("script_entry_index", "The log entry of that script; 0 for a read", script.entry),
        ("script_steps_left", "The steps after which it is aborted, unless it earns more", script.steps_left),
    )
    parts = [_metric(name, "gauge", about, [(named, value)]) for name, about, value in figures]
    return _text(frontend, (*parts, *_from_info(known), *_group(frontend)))


def _text(frontend: Frontend, parts: Iterable[Lines]) -> str:
    groups = frontend.replica.groups
    common = {"group": groups.number} if groups.are_several else {}
    return "".join(
        f"{line}\n"
        if isinstance(line, str)
        else f"raftkv_{line.name}{_spelled({**common, **line.labels})} {line.value}\n"
        for part in parts
        for line in part
    )


def _parts(frontend: Frontend) -> Iterator[Lines]:
    fields = fields_of(frontend, "server", "clients", "memory", "persistence", "stats", "cpu", "raft", "shard")
    yield from _from_info(fields)
    cpu_s = float(str(fields["used_cpu_user"])) + float(str(fields["used_cpu_sys"]))
    yield _metric("cpu_seconds_total", "counter", "CPU time of this process", [({}, cpu_s)])
    yield _problems(frontend)
    yield from _upgrade(frontend)
    yield from _group(frontend)
    if frontend.replica.groups.are_several:
        yield from _several_groups(frontend)
    yield from _commands(frontend)
    for event, about in EVENTS.items():
        yield _histogram(f"{event.replace('-', '_')}_duration_seconds", about, frontend.meter.events[event])
    keys = databases_of(frontend)
    yield _metric("keys", "gauge", "Keys", [({"db": db}, float(each["keys"])) for db, each in keys.items()])
    expiring = [({"db": db}, float(each["expires"])) for db, each in keys.items()]
    yield _metric("keys_expiring", "gauge", "Keys with a time to live", expiring)


def _from_info(fields: Mapping[str, object]) -> Iterator[Lines]:
    for metric in FROM_INFO:
        if metric.field in fields:
            yield _metric(metric.name, metric.kind, metric.about, [({}, float(str(fields[metric.field])))])


def _problems(frontend: Frontend) -> Lines:
    """Here, the label `group` names the group that has the problem."""
    samples: list[Sample] = []
    for problem in frontend.reports.problems:
        where = {"group": problem.group} if frontend.replica.groups.are_several else {}
        samples.append(({**where, "kind": problem.kind, "severity": problem.severity}, 1))
    return _metric("problem", "gauge", "1 for each problem that this member sees in the cluster", samples)


def _upgrade(frontend: Frontend) -> Iterator[Lines]:
    upgrade = frontend.reports.upgrade
    yield _metric("upgrade_held", "gauge", "1 if any member holds upgrades", [({}, bool(upgrade.held_by))])
    pending = [({"version": name}, 1) for name in upgrade.pending]
    yield _metric("upgrade_pending", "gauge", "1 for each version that is loaded, but not finalized", pending)
    possible: list[Sample] = [] if upgrade.can_roll_back is None else [({}, upgrade.can_roll_back)]
    yield _metric("upgrade_rollback_possible", "gauge", "1 while the pending versions can be rolled back", possible)


def _group(frontend: Frontend) -> Iterator[Lines]:
    status, others = frontend.replica.status(), peers(frontend)
    about = {"version": raftkv_version(), "member": status.member_id, "cluster_id": frontend.cluster_id}
    yield _metric("info", "gauge", "This member", [(about, 1)])
    yield _metric("start_time_seconds", "gauge", "When this member started", [({}, frontend.started_date_ms / 1000)])
    yield _metric("has_leader", "gauge", "1 if this member knows a leader", [({}, status.leader_id is not None)])
    yield _metric("is_leader", "gauge", "1 if this member leads", [({}, status.role == "leader")])
    yield _metric("voters", "gauge", "Members with a vote", [({}, len(status.membership.all_voters))])
    connected = [({"member": peer.id}, float(peer.is_connected)) for peer in others]
    yield _metric("peer_connected", "gauge", "1 if this member is connected to the other one", connected)
    lags = [({"member": peer.id}, float(status.last - peer.match)) for peer in others if peer.match is not None]
    yield _metric("follower_lag_entries", "gauge", "Entries that a follower lacks. Only the leader tells", lags)
    backlog_s = status.backlog_ms / 1000
    yield _metric("apply_backlog_seconds", "gauge", "Age of the oldest commit that is not applied", [({}, backlog_s)])
    offsets = [({"member": member}, offset_ms / 1000) for member, offset_ms in status.clock_offsets_ms.items()]
    yield _metric("clock_offset_seconds", "gauge", "How far a clock is ahead of the median of all clocks", offsets)
    failed = frontend.replica.snapshots.last_failed
    yield _metric("snapshot_failed", "gauge", "1 if the newest snapshot failed", [({}, failed)])
    differing = [({"member": member}, 1.0) for member in status.differing]
    yield _metric("state_differs", "gauge", "Members whose state differs from that of a majority", differing)
    has_diverged = status.divergence is not None
    yield _metric("results_differ", "gauge", "1 if user code has other results at another member", [({}, has_diverged)])


def _several_groups(frontend: Frontend) -> Iterator[Lines]:
    groups = frontend.replica.groups
    known, move = groups.summaries(), present_move(frontend) or {}
    led = [({"other_group": each.number}, each.leader_id is not None) for each in known if each.number != groups.number]
    yield _metric("other_group_has_leader", "gauge", "1 if this member knows a leader of the other group", led)
    own = [each for each in known if each.number == groups.number]
    whole = [({"db": f"db{db}"}, 1) for each in own for db in each.databases]
    yield _metric("database_owned", "gauge", "The databases that are whole in this member's group", whole)
    shares = [
        (_prefix_labels(db, prefix), count_slots(slots)) for each in own for (db, prefix), slots in each.slots.items()
    ]
    yield _metric("database_slots", "gauge", "How many slots of a spread database this member's group has", shares)
    labels: dict[str, object] = {}
    if groups.table is not None and (moving := groups.table.move) is not None:
        labels = {**_prefix_labels(moving.database, moving.prefix), "from": moving.source, "to": moving.target}
    yield _metric("database_moving", "gauge", "The database that moves to another group", [(labels, 1)] * bool(move))
    for field, about in _OF_A_MOVE.items():
        yield _metric(f"move_{field.decode()}", "gauge", about, [(labels, move[field])] if field in move else [])
    locks = groups.locks()
    oldest = [({"other_group": locks.decider}, locks.age_ms / 1000)] if locks.transactions else []
    yield _metric("lock_age_seconds", "gauge", "The age of the oldest lock, which waits for the other group", oldest)


def _prefix_labels(database: int, prefix: bytes) -> dict[str, str]:
    return {"db": f"db{database}"} | ({"prefix": prefix.decode()} if prefix else {})


def _commands(frontend: Frontend) -> Iterator[Lines]:
    figures = {name: each for name, each in frontend.meter.commands.items() if name.isprintable()}
    calls = [({"command": name}, float(each.calls)) for name, each in figures.items()]
    yield _metric("commands_total", "counter", "Commands that this member has carried out for clients", calls)
    times = [({"command": name}, each.durations.total_ns / 1e9) for name, each in figures.items()]
    yield _metric("command_duration_seconds_total", "counter", "Processor time of these commands", times)
    failed = [({"command": name}, float(each.failed)) for name, each in figures.items() if each.failed]
    yield _metric("commands_failed_total", "counter", "Commands that got an error reply", failed)
    errors = [({"kind": kind}, float(count)) for kind, count in frontend.meter.errors.items()]
    yield _metric("errors_total", "counter", "Error replies by their first word", errors)


def _metric(name: str, kind: str, about: str, samples: Iterable[Sample]) -> Lines:
    yield f"# HELP raftkv_{name} {about}."
    yield f"# TYPE raftkv_{name} {kind}"
    for labels, value in samples:
        yield Line(name, labels, f"{float(value):.17g}")


def _histogram(name: str, about: str, durations: Durations) -> Lines:
    yield f"# HELP raftkv_{name} {about}"
    yield f"# TYPE raftkv_{name} histogram"
    for limit_s, count in zip(LIMITS_S, durations.up_to(int(limit_s * 1e9) for limit_s in LIMITS_S), strict=True):
        yield Line(f"{name}_bucket", {"le": f"{limit_s:g}"}, str(count))
    yield Line(f"{name}_bucket", {"le": "+Inf"}, str(durations.count))
    yield Line(f"{name}_sum", {}, f"{durations.total_ns / 1e9:.9g}")
    yield Line(f"{name}_count", {}, str(durations.count))


def _spelled(labels: Mapping[str, object]) -> str:
    if not labels:
        return ""
    pairs = ",".join(f'{name}="{_escaped(str(value))}"' for name, value in labels.items())
    return f"{{{pairs}}}"


def _escaped(text: str) -> str:
    return text.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n")
