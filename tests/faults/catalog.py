"""All workloads and faults by name. The first lines of their docstrings are the command's help."""

from collections.abc import Callable
from typing import NamedTuple

from tests.faults import failures, maintenance, resharding, rollback
from tests.faults.testbed import Testbed
from tests.faults.topology import Need
from tests.faults.uneven_delays import uneven_delays
from tests.faults.workloads.availability import NoErrors, Stable
from tests.faults.workloads.bulk import Bulk
from tests.faults.workloads.change_stream import ChangeStream
from tests.faults.workloads.churn import Churn
from tests.faults.workloads.conveyor import Conveyor
from tests.faults.workloads.counters import Counters
from tests.faults.workloads.dataset import Dataset
from tests.faults.workloads.documents import Documents
from tests.faults.workloads.event_log import EventLog
from tests.faults.workloads.journal import Journal
from tests.faults.workloads.lists import Lists
from tests.faults.workloads.locks import Locks
from tests.faults.workloads.migration import Migration
from tests.faults.workloads.queues import Queues
from tests.faults.workloads.transfers import Transfers

WORKLOADS = {
    "lists": Lists,
    "counters": Counters,
    "transfers": Transfers,
    "queues": Queues,
    "conveyor": Conveyor,
    "locks": Locks,
    "event-log": EventLog,
    "change-stream": ChangeStream,
    "dataset": Dataset,
    "documents": Documents,
    "journal": Journal,
    "bulk": Bulk,
    "churn": Churn,
    "migration": Migration,
    "no-errors": NoErrors,
    "stable": Stable,
}


class Fault(NamedTuple):
    inject: Callable[[Testbed], bool | None]
    """Causes the fault, and ends it. Returns True if it needs another turn."""

    needs: Need = Need.NOTHING
    is_concurrent: bool = False


FAULTS = {
    "kill": Fault(failures.kill),
    "kill-leader": Fault(failures.kill_leader),
    "kill-all": Fault(failures.kill_all),
    "failover": Fault(failures.failover, Need.REPLICAS),
    "kill-archiver": Fault(failures.kill_archiver, Need.ARCHIVE),
    "empty-disk": Fault(failures.empty_disk, Need.REPLICAS),
    "pause": Fault(failures.pause),
    "stutter": Fault(failures.stutter),
    "pause-and-lead": Fault(failures.pause_and_lead),
    "pause-across-failover": Fault(failures.pause_across_failover, Need.REPLICAS),
    "partition": Fault(failures.partition, Need.REPLICAS),
    "uneven-delays": Fault(uneven_delays, Need.REPLICAS),
    "full-disk": Fault(failures.full_disk, Need.REPLICAS),
    "hung-disk": Fault(failures.hung_disk, Need.REPLICAS),
    "s3-outage": Fault(failures.s3_outage, Need.S3),
    "long-s3-outage": Fault(failures.long_s3_outage, Need.S3),
    "transfer-leader": Fault(maintenance.transfer_leader),
    "restart": Fault(maintenance.restart),
    "restart-leader": Fault(maintenance.restart_leader),
    "upgrade": Fault(maintenance.upgrade, Need.RELEASE),
    "rollback": Fault(rollback.rollback, Need.RELEASE),
    "add-shard": Fault(maintenance.add_shard),
    "reshard": Fault(resharding.reshard, Need.SHARDS, is_concurrent=True),
    "move-database": Fault(resharding.move_database, Need.SHARDS),
    "split": Fault(resharding.split, Need.SHARDS),
    "merge": Fault(resharding.merge, Need.SHARDS),
    "kill-during-split": Fault(resharding.kill_during_split, Need.SHARDS),
    "kill-during-merge": Fault(resharding.kill_during_merge, Need.SHARDS),
}
