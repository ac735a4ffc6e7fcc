"""Workloads that use one feature each across shards, and check it through replies and data.

A scenario names some of them (`Scenario.workloads`). Each file states its rules. `base.py` explains how to write one.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from raftkv.testing.simulator.workloads.backups import BackupWorkload
from raftkv.testing.simulator.workloads.base import Workload
from raftkv.testing.simulator.workloads.blocking import BlockingWorkload
from raftkv.testing.simulator.workloads.contention import ContentionWorkload
from raftkv.testing.simulator.workloads.copies import CopyWorkload
from raftkv.testing.simulator.workloads.data_types import DataTypeWorkload
from raftkv.testing.simulator.workloads.eviction import EvictionWorkload
from raftkv.testing.simulator.workloads.flushes import FlushWorkload
from raftkv.testing.simulator.workloads.functions import FunctionWorkload
from raftkv.testing.simulator.workloads.jobs import JobWorkload
from raftkv.testing.simulator.workloads.prefixes import PrefixWorkload
from raftkv.testing.simulator.workloads.publishers import PublisherWorkload
from raftkv.testing.simulator.workloads.renames import RenameWorkload
from raftkv.testing.simulator.workloads.scripts import ScriptWorkload
from raftkv.testing.simulator.workloads.timeouts import TimeoutWorkload
from raftkv.testing.simulator.workloads.tracking import TrackingWorkload
from raftkv.testing.simulator.workloads.ttls import TtlWorkload
from raftkv.testing.simulator.workloads.undos import UndoWorkload
from raftkv.testing.simulator.workloads.upgrade import RollingUpgrade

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
