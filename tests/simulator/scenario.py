"""What kind of run a seed stands for: how many members, which faults, which settings. All of this is drawn from the
seed.

Very small limits (one entry in an Append message, an empty cache) are drawn often, because they lead into branches of
the code that the usual settings never reach.
"""

from random import Random

import msgspec

from raftkv.machine.eviction import EvictionSettings
from raftkv.raft.settings import RaftSettings
from raftkv.replica.settings import GroupSettings, MoveLimits, SnapshotSettings
from raftkv.replica.system.sessions import SessionLimits
from raftkv.settings import FRAME_SLACK_BYTES


class Scenario(msgspec.Struct, frozen=True, kw_only=True):
    seed: int = 0
    groups: int = 1
    """With more than one, `members` and `spares` count for each, and the machine is "redis" (group_operator.py)."""

    members: int = 3
    spares: int = 0
    """Number of further processes that are not members until the fault "change_members" adds them."""

    machine: str = "redis"  # or "register"

    replica: GroupSettings = GroupSettings()
    duration_ms: int = 3000
    """How long faults and clients are active."""

    converge_ms_max: int = 20_000
    """How long the cluster may take afterwards until everything works again."""

    tick_ms: int = 20
    """The timer of a sleeping member fires no sooner than this."""

    cpu_share: float = 1.0
    """How much of a core the members seem to use. With spare CPU time, they pipeline entries and read rounds."""

    # ---- network
    delay_us: tuple[int, int] = (100, 2000)
    datagrams: bool = False
    """Raft's messages travel alone: they may be lost or overtaken, and may arrive after a crash of the sender or the
    receiver."""

    loss: float = 0.0
    repeat: float = 0.0
    straggle: float = 0.0
    """With `datagrams`: the shares of messages that are lost, arrive twice, and arrive very late."""

    frames: bool = True
    """Messages are encoded and parsed as on a real connection."""

    damage: float = 0.0
    """With `frames`: the share of frames in which one bit is changed on the way."""

    # ---- disks, processes and clocks
    sync_us: tuple[int, int] = (200, 2000)
    """Shortest and longest time of a sync."""
    job_us: tuple[int, ...] = (20, 500, 20_000)
    """A job with a snapshot file takes one of these times."""

    stall_ms_max: int = 10_000
    """A member that is busy for longer than this sends no more liveness heartbeats."""

    drift_ppm_max: int = 0
    """How many parts per million a clock may run too fast or too slow."""
    wall_spread_ms: int = 0
    """How far a wall clock may be wrong at the start."""

    # ---- clients
    clients: int = 4
    session_clients: int = 0
    """Clients that number their writes (session_clients.py). Only with machine "redis"."""

    session_ttl_ms: int = 60_000
    transaction_clients: int = 0
    """Clients that count with transactions (transaction_clients.py). Only with machine "redis"."""
    speculates: bool = False
    """Whether they also send scripts, and provisional WATCHes (speculating_clients.py)."""

    waiting_clients: int = 0
    """Clients that wait for numbered jobs (waiting_clients.py). Only with machine "redis"."""

    has_wait_timeouts: bool = False
    """Whether most of them stop at a timeout. Otherwise all stop as if their connections were closed."""

    pipeline_clients: int = 0
    """Clients whose pipelines use several databases (pipeline_clients.py)."""

    bank_clients: int = 0
    """Clients whose commands have keys in several groups (bank_clients.py)."""

    has_data_client: bool = True
    """Only with several groups (data_client.py)."""

    workloads: tuple[str, ...] = ()
    """With two to four groups: the names of clients that check one feature each (workloads/)."""

    has_subscribers: bool = False
    """Members have the Pub/Sub part of the front end, with publishers and subscribers (subscribers.py)."""

    prefixes: tuple[str, ...] = ()
    """Those that the operator places in the database of the workloads."""

    expects_no_errors: bool = False
    """The faults are so mild that workloads may only be delayed."""

    operator_pause_us: tuple[int, int] = (10_000, 100_000)
    think_us: tuple[int, int] = (1000, 40_000)
    client_timeout_ms: int = 1500
    """A client that has no answer after this time goes on with another member. It does not know whether its commands
    were executed."""

    expiring: bool = True
    """With machine "redis": some keys get a time to live."""

    fault_interval_ms: tuple[int, int] = (100, 600)
    faults: dict[str, int] = {}
    """Name of a fault -> how likely it is compared with the others (faults.py). Empty: no faults."""

    aimed_faults: float = 0.0
    """The share of the steps of moves that get a fault of their own (group_operator.py). bank_clients.py aims at
    transactions, too."""

    aims_at_follower_commit: bool = False
    """Whether the clients and faults of follower_commits.py take part."""

    has_tokens: bool = False
    """Whether the directories have tokens, which the fault "replace_process" needs (replacements.py)."""

    lasting_fault: str = ""
    """One of `LASTING_FAULTS`. It follows the other faults, and lasts until the verdict must show it (verdict.py)."""

    outage_ms: int = 0
    """With `workloads`: after the other faults, one group is down for at least this long (workloads/outage.py)."""

    @property
    def commit_us(self) -> int:
        """How long it takes to commit an entry, at most and without faults."""
        return self.sync_us[1] + 2 * self.delay_us[1]

    @property
    def databases(self) -> range:
        """Those that clients use."""
        return range(min(self.groups + 1, 8))

    @property
    def data_database(self) -> int:
        """With several groups: that of data_client.py."""
        return len(self.databases)

    @property
    def bank_database(self) -> int:
        """Most workloads use it, too."""
        return self.data_database + 1

    @property
    def flush_database(self) -> int:
        return self.data_database + 2

    @property
    def outage_database(self) -> int:
        return self.data_database + 3

    @property
    def sharded_databases(self) -> list[int]:
        """Those that are sharded before the clients start."""
        is_used = {
            self.bank_database: bool(self.bank_clients or self.workloads),
            self.flush_database: "flushes" in self.workloads,
            self.outage_database: self.outage_ms > 0,
        }
        return [database for database in is_used if is_used[database]]


