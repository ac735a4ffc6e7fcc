"""Workloads that use one feature each across shards, and check it through replies and data.

A scenario names some of them (`Scenario.workloads`). Each file states its rules. `base.py` explains how to write one.
"""

from collections.abc import Mapping
from typing import Final

from tests.simulator.workloads.backups import BackupWorkload
from tests.simulator.workloads.base import Workload
from tests.simulator.workloads.blocking import BlockingWorkload
from tests.simulator.workloads.contention import ContentionWorkload
from tests.simulator.workloads.copies import CopyWorkload
from tests.simulator.workloads.data_types import DataTypeWorkload
from tests.simulator.workloads.eviction import EvictionWorkload
from tests.simulator.workloads.flushes import FlushWorkload
from tests.simulator.workloads.functions import FunctionWorkload
from tests.simulator.workloads.jobs import JobWorkload
from tests.simulator.workloads.prefixes import PrefixWorkload
from tests.simulator.workloads.publishers import PublisherWorkload
from tests.simulator.workloads.renames import RenameWorkload
from tests.simulator.workloads.scripts import ScriptWorkload
from tests.simulator.workloads.timeouts import TimeoutWorkload
from tests.simulator.workloads.tracking import TrackingWorkload
from tests.simulator.workloads.ttls import TtlWorkload
from tests.simulator.workloads.undos import UndoWorkload
from tests.simulator.workloads.upgrade import RollingUpgrade

WORKLOADS: Final[Mapping[str, type[Workload]]] = {
    workload.kind: workload
    for workload in (
        BackupWorkload,
        BlockingWorkload,
        ContentionWorkload,
        CopyWorkload,
        DataTypeWorkload,
        EvictionWorkload,
        FlushWorkload,
        FunctionWorkload,
        JobWorkload,
        PrefixWorkload,
        PublisherWorkload,
        RenameWorkload,
        RollingUpgrade,
        ScriptWorkload,
        TimeoutWorkload,
        TrackingWorkload,
        TtlWorkload,
        UndoWorkload,
    )
}
