"""Workloads without clients. They add stricter checks to the others, for faults that should go unnoticed."""

from dataclasses import dataclass

from tests.faults.workloads.base import Workload


@dataclass
class NoErrors(Workload):
    """No client may get an error or be disconnected, unless its own member is stopped."""

    def check(self):
        errors = [error for connection in self.bed.connections for error in connection.errors]
        assert not errors, f"clients got {len(errors)} errors: {sorted(set(errors))[:10]}"


@dataclass
class Stable(Workload):
    """Only a leader that is stopped may cause an election, and no member may need a snapshot."""

    allow_snapshots: bool = False

    def prepare(self):
        self._shards = self.bed.shards
        self._first_terms = self._terms()
        self._first_snapshots = self._snapshots()

    def check(self):
        elections = self._terms() - self._first_terms - self.bed.counts["leaders stopped"]
        assert elections <= 0, f"{elections} unplanned elections"
        installed = self._snapshots() - self._first_snapshots
        assert self.allow_snapshots or not installed, f"members needed {installed} snapshots"
        self.bed.count("snapshots installed", installed)

    def _terms(self):
        return sum(shard.wait_leader().status()["term"] for shard in self._shards)

    def _snapshots(self):
        return sum(member.log_text().count(" snapshot_installed ") for shard in self._shards for member in shard)