ALL_FAULTS = {
    "partition": 4,
    "isolate_leader": 3,
    "one_way": 3,
    "break_link": 3,
    "crash": 4,
    "crash_leader": 4,
    "crash_most": 1,
    "crash_all": 1,
    "pause": 2,
    "pause_leader": 3,
    "slow_disk": 2,
    "fail_disk": 1,
    "fill_disk": 2,
    "wall_jump": 2,
    "campaign": 2,
    "trigger_election": 2,
}


SLOW_MACHINES = {"compute": 2, "compute_leader": 4, "compute_all": 1}

LONG_DELAYS = {"pause_in_step": 6, "delay_messages": 3}

HUNG_DISKS = {"hang_disk": 3}

LASTING_FAULTS = ("hang_disk", "hang_disk", "hang_disk", "fill_disk", "pause")

SNAPSHOT_FAULTS = {"fail_job": 4}

OPERATORS = {"change_members": 4, "transfer_leader": 3, "take_snapshot": 2}
"""Not faults, but what an operator may do at the same time."""

AUTO_FAULTS = {"empty_disk": 16, "remove_member": 2}
"""For members with `node.id = "auto"` (`auto_members.py`). They change the members themselves, so not with spares or
"change_members"."""

TINY_MOVES = MoveLimits(chunk_pieces=8, chunk_bytes=200, portion_keys=4)
"""A move has several portions and rounds, and a value has several parts."""

STRICT_MOVES = MoveLimits(chunk_bytes=500, portion_keys=8, slot_keys_max=8, last_round_bytes_max=1000)
"""Some moves stop unless they are forced."""

AUTO_SEEDS_FROM = 1_000_000

GROUPS_BY_SEED = {1: 2, 9: 2, 3: 4}
"""From AUTO_SEEDS_FROM on: seed % 16 -> the number of groups, if that is not 1."""

WORKLOAD_SEEDS = range(2_000_000, 3_000_000)
"""Each of these has several groups, and some workloads."""

