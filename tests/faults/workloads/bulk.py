"""The members are filled and scanned under load. Each has a client that writes a hundred keys and reads one back."""

from dataclasses import dataclass
from itertools import count, cycle
from pathlib import Path

from benchmarks.much_data import BATCH, IN_FLIGHT, batches
from raftkv.settings import DEFAULTS
from tests.faults.connection import failed
from tests.faults.testbed import SLOW_S
from tests.faults.topology import InvalidRun
from tests.faults.workloads.base import PAUSE_S, Workload


@dataclass
class Bulk(Workload):
    """Many small keys. SCAN and DBSIZE find them all, and clients read their own writes."""

    keys: int = 30_000

    def validate(self, topology, faults):
        if self.keys % BATCH:
            raise InvalidRun(f"the keys of bulk must be a multiple of {BATCH}")

    def flags(self, seconds):
        return "--storage-segment-bytes", str(DEFAULTS.storage.segment_bytes)

    def clients(self):
        self._written = set()
        return map(self._write_and_read, self.bed.connect(timeout_s=SLOW_S))

    def _write_and_read(self, connection):
        keys = [f"load:{connection.number}:{number}" for number in range(100)]
        self._written.update(keys)
        for number in count():
            value = b"%0100d" % number
            if not failed(connection.ask("MSET", *(word for key in keys for word in (key, value)))):
                found = connection.ask("GET", keys[0])
                assert failed(found) or found == value, f"a stale read at member {connection.member.id}"
            yield PAUSE_S

    def before_faults(self):
        commands = batches("MSET", "bulk:# xxx", 0, self.keys)
        with self.bed.admin() as client:
            for number in range(self.keys // BATCH + IN_FLIGHT):
                client.sock.sendall(next(commands, b""))
                if number >= IN_FLIGHT:
                    assert client.receive() == b"OK"
        self.bed.log(f"filled with {self.keys:,} keys")
        self._check_scan()
        self.bed.log("scanned")
        self.after_fault()

    def after_fault(self):
        self.bed.log(f"peak memory: {[_peak_mb(member) for member in self.bed.cluster]} MB")

    def check(self):
        with self.bed.admin() as client:
            assert client("EXISTS", *self._written) == len(self._written)
            most = client("DBSIZE")
            scanned = self._check_scan()
            least = client("DBSIZE")  # keys of other workloads may expire meanwhile
        assert least <= scanned <= most, f"SCAN finds {scanned} keys, and DBSIZE {most}"

    def _check_scan(self):
        """Return the number of all keys. The members take turns, because a cursor is valid on each of them."""
        total = filled = 0
        cursor = b"0"
        for member in cycle(self.bed.cluster):
            with member.client(SLOW_S) as client:
                cursor, names = client("SCAN", cursor, "COUNT", 5000)
            total += len(names)
            filled += sum(name.startswith(b"bulk:") for name in names)
            if cursor == b"0":
                break
        assert filled == self.keys, f"SCAN finds {filled} of {self.keys} keys"
        return total


def _peak_mb(member):
    status = Path(f"/proc/{member.pid}/status").read_text()
    peak_kib = int(status.partition("VmHWM:")[2].split()[0])
    return peak_kib * 1024 // 10**6
