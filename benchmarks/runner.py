"""Decides what is measured when. Only one peer runs at a time.

A visit starts one peer in an empty directory, measures one load, stops the peer, and removes the directory. So no load
inherits keys, watches or a snapshot from another, and no idle server uses CPU time. Each round runs the first load on
the peers A, B, C, then the second one, and so on. A slow minute of the machine then affects both sides of a ratio.
Failovers are spread over the rounds. Memory and restart are measured once, at the end.

A load with high steal time is repeated, also on new servers.

When a part of a peer fails, the reason is recorded, and this part is left out in the following rounds. Everything else
goes on. A load that a peer refuses by design is left out likewise, but is no failure.
"""

import contextlib
import shutil
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from random import Random

from benchmarks.applications import APPLICATIONS, CACHE_KEYS, prepare_mix, prepare_xread
from benchmarks.failover import measure_failover
from benchmarks.footprint import measure_memory, measure_restart
from benchmarks.jobs import JOBS
from benchmarks.jobs.clients import Round
from benchmarks.loadgen import Generator, GeneratorFailed, LoadResult, redis_benchmark_set
from benchmarks.loads import (
    CLIENTS,
    COMMAND_PIPELINES,
    KEYSPACE,
    LOADS,
    LONG_STRING_BITS,
    LONG_STRING_BYTES,
    PIPELINE,
    Load,
    Plan,
    command_load,
)
from benchmarks.meter import Meter
from benchmarks.peers import PEERS, Peer, Unavailable
from benchmarks.processes import PeerFailed
from benchmarks.resp import RespClient
from benchmarks.samples import Sample, Samples
from tests.support.certificates import CertificateAuthority

Progress = Callable[[str], None]
LOADS_BY_NAME = {load.name: load for load in LOADS}
FOLLOWER_LOADS = ("set", "get", "set-c1", "get-c1", "script")
"""Only these are also sent to a follower, to keep a run short."""
ATTEMPTS_MAX = 3


@dataclass(frozen=True)
class Visit:
    """One start of one peer, to measure one part. ``part`` is a load's name, commands, failover or footprint."""

    peer: type[Peer]
    part: str
    round: int

    @property
    def name(self) -> str:
        return f"{self.peer.name} {self.part}"

    @property
    def load(self) -> str:
        """The name of its main sample."""
        return "memory" if self.part == "footprint" else self.part


def share(total: int, parts: int, at: int) -> int:
    """Divide `total` things evenly into `parts`, and return the size of part `at` (from 0). The first parts get the
    rest."""
    return total // parts + (at < total % parts)


def schedule(peers: list[type[Peer]], only: set[str], plan: Plan) -> list[Visit]:
    """Return all visits of a run in their order."""
    visits: list[Visit] = []
    for at in range(plan.rounds):
        for load in LOADS:
            if load.name in only:
                visits += [Visit(peer, load.name, at) for peer in peers if has_load(peer, load)]
        for name in COMMAND_PIPELINES:
            if name in only:
                visits += [Visit(peer, name, at) for peer in peers if peer.with_redis_benchmark]
        if "failover" in only and share(plan.failovers, plan.rounds, at):
            visits += [Visit(peer, "failover", at) for peer in peers if peer.with_failover]
    if only & {"memory", "restart"}:
        visits += [Visit(peer, "footprint", 0) for peer in peers if peer.with_footprint]
    return visits


