"""Loads of real libraries, and loads whose jobs pass from one connection to another.

Each is a function that runs one round. It raises GeneratorFailed unless every job that it started was done.
"""

from collections.abc import Callable

from benchmarks.jobs import libraries, patterns
from benchmarks.jobs.clients import Round
from benchmarks.loadgen import LoadResult

JOBS: dict[str, Callable[[Round], LoadResult]] = {
    "bullmq": libraries.bullmq,
    "celery": libraries.celery,
    "limits": libraries.limits,
    "stream-group": patterns.stream_group,
    "workers": patterns.blocked_workers,
    "fan-out": patterns.fan_out,
}