RELEASED_WORKLOADS = ("backups", "blocking", "contention", "eviction", "publishers", "tracking", "types")
"""Their rules also hold with the machine version of the last release."""

ALL_WORKLOADS = (*RELEASED_WORKLOADS, "flushes", "functions", "scripts", "ttls")

CROSS_SLOT_WORKLOADS = ("copies", "jobs", "prefixes", "renames")
"""Each run has one of them, beside the others."""

FAILOVERS = {"crash_leader": 3, "transfer_leader": 1}

BACKLOG_SEEDS = range(4_000_000, 5_000_000)
"""Each of these has members that apply entries slowly."""

FOLLOWER_COMMIT_SEEDS = range(5_000_000, 6_000_000)
"""Each of these has groups of three, whose followers may commit first."""

REPLACEMENT_SEEDS = range(6_000_000, 7_000_000)
"""In most of these, members get new processes, and the old ones return."""

UNDO_SEEDS = range(7_000_000, 8_000_000)
"""Like WORKLOAD_SEEDS, and each also has commands that are undone."""

SUBSCRIBER_SEEDS = range(8_000_000, 9_000_000)
"""Each of these has Pub/Sub. A quarter has two groups."""

EARLY_SNAPSHOT_SEEDS = range(80, 90)
"""From AUTO_SEEDS_FROM on: the values of seed % 100 whose members have no thresholds, and take early snapshots."""


def draw_scenario(seed: int, groups: int = 0) -> Scenario:
    """Return the scenario that `seed` stands for. `groups`: how many it has. 0: the seed says."""
    scenario = _draw_kind_of_run(seed, groups)
    is_early = seed >= AUTO_SEEDS_FROM and seed % 100 in EARLY_SNAPSHOT_SEEDS
    return with_early_snapshots(scenario) if is_early else scenario


def with_early_snapshots(scenario: Scenario) -> Scenario:
    """The minimum and the pauses are so small that a short run has many."""
    choice = Random(f"early snapshots/{scenario.seed}").choice
    snapshots = msgspec.structs.replace(
        scenario.replica.snapshots,
        log_entries_max=0,
        log_bytes_max=0,
        early_bytes_min=choice((200, 2000)),
        early_pause_ms_min=choice((10, 200)),
        early_pause_factor=choice((1, 10)),
    )
    return msgspec.structs.replace(scenario, replica=msgspec.structs.replace(scenario.replica, snapshots=snapshots))


def _draw_kind_of_run(seed: int, groups: int) -> Scenario:
    if seed in WORKLOAD_SEEDS and groups in (0, 2, 3, 4):
        return _draw_with_workloads(seed, groups)
    if seed in UNDO_SEEDS and groups in (0, 2, 3, 4):
        scenario = _draw_with_workloads(seed, groups)
        return msgspec.structs.replace(scenario, workloads=("undos", *scenario.workloads))
    if seed in SUBSCRIBER_SEEDS:
        return _draw_with_subscribers(seed, groups or (2 if seed % 4 == 3 else 1))
    groups = groups or (GROUPS_BY_SEED.get(seed % 16, 1) if seed >= AUTO_SEEDS_FROM else 1)
    scenario = _draw_scenario(seed) if groups == 1 else _with_groups(_draw_scenario(seed), groups)
    if seed in BACKLOG_SEEDS:
        return _with_backlogs(scenario)
    if seed in FOLLOWER_COMMIT_SEEDS:
        return _with_follower_commit(scenario)
    if seed in REPLACEMENT_SEEDS:
        return _with_replacements(scenario)
    if seed < AUTO_SEEDS_FROM or seed % 4:
        return scenario
    faults = {name: weight for name, weight in scenario.faults.items() if name != "change_members"} | AUTO_FAULTS
    return msgspec.structs.replace(scenario, spares=0, faults=faults, duration_ms=max(scenario.duration_ms, 5000))