@dataclass
class Runner:
    """One run. It fills ``samples``, ``failures`` ("peer part" -> reason) and ``warnings``."""

    generator: Generator
    directory: Path
    plan: Plan
    only: set[str]
    new_meter: Callable[[Peer], Meter] = Meter
    samples: Samples = field(default_factory=Samples)
    failures: dict[str, str] = field(default_factory=dict)
    warnings: list[str] = field(default_factory=list)

    def run(self, visits: list[Visit], progress: Progress, advance: Callable[[], None]) -> None:
        for visit in visits:
            if visit.name not in self.failures and not self.samples.refusal(visit.peer.name, visit.load):
                self._visit(visit, progress)
            advance()

    def _visit(self, visit: Visit, progress: Progress) -> None:
        progress(f"round {visit.round + 1}: {visit.peer.name}, starting")
        try:
            visit.peer.check_available()
            if load := LOADS_BY_NAME.get(visit.part):
                self._load(visit.peer, load, visit.round, progress)
            else:
                with self._started(visit.peer, with_tls=False) as peer:
                    if visit.part in COMMAND_PIPELINES:
                        self._commands(peer, visit.part, visit.round, progress)
                    else:
                        parts = {"failover": self._failovers, "footprint": self._footprint}
                        parts[visit.part](peer, visit.round, progress)
        except (PeerFailed, GeneratorFailed, Unavailable, OSError) as failure:
            if visit.peer.is_refusal(str(failure)):
                self.samples.add(Sample.of_refusal(visit.peer.name, visit.load, str(failure)))
            else:
                self.failures[visit.name] = str(failure)

    @contextlib.contextmanager
    def _started(self, kind: type[Peer], *, with_tls: bool) -> Iterator[Peer]:
        directory = self.directory / kind.name
        directory.mkdir(parents=True)
        peer = kind(directory)
        if with_tls:
            peer.certificate = CertificateAuthority(directory).member_file
        try:
            peer.start()
            yield peer
        finally:
            for process in peer.processes:
                process.kill()  # a clean shutdown would spend time on data that is removed next
            shutil.rmtree(directory, ignore_errors=True)

    # ---- loads

    def _load(self, kind: type[Peer], load: Load, at: int, progress: Progress) -> None:
        """Add one sample for each row. A sample with errors is final, because a repetition would hide them."""
        final_rows: set[str] = set()
        for attempt in range(1, ATTEMPTS_MAX + 1):
            progress(f"round {at + 1}: {kind.name}, {load.name}")
            with self._started(kind, with_tls=load.with_tls) as peer:
                samples = list(self._attempt(peer, load, at, final_rows))
            for sample in samples:
                if not self.samples.has_high_steal(sample) or sample.errors or attempt == ATTEMPTS_MAX:
                    self.samples.add(sample)
                    final_rows.add(sample.row)
            if all(sample.row in final_rows for sample in samples):
                return

    def _attempt(self, peer: Peer, load: Load, at: int, final_rows: set[str]) -> Iterator[Sample]:
        keyspace = self._prepare(peer, load)
        rows = peer.rows()
        for row, port in rows.items():
            if row not in final_rows and (row == peer.main_row or load.name in FOLLOWER_LOADS):
                meter = self.new_meter(peer)
                round_ = Round(peer.tls_port if load.with_tls else port, self.plan, self.generator, meter.start)
                if load.name in JOBS:
                    result = JOBS[load.name](round_)
                else:
                    result = self._generate(peer, load, round_, keyspace, seed=at + 1)
                if result.first_error and peer.is_refusal(result.first_error):
                    raise GeneratorFailed(result.first_error)
                sample = sample_of(row, load.name, at, result, meter.spent())
                sample.values.update(seconds=self.plan.load_s, steal_share=meter.steal_share())
                yield sample
        if peer.rows() != rows:
            # Then some figures in the leader's row are those of a follower.
            self.warnings.append(f"{peer.name}, round {at + 1}: the leader changed during {load.name}")

    def _prepare(self, peer: Peer, load: Load) -> int:
        """Write the data that a load needs. Returns the size of its key space."""
        if load.kind == "xread":
            prepare_xread(peer.main_port)
        if load.kind == "mix":
            prepare_mix(self.generator, peer.main_port)
            return CACHE_KEYS
        if load.kind == "setbit":
            write_long_string(peer.main_port)
            self._prefill(peer)  # meanwhile, a peer can take the snapshot that so much data causes
            return LONG_STRING_BITS
        if load.name in JOBS or load.kind in APPLICATIONS:
            return KEYSPACE
        keys = self._prefill(peer)
        return KEYSPACE if load.kind == "set" else keys

    def _generate(self, peer: Peer, load: Load, round_: Round, keyspace: int, seed: int) -> LoadResult:
        generator = self.generator.with_tls() if load.with_tls else self.generator
        workload = peer.workload(load.kind)
        assert workload is not None
        # raftkv treats a script as expensive until it has run, and would throttle 50 first calls.
        generator.run(round_.port, workload, clients=1, pipeline=1, seconds=10, keyspace=keyspace, requests=5)
        round_.start_meter()
        return generator.run_load(
            round_.port,
            workload,
            load,
            seconds=self.plan.load_s,
            warmup_s=self.plan.warmup_s,
            keyspace=keyspace,
            seed=seed,
        )

    def _prefill(self, peer: Peer) -> int:
        """Write keys that the reads can find. This also warms up the new server. Returns the number of keys."""
        workload = peer.workload("set")
        assert workload is not None, "every peer can SET"
        filled = self.generator.run(
            peer.main_port,
            workload,
            clients=CLIENTS,
            pipeline=PIPELINE,
            seconds=self.plan.prefill_s_max,
            keyspace=KEYSPACE,
            requests=KEYSPACE,
            sequential=True,
        )
        if not filled.total_ops:
            raise GeneratorFailed(f"no key was written: {filled.first_error or 'no reply'}")
        return filled.total_ops

    # ---- the rest

    def _commands(self, peer: Peer, workload: str, at: int, progress: Progress) -> None:
        progress(f"round {at + 1}: {peer.name}, {workload}")
        pipeline, meter = COMMAND_PIPELINES[workload], self.new_meter(peer)
        results = redis_benchmark_set(
            peer.main_port,
            clients=CLIENTS,
            pipeline=pipeline,
            requests=self.plan.command_requests * (1 if pipeline == 1 else 4),
            keyspace=KEYSPACE,
        )
        steal_share = meter.steal_share()
        for test, result in results.items():
            sample = sample_of(peer.main_row, command_load(workload, test), at, result, {})
            sample.values["steal_share"] = steal_share
            self.samples.add(sample)

    def _failovers(self, peer: Peer, at: int, progress: Progress) -> None:
        for trial in range(share(self.plan.failovers, self.plan.rounds, at)):
            progress(f"round {at + 1}: {peer.name}, failover {trial + 1}")
            self.samples.add(Sample(peer.main_row, "failover", at, {"seconds": measure_failover(peer)}))

    def _footprint(self, peer: Peer, at: int, progress: Progress) -> None:
        progress(f"{peer.name}: filling with {self.plan.footprint_keys:,} keys")
        keys, values = measure_memory(peer, self.generator, self.plan)
        if "memory" in self.only:
            self.samples.add(Sample(peer.main_row, "memory", at, values))
        if "restart" in self.only and peer.durable:
            progress(f"{peer.name}: restart with {keys:,} keys")
            self.samples.add(Sample(peer.main_row, "restart", at, measure_restart(peer, keys)))


