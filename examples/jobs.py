"""A job queue that reports each finished job to the outside, with a durable effect.

raftkv dev --temp --machine examples.jobs:Jobs -- --machine-options outbox=/tmp/finished.txt
redis-cli -p 7001 job.add resize-photo-1
redis-cli -p 7002 job.take worker-1           -> 1) (integer) 1  2) "resize-photo-1"
redis-cli -p 7003 job.done 1 worker-1
redis-cli -p 7002 job.take worker-1 timeout_ms 0       blocks until the next job.add

The leader writes a line to the file when the command is committed. If the leader changes at that moment, the line may
be written twice. Both lines then begin with the same id, so the reader of the file can ignore the second one.
"""

from dataclasses import dataclass

import trio

import raftkv


@dataclass
class Job:
    task: str
    worker: str | None = None


class Jobs(raftkv.Machine):
    replicated_options = ()

    jobs: raftkv.Map[int, Job]
    waiting: raftkv.Map[int, bool]
    last_id: int = 0

    def __init__(self, outbox: str = "finished.txt") -> None:
        self._outbox = outbox

    @raftkv.write(name="job.add")
    def add(self, task: str) -> int:
        """Add a task to the queue. Returns the job's number."""
        self.last_id += 1
        self.jobs[self.last_id] = Job(task)
        self.waiting[self.last_id] = True
        return self.last_id

    def has_jobs(self) -> bool:
        return bool(self.waiting)

    @raftkv.write(name="job.take", wait_until=has_jobs)
    def take(self, worker: str, *, timeout_ms: int | None = None) -> list[object] | None:  # noqa: ARG002
        """Give the oldest job to a worker, waiting up to TIMEOUT_MS for one. Returns [number, task], or null."""
        number = next(iter(self.waiting))
        del self.waiting[number]
        self.jobs[number].worker = worker
        return [number, self.jobs[number].task]

    @raftkv.write(name="job.done")
    def done(self, number: int, worker: str) -> None:
        """Report that a worker has finished its job."""
        job = self.jobs.get(number)
        if job is None or job.worker != worker:
            raise raftkv.Refused(f"job {number} does not belong to {worker}")
        del self.jobs[number]
        self.tell(number, job.task)

    @raftkv.read(name="job.count")
    def count(self) -> dict[str, int]:
        """Return how many jobs wait, and how many workers have taken."""
        return {"waiting": len(self.waiting), "taken": len(self.jobs) - len(self.waiting)}

    @raftkv.effect(durable=True)
    async def tell(self, number: int, task: str, *, effect_id: str) -> None:
        async with await trio.open_file(self._outbox, "a") as file:
            await file.write(f"{effect_id} job {number} is done: {task}\n")