def _draw_with_subscribers(seed: int, groups: int) -> Scenario:
    """Publishers take the place of most other clients. Some runs have no crashes or snapshots, which excuse losses.
    Some are longer than messages wait for a link."""
    random = Random(f"subscribers/scenario/{seed}")
    scenario = _draw_scenario(seed) if groups == 1 else _with_groups(_draw_scenario(seed), groups)
    faults = {name: weight for name, weight in scenario.faults.items() if name != "change_members"}
    replica = msgspec.structs.replace(scenario.replica, forwards=True, frame_bytes_max=GroupSettings().frame_bytes_max)
    if random.random() < 0.4:
        faults = {"partition": 1, "isolate_leader": 1, "one_way": 1, "pause": 1, "transfer_leader": 1}
        replica = msgspec.structs.replace(replica, snapshots=SnapshotSettings())
    is_long = random.random() < 0.2
    return msgspec.structs.replace(
        scenario,
        has_subscribers=True,
        machine="redis",
        replica=replica,
        spares=0,
        faults=faults | {"break_link": 3},
        duration_ms=14_000 if is_long else 3000,
        fault_interval_ms=(1000, 4000) if is_long else scenario.fault_interval_ms,
        think_us=(10_000, 200_000) if is_long else (1000, 40_000),
        clients=1,
        session_clients=0,
        transaction_clients=0,
        waiting_clients=0,
        pipeline_clients=0,
        bank_clients=0,
        has_data_client=False,
    )


def _with_backlogs(scenario: Scenario) -> Scenario:
    """The run is long and calm enough for a backlog to grow, and then to meet a change of the leader."""
    return msgspec.structs.replace(
        scenario,
        faults=scenario.faults | {"apply_slowly": 3},
        fault_interval_ms=(1500, 4000),
        duration_ms=8000,
        tick_ms=40,
        think_us=(20_000, 400_000),
        operator_pause_us=(100_000, 1_000_000),
    )


def _with_follower_commit(scenario: Scenario) -> Scenario:
    """There are no leases, and few system entries, which would prevent announcements. A disk is emptied only with real
    links and fixed members."""
    raft = msgspec.structs.replace(scenario.replica.raft, lease_drift_percent_max=0)
    may_lose_data = not scenario.datagrams and "change_members" not in scenario.faults
    low_ms, high_ms = scenario.fault_interval_ms
    return msgspec.structs.replace(
        scenario,
        aims_at_follower_commit=True,
        members=3,
        spares=scenario.spares if "change_members" in scenario.faults else 0,
        machine="redis",
        replica=msgspec.structs.replace(scenario.replica, raft=raft, forwards=True),
        speculates=True,
        session_clients=min(scenario.session_clients, 1),
        faults=scenario.faults | ({"lose_data": 1} if may_lose_data else {}),
        fault_interval_ms=(3 * low_ms, 3 * high_ms),
    )


def _with_replacements(scenario: Scenario) -> Scenario:
    """Tokens need real links. Every other pair of seeds also changes some members, and lets disks hang. Runs that may
    change any member replace nobody, because fewer than three voters cannot replace a directory."""
    scenario = msgspec.structs.replace(scenario, has_tokens=True, datagrams=False)
    faults, spares = {name: weight for name, weight in scenario.faults.items() if name != "change_members"}, 0
    if scenario.seed % 4 >= 2:
        faults, spares = faults | HUNG_DISKS | {"change_further_members": 6}, max(scenario.spares, 1)
    elif "change_members" in scenario.faults:
        return scenario
    faults["replace_process"] = sum(faults.values()) // 2
    duration_ms = max(scenario.duration_ms, 4000)
    return msgspec.structs.replace(scenario, spares=spares, waiting_clients=0, faults=faults, duration_ms=duration_ms)


