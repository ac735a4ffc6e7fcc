"""Work with snapshot files, which may take long. The replica only describes it, and the program that drives the replica
does it.

A job leaves with a turn (`Turn.jobs`). One thread executes all jobs, one after another in this order. Then
`job.then(result)` is called, or `job.failed(error)` with an OSError or StorageCorrupt. Both calls happen in the
replica's own thread. A failed job harms only its snapshot: the log is complete without one.
"""

import errno
from collections.abc import Callable
from typing import Any, Protocol

import msgspec

from raftkv.errors import Fatal


class Job(msgspec.Struct, eq=False):
    """One step of file work, with the callbacks for its result and for its error.

    `what` names the work in log lines: "create", "write", "finish" and so on.
    """

    what: str
    run: Callable[[], Any]
    then: Callable[[Any], object]
    failed: Callable[[Exception], object]

    def execute(self) -> tuple[Any, Exception | None]:
        """Called in the job thread. Returns the result, or the error to report. Any other exception is a bug."""
        try:
            return self.run(), None
        except (OSError, Fatal) as error:
            return None, error


class Abandonable(Protocol):
    def abandon(self) -> None: ...


class FileJobs[F: Abandonable]:
    """The jobs for one file that is being written. Once it has ended, results of its remaining jobs are ignored. So
    `on_failed` is called for the first failure only."""

    def __init__(
        self, jobs: list[Job], what: str, make: Callable[[], F], on_failed: Callable[[Exception], object]
    ) -> None:
        """`jobs`: the list that gets the jobs. The first job is called `what`, and creates the file."""
        self._jobs = jobs
        self._on_failed = on_failed
        self._is_current = True
        self._file: F | None = None
        """Only the job thread uses this."""

        self._add(what, lambda: self._keep(make()), ignore)

    def _keep(self, file: F) -> None:
        self._file = file

    def add(self, what: str, work: Callable[[F], Any], then: Callable[[Any], object]) -> None:
        """Have `work(file)` called in the job thread."""
        self._add(what, lambda: work(self._made()), then)

    def _made(self) -> F:
        if self._file is None:
            raise OSError(errno.ECANCELED, "its file could not be made")  # which has been told already
        return self._file

    def _add(self, what: str, run: Callable[[], Any], then: Callable[[Any], object]) -> None:
        self._jobs.append(
            Job(
                what,
                run,
                lambda result: then(result) if self._is_current else None,
                lambda error: self._on_failed(error) if self._is_current else None,
            )
        )

    def end(self) -> None:
        self._is_current = False

    def abandon(self) -> None:
        """Give up the file: nobody needs it any more."""
        self.end()
        self._jobs.append(Job("abandon", self._drop, ignore, ignore))

    def _drop(self) -> None:
        if self._file is not None:
            self._file.abandon()


def ignore(_what: object) -> None:
    """Ignore the result: nobody is waiting for it."""
