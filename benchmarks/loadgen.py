"""Builds ``loadgen.c``, runs it, and reads its results. It does the same with redis-benchmark.

The program's file name has a hash of its source, so a changed source is built again. A C compiler (``cc`` or ``gcc`` on
PATH) is needed, and for loads with TLS the headers of OpenSSL.
"""

import csv
import hashlib
import json
import os
import shutil
import subprocess
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from benchmarks.loads import PING_PAUSE_S, Load
from benchmarks.resp import pack

SOURCE = Path(__file__).with_name("loadgen.c")


class GeneratorFailed(Exception):
    """The load generator could not be built, or a run of it failed, for instance because a connection was lost."""


@dataclass(frozen=True)
class Step:
    """The commands of one round trip."""

    commands: Sequence[str]
    writes: bool = True

    def argument(self, suffix: str) -> str:
        commands = [*self.commands, suffix] if suffix and self.writes else self.commands
        packed = b"".join(pack(*command.split()) for command in commands)
        return f"{len(commands)}{packed.decode()}"


@dataclass(frozen=True)
class Workload:
    """One operation, in the protocol of the peer: a RESP command, or a method of etcd. ``suffix`` is a command that
    ends each batch of RESP operations. ``batches`` is a file of whole batches, which replaces ``request``. So do
    ``steps``, where the suffix follows each step that writes. With ``is_mix``, an operation is one random step.
    ``login`` is the AUTH command of each connection."""

    request: str = ""
    suffix: str = ""
    grpc_method: str = ""
    batches: Path | None = None
    steps: Sequence[Step] = ()
    is_mix: bool = False
    login: str = ""

    def arguments(self) -> list[str]:
        mix = ["--mix", "1"] if self.is_mix else []
        login = ["--login", pack(*self.login.split()).decode()] if self.login else []
        return [*self._operation(), *mix, *login]

    def _operation(self) -> list[str]:
        if self.steps:
            return [word for step in self.steps for word in ("--step", step.argument(self.suffix))]
        if self.batches:
            return ["--batches", str(self.batches)]
        if self.grpc_method:
            return ["--grpc", self.grpc_method]
        return ["--request", self.request, *(["--suffix", self.suffix] if self.suffix else [])]


@dataclass(frozen=True)
class LoadResult:
    """The result of one run. Operations that were answered with an error are not part of `ops`."""

    ops_per_second: float
    p50_us: float = 0.0
    p99_us: float = 0.0
    ops: int = 0
    total_ops: int = 0
    errors: int = 0
    nils: int = 0
    first_error: str = ""
    seconds: float = 0.0
    p999_us: float = 0.0
    max_us: float = 0.0
    cpu_seconds: float = 0.0
    wall_seconds: float = 0.0
    busiest_cpu_seconds: float = 0.0


def find_compiler() -> str | None:
    return shutil.which(os.environ.get("CC", "cc")) or shutil.which("gcc")