def _with_groups(scenario: Scenario, groups: int) -> Scenario:
    """Each group has faults of its own, so they come less often. Many groups are small and verify nothing: the run ends
    at a moment in which no group has an entry on its way."""
    random, (low_ms, high_ms), factor = Random(f"groups/{scenario.seed}"), scenario.fault_interval_ms, min(groups, 6)
    replica = msgspec.structs.replace(scenario.replica, moves=random.choice((MoveLimits(), TINY_MOVES, STRICT_MOVES)))
    if groups > 4:
        replica = msgspec.structs.replace(replica, verify_interval_ms=0)
        scenario = msgspec.structs.replace(scenario, members=3, spares=0)
    scenario = msgspec.structs.replace(
        scenario,
        replica=replica,
        groups=groups,
        lasting_fault="",
        machine="redis",
        waiting_clients=random.choice((0, 3, 6)),
        pipeline_clients=2,
        aimed_faults=random.choice((0.0, 0.03, 0.15)),
        think_us=(2000, 40_000),
        tick_ms=max(scenario.tick_ms, 20 if groups == 2 else 40),
        duration_ms=min(max(scenario.duration_ms, 3000), 7500),
        fault_interval_ms=(factor * low_ms, factor * high_ms),
    )
    return _with_bank(scenario, random) if random.random() < 0.8 else scenario


def _with_bank(scenario: Scenario, random: Random) -> Scenario:
    """Its clients take the place of others. A transaction needs several groups at once, so most runs have fewer faults
    that are not aimed."""
    (low_ms, high_ms), factor = scenario.fault_interval_ms, random.choice((1, 3, 3))
    return msgspec.structs.replace(
        scenario,
        bank_clients=scenario.clients,
        clients=2,
        waiting_clients=min(scenario.waiting_clients, 3),
        fault_interval_ms=(factor * low_ms, factor * high_ms),
    )


def _draw_with_workloads(seed: int, groups: int) -> Scenario:
    """Workloads take the place of most other clients. Their commands need frames of the usual size."""
    random = Random(f"workloads/{seed}")
    choice, drawn_groups = random.choice, random.choice((2, 2, 3))
    scenario = _with_groups(_draw_scenario(seed), groups or drawn_groups)
    workloads = _draw_workloads(random)
    policy = choice(("volatile-lru", "volatile-lfu", "volatile-ttl")) if "eviction" in workloads else "noeviction"
    replica = msgspec.structs.replace(
        scenario.replica,
        forwards=True,
        frame_bytes_max=GroupSettings().frame_bytes_max,
        eviction=EvictionSettings(eviction_policy=policy),
        snapshots=SnapshotSettings(log_entries_max=choice((20, 100, 1_000_000)), send_chunk_bytes=2000),
    )
    # A backup cannot cut the logs at one moment while clocks differ by hours.
    left_out = ("change_members", "wall_jump") if "backups" in workloads else ("change_members",)
    scenario = msgspec.structs.replace(
        scenario,
        workloads=workloads,
        replica=replica,
        members=3,
        spares=0,
        duration_ms=4000 if scenario.commit_us > 10_000 else 2000,
        loss=min(scenario.loss, 0.02),
        faults={name: weight for name, weight in scenario.faults.items() if name not in left_out},
        fault_interval_ms=choice(((300, 2000), (1000, 4000))),
        clients=1,
        session_clients=0,
        transaction_clients=0,
        waiting_clients=0,
        pipeline_clients=choice((0, 1)),
        bank_clients=choice((0, 3)),
        has_data_client=False,
        expiring="eviction" not in workloads,
        think_us=(2000, 200_000),
        operator_pause_us=(10_000, 500_000),
        client_timeout_ms=max(scenario.client_timeout_ms, 1500),
    )
    scenario = _with_cross_slot_workload(scenario)
    if seed % 3 == 2:
        scenario = msgspec.structs.replace(scenario, workloads=(*scenario.workloads, "timeouts"))
    is_mild = "upgrade" not in workloads and random.random() < 0.5
    return _with_mild_faults(scenario, random) if is_mild else scenario


