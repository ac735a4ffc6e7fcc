"""The interface of a workload."""

from collections.abc import Iterable, Sequence

from tests.faults.testbed import Task, Testbed
from tests.faults.topology import Topology

PAUSE_S = 0.005
"""Between two requests of a client. Without it, clients would take CPU time from members that start."""


class Workload:
    """A subclass is a dataclass whose fields are its options. It uses keys of its own, so that workloads can run
    together. The runner calls these methods from top to bottom."""

    bed: Testbed
    extensions: Sequence[str] = ()
    """Those that the members must load."""

    def validate(self, topology: Topology, faults: Sequence[str]) -> None:
        """Raise `InvalidRun` if the workload cannot be checked in such a run."""

    def flags(self, seconds: float) -> Sequence[str]:
        """Return flags for the members. Those of the topology override them."""
        return ()

    def prepare(self) -> None:
        """Called when the cluster is ready, and `bed` is set."""

    def consumers(self) -> Iterable[Task]:
        """Return the tasks that run until `is_drained`."""
        return ()

    def clients(self) -> Iterable[Task]:
        """Return the tasks that run until the faults are over."""
        return ()

    def before_faults(self) -> None:
        """Called under load."""

    def after_fault(self) -> None:
        """Called under load, whenever the cluster has recovered."""

    def has_done_enough(self) -> bool:
        return True

    def is_drained(self) -> bool:
        return True

    def check(self) -> None:
        """Called when all tasks have stopped."""

    def check_restores(self) -> None:
        """Called when all members have stopped."""