def build(cache: Path, source: Path = SOURCE, *, with_tls: bool = False) -> Path:
    """Return the program's path. Build it when this source was not built before. Raises GeneratorFailed."""
    name = f"{source.stem}-tls" if with_tls else source.stem
    binary = cache / f"{name}-{hashlib.sha256(source.read_bytes()).hexdigest()[:16]}"
    if binary.exists():
        return binary
    compiler = find_compiler()
    if compiler is None:
        raise GeneratorFailed(f"a C compiler (cc or gcc) is needed to build benchmarks/{source.name}")
    cache.mkdir(parents=True, exist_ok=True)
    # Build under another name, then rename. Otherwise a second run could start a program that is not complete yet.
    aside = binary.with_suffix(f".{os.getpid()}")
    command = [compiler, "-O2", "-Wall", "-Wextra", "-o", str(aside), str(source), "-lm"]
    if with_tls:
        command += ["-DWITH_TLS", "-lssl", "-lcrypto"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        raise GeneratorFailed(f"{' '.join(command)}: {done.stderr[-500:]}")
    aside.rename(binary)
    return binary


@dataclass(frozen=True)
class Generator:
    """The built generator."""

    binary: Path

    def with_tls(self) -> Generator:
        return Generator(build(self.binary.parent, with_tls=True))

    def run(
        self,
        port: int | Sequence[int],
        workload: Workload,
        *,
        clients: int,
        pipeline: int,
        seconds: float,
        warmup_s: float = 0.0,
        keyspace: int,
        requests: int = 0,
        sequential: bool = False,
        seed: int = 1,
        pause_s: float = 0.0,
        rate: float = 0.0,
        reconnects: bool = False,
        watched_pids: Sequence[int] = (),
    ) -> LoadResult:
        """Run one load for `seconds`, or until `requests` operations are answered. Raises GeneratorFailed.

        pause_s: how long each client waits between its replies and its next operations.
        rate: so many operations arrive in a second, at random moments. 0: each client sends when it has its replies.
        reconnects: each batch has a new connection.
        watched_pids: the processes for `LoadResult.busiest_cpu_seconds`.
        """
        numbers = {
            "clients": clients,
            "pipeline": pipeline,
            "seconds": seconds,
            "warmup": warmup_s,
            "keyspace": keyspace,
            "requests": requests,
            "sequential": int(sequential),
            "seed": seed,
            "pause": pause_s,
            "rate": rate,
            "reconnect": int(reconnects),
        }
        options = [word for name, number in numbers.items() for word in (f"--{name}", str(number))]
        for each in [port] if isinstance(port, int) else port:
            options += ["--port", str(each)]
        for pid in watched_pids:
            options += ["--watch", str(pid)]
        output = _output([str(self.binary), *options, *workload.arguments()], seconds + warmup_s + 60)
        return LoadResult(**json.loads(output))

    def run_load(
        self,
        port: int,
        workload: Workload,
        load: Load,
        *,
        seconds: float,
        keyspace: int,
        warmup_s: float = 0.0,
        seed: int = 1,
    ) -> LoadResult:
        """Like `run`, with the clients that `load` describes."""
        run = partial(self.run, port, pipeline=load.pipeline, seconds=seconds, warmup_s=warmup_s, keyspace=keyspace)
        with ThreadPoolExecutor() as threads:
            pings = threads.submit(run, Workload("PING"), clients=1, pause_s=PING_PAUSE_S) if load.with_pings else None
            result = run(workload, clients=load.clients, pause_s=load.pause_s, reconnects=load.reconnects, seed=seed)
        if pings is not None and not pings.result().total_ops:
            raise GeneratorFailed(f"no PING succeeded: {pings.result().first_error or 'no reply'}")
        return result


def redis_benchmark(
    port: int,
    kind: str,
    *,
    clients: int,
    pipeline: int,
    requests: int,
    keyspace: int,
    flags: Sequence[str] = (),
) -> LoadResult:
    """Run one test (``set`` or ``get``) of redis-benchmark. Raises GeneratorFailed."""
    command = [*redis_benchmark_argv(port, clients, pipeline, requests, keyspace), *flags]
    return parse_redis_benchmark(_output([*command, "-t", kind], 120))


def parse_redis_benchmark(text: str) -> LoadResult:
    """Return the first result in the output of ``redis-benchmark --csv``."""
    return next(iter(parse_redis_benchmark_set(text).values()))


def redis_benchmark_set(
    port: int, *, clients: int, pipeline: int, requests: int, keyspace: int
) -> dict[str, LoadResult]:
    """Run the default tests of redis-benchmark. Returns test -> result. Raises GeneratorFailed, also when a reply was
    an error."""
    return parse_redis_benchmark_set(_output(redis_benchmark_argv(port, clients, pipeline, requests, keyspace), 600))


def redis_benchmark_argv(port: int | str, clients: int, pipeline: int, requests: int, keyspace: int) -> list[str]:
    numbers = {"-p": port, "-c": clients, "-P": pipeline, "-n": requests, "-r": keyspace}
    options = [word for name, number in numbers.items() for word in (name, str(number))]
    return ["redis-benchmark", "-h", "127.0.0.1", *options, "--csv"]


def parse_redis_benchmark_set(text: str) -> dict[str, LoadResult]:
    """Return test -> result. The key is the test's name without the text in brackets. "LPUSH (needed ...)" is left
    out."""
    rows = csv.reader(line for line in text.splitlines() if line.startswith('"'))
    heading = next(rows, [])
    results: dict[str, LoadResult] = {}
    for row in rows:
        values = dict(zip(heading, row, strict=False))
        p50_us, p99_us = (float(values[f"{name}_latency_ms"]) * 1000 for name in ("p50", "p99"))
        if "(needed" not in row[0]:
            results[row[0].split()[0]] = LoadResult(float(values["rps"]), p50_us=p50_us, p99_us=p99_us)
    if not results:
        raise GeneratorFailed(f"redis-benchmark printed no figures: {text[-300:]}")
    return results


def _output(command: list[str], timeout_s: float) -> str:
    try:
        done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=timeout_s)
    except (OSError, subprocess.TimeoutExpired) as failure:
        raise GeneratorFailed(f"{command[0]}: {failure}") from failure
    if done.returncode:
        raise GeneratorFailed((done.stderr or done.stdout).strip()[-300:])
    return done.stdout