def _with_cross_slot_workload(scenario: Scenario) -> Scenario:
    """The keys of a workload are its name, a colon and a number. So some prefixes are nested."""
    random = Random(f"prefixes/{scenario.seed}")
    name = CROSS_SLOT_WORKLOADS[scenario.seed % len(CROSS_SLOT_WORKLOADS)]
    other = random.choice(scenario.workloads)
    scenario = msgspec.structs.replace(scenario, workloads=(*scenario.workloads, name))
    if name == "prefixes":
        prefixes = random.choice((("prefixes:",), ("prefixes:", "prefixes:", "pre", f"{other}:")))
        return msgspec.structs.replace(scenario, prefixes=prefixes, operator_pause_us=(10_000, 200_000))
    return msgspec.structs.replace(scenario, prefixes=random.choice(((), (f"{name}:", f"{name}:1", f"{other}:1"))))


def _draw_workloads(random: Random) -> tuple[str, ...]:
    if random.random() < 0.15:
        return (*random.sample(RELEASED_WORKLOADS, 3), "upgrade")
    names = random.sample(ALL_WORKLOADS, 3)
    if "ttls" in names and "eviction" in names:  # an evicted key would seem to have expired early
        names.remove("eviction")
    return tuple(names)


def _with_mild_faults(scenario: Scenario, random: Random) -> Scenario:
    """Default limits, a sound network, and at most failovers. Half of these runs end with an outage."""
    [outage_ms] = random.choices((0, 10_000, 130_000), (5, 4, 1))
    raft = RaftSettings(heartbeat_interval_ms=130)
    replica = GroupSettings(raft=raft, eviction=scenario.replica.eviction, moves=scenario.replica.moves)
    return msgspec.structs.replace(
        scenario,
        expects_no_errors=True,
        outage_ms=outage_ms,
        replica=replica,
        faults=random.choice(({}, FAILOVERS)),
        fault_interval_ms=(1000, 4000),
        aimed_faults=0.0,
        datagrams=False,
        damage=0.0,
        stall_ms_max=Scenario().stall_ms_max,
        client_timeout_ms=60_000,
    )


def _draw_scenario(seed: int) -> Scenario:
    random = Random(f"scenario/{seed}")
    choice, chance = random.choice, random.random
    datagrams = chance() < 0.4
    frames = chance() < 0.6
    # Later additions have their own generators, so that a seed still stands for the same run.
    operators_random = Random(f"life/{seed}")
    reading_random = Random(f"readers/{seed}")
    files_random = Random(f"snapshot files/{seed}")
    slowness_random = Random(f"slow machines/{seed}")
    transactions_random = Random(f"transactions of {seed}")
    sessions_random = Random(f"sessions/{seed}")
    waiting_random = Random(f"waiting clients/{seed}")
    hangs_random = Random(f"hung disks/{seed}")
    delays = Random(f"long delays/{seed}").choice(({}, {}, LONG_DELAYS))
    # With `datagrams` the pieces of a snapshot are large: a piece that overtakes another one, which no real link
    # allows, costs a long wait each time.
    chunk_bytes = files_random.choice((400, 1 << 18) if datagrams else (20, 100, 1 << 18))
    return Scenario(
        # The runs of the lower seeds stay as they are, because many tests know what these seeds find.
        waiting_clients=0 if seed < 1000 else waiting_random.choice((0, 0, 3, 6)),
        has_wait_timeouts=seed >= 1000,
        seed=seed,
        session_clients=sessions_random.choice((0, 1, 2)),
        session_ttl_ms=sessions_random.choice((300, 2000, 60_000)),
        transaction_clients=transactions_random.choice((0, 2, 3)),
        members=choice((3, 3, 4, 5, 5)),
        spares=operators_random.choice((0, 0, 1, 2)),
        machine=choice(("redis", "redis", "redis", "register")),
        replica=_draw_settings(random, sessions_random, operators_random, reading_random, chunk_bytes),
        duration_ms=choice((1500, 2500, 4000)) * (3 if delays else 1),
        tick_ms=choice((10, 20, 40)),
        cpu_share=Random(f"cpu/{seed}").choice((0.2, 1.0)),
        delay_us=choice(((50, 300), (100, 2000), (500, 15_000))),
        datagrams=datagrams,
        loss=choice((0.0, 0.02, 0.2)) if datagrams else 0.0,
        repeat=choice((0.0, 0.05, 0.2)) if datagrams else 0.0,
        straggle=choice((0.0, 0.02, 0.1)) if datagrams else 0.0,
        frames=frames,
        damage=choice((0.0, 0.0, 0.002)) if frames else 0.0,
        sync_us=choice(((10, 100), (200, 2000), (1000, 30_000))),
        job_us=files_random.choice(((20, 500, 20_000), (20_000, 100_000, 300_000))),
        stall_ms_max=slowness_random.choice((300, 1000, 10_000)),
        drift_ppm_max=choice((0, 100, 50_000)),
        wall_spread_ms=choice((0, 50, 5000)),
        clients=random.randint(3, 6),
        think_us=choice(((200, 10_000), (1000, 40_000))),
        client_timeout_ms=choice((300, 1500, 60_000)),
        expiring=chance() < 0.7,
        fault_interval_ms=choice(((30, 200), (100, 600), (300, 1500))),
        # All faults at once would hide each other. Operators mostly do nothing.
        faults=_some_of(ALL_FAULTS, random, random.randint(2, len(ALL_FAULTS)))
        | _some_of(OPERATORS, operators_random, operators_random.choice((0, 0, 1, 3)))
        | files_random.choice(({}, {}, SNAPSHOT_FAULTS))
        | slowness_random.choice(({}, {}, SLOW_MACHINES))
        | hangs_random.choice(({}, {}, HUNG_DISKS))
        | delays,
        lasting_fault=hangs_random.choice(LASTING_FAULTS) if hangs_random.random() < 0.1 else "",
    )