def has_load(peer: type[Peer], load: Load) -> bool:
    if peer.only_reads:
        return load.kind == "get"
    if load.name in JOBS:
        return peer.with_jobs
    workload = peer(Path()).workload(load.kind)
    return workload is not None and not (load.reconnects and workload.grpc_method)


def write_long_string(port: int) -> None:
    """Write the string that SETBIT changes. It has random bytes, because a server may compress a string of zeros."""
    random = Random(1)
    with RespClient(port, 60.0) as client:
        for _ in range(10):
            client.command("APPEND", "long", random.randbytes(LONG_STRING_BYTES // 10))


def sample_of(row: str, load: str, at: int, result: LoadResult, spent: dict[str, float]) -> Sample:
    """Make a sample of the load generator's results and of `Meter.spent`."""
    values = {"ops_per_second": result.ops_per_second}
    if result.p50_us:
        values |= {"p50_us": result.p50_us, "p99_us": result.p99_us}
    if result.total_ops:
        values |= {name: total / result.total_ops for name, total in spent.items()}
        values["generator_cpu_share"] = result.cpu_seconds / result.wall_seconds if result.wall_seconds else 0.0
        values["nil_share"] = result.nils / result.total_ops
    values = {name: round(value, 5) for name, value in values.items()}
    return Sample(row, load, at, values, result.errors, result.first_error)


def chosen_peers(names: list[str]) -> list[type[Peer]]:
    """Return the peers with these names. Raises ValueError for an unknown name."""
    if unknown := [name for name in names if name not in PEERS]:
        raise ValueError(f"unknown peer {', '.join(unknown)}; known are: {', '.join(PEERS)}")
    return [PEERS[name] for name in dict.fromkeys(names)]