def _draw_settings(
    random: Random, sessions_random: Random, operators_random: Random, reading_random: Random, chunk_bytes: int
) -> GroupSettings:
    choice = random.choice
    election_ms_min = choice((100, 150, 400))
    return GroupSettings(
        raft=RaftSettings(
            election_timeout_ms_min=election_ms_min,
            election_timeout_ms_max=2 * election_ms_min,
            heartbeat_interval_ms=election_ms_min // choice((3, 8)),
            append_entries_max=choice((1, 2, 100)),
            append_bytes_max=choice((1, 200, 4 * 1024 * 1024)),
            inflight_appends_max=choice((1, 2, 64)),
            inflight_bytes_max=choice((1, 500, 16 * 1024 * 1024)),
            log_cache_bytes_max=choice((0, 2000, 16 * 1024 * 1024)),
            # A lease allows for the largest difference between two clocks of a scenario.
            lease_drift_percent_max=reading_random.choice((0, 10)),
        ),
        snapshots=SnapshotSettings(
            log_entries_max=operators_random.choice((3, 20, 100, 1_000_000)),
            log_bytes_max=operators_random.choice((500, 1 << 30)),
            keep=operators_random.choice((1, 2)),
            send_bytes_per_s_max=operators_random.choice((0, 0, 10_000)),
            send_chunk_bytes=chunk_bytes,
        ),
        sessions=SessionLimits(
            sessions_max=sessions_random.choice((2, 10_000)),
            replies_max=sessions_random.choice((1, 3, 128)),
            reply_bytes_max=sessions_random.choice((0, 10, 65_536)),
        ),
        forwards=random.random() < 0.85,
        proposals_inflight_max=choice((0, 2, 5)),
        entry_bytes_max=choice((1, 60, 4 * 1024 * 1024)),
        apply_commands_max=choice((1, 5, 10_000)),
        frame_bytes_max=choice((FRAME_SLACK_BYTES + 200, 64 * 1024 * 1024)),
        no_leader_wait_ms=choice((200, 1000, 3000)),
        request_timeout_ms=choice((400, 1500, 5000)),
        verify_interval_ms=reading_random.choice((0, 300)),
    )


def _some_of(faults: dict[str, int], random: Random, count: int) -> dict[str, int]:
    return {name: faults[name] for name in sorted(random.sample(sorted(faults), count))}
