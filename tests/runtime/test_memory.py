"""maxmemory: what may grow is refused before it is logged, and allowed again once there is room."""

import os
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from raftkv.commands.replies import OK, Error
from raftkv.portable.resources import available_bytes
from raftkv.runtime import memory
from raftkv.runtime.memory import MemoryGauge
from tests.support.cluster import Client, Cluster

OOM = Error("OOM command not allowed when used memory > 'maxmemory'.")


def test_writes_that_may_grow_are_refused_and_not_logged(cluster: Cluster, client: Client) -> None:
    assert client.pipeline("SET a 1", "CONFIG SET maxmemory 1mb") == [OK, OK]
    last = cluster.replicas[1].node.log.last_index
    assert client.pipeline("SET a 2", "APPEND a 2") == [OOM, OOM]
    assert cluster.replicas[1].node.log.last_index == last
    assert client.pipeline("SET a 2", "GET a") == [OOM, b"1"]
    assert client.pipeline("EXPIRE a 100", "DEL a", "SET b 1") == [1, 1, OOM]
    assert client.pipeline("CONFIG SET maxmemory 0", "SET a 2", "GET a") == [OK, OK, b"2"]


def test_a_limit_that_is_not_reached(client: Client) -> None:
    assert client.pipeline("CONFIG SET maxmemory 900gb", "SET a 1") == [OK, OK]
    assert b"maxmemory:966367641600\r\n" in client.ask("INFO memory")


def test_the_leader_decides_whether_memory_is_full(make_cluster: Callable[..., Cluster]) -> None:
    three = make_cluster(voters=3, at=2)
    three.replicas[1].admission.memory_is_full = True
    assert three.connect().pipeline("SET a 1", "DEL a") == [OOM, 0]


@pytest.fixture(params=["0", "1"], ids=["allocator hooks", "block estimate"])
def both_measurements(request, monkeypatch) -> None:
    monkeypatch.setenv("RAFTKV_PURE", request.param)


IN_A_NEW_PROCESS = """
import os
from raftkv.runtime.memory import MemoryGauge
gauge = MemoryGauge()
before = gauge.used_bytes()
held = [os.urandom(400) for _ in range(100_000)]
full = gauge.used_bytes() - before
del held[::2]  # every second one: hardly a page is empty
half = gauge.used_bytes() - before
held.clear()
print(full, half / full, (gauge.used_bytes() - before) / full)
"""


@pytest.mark.long
@pytest.mark.usefixtures("both_measurements")
def test_freed_memory_does_not_count_even_if_the_process_keeps_it() -> None:
    """In a process of its own: this one has free memory of other tests, which is used before more is asked for."""
    printed = subprocess.run([sys.executable, "-c", IN_A_NEW_PROCESS], capture_output=True, text=True, check=True)
    full, half, none = map(float, printed.stdout.split())
    assert full > 35_000_000
    assert 0.4 < half < 0.6
    assert none < 0.1


LARGE_AMONG_SMALL = """
import os
from raftkv.runtime.memory import MemoryGauge, resident_bytes
bytes(os.urandom(1_000_000))  # From here on, glibc has such values in its heap.
gauge = MemoryGauge()
limit = resident_bytes() + 40_000_000
small = [os.urandom(20) for _ in range(30_000)]
large = [os.urandom(500_000) for _ in range(200)]
gauge.look(limit, 1000)
was_full = gauge.is_full
del large[:-1]
for now_ms in range(1100, 3000, 100):
    gauge.look(limit, now_ms)
print(was_full, gauge.is_full)
"""


@pytest.mark.long
@pytest.mark.usefixtures("both_measurements")
def test_deleting_a_few_large_values_among_many_small_ones_makes_room() -> None:
    """The number of blocks hardly falls, and the allocator keeps the memory."""
    printed = subprocess.run([sys.executable, "-c", LARGE_AMONG_SMALL], capture_output=True, text=True, check=True)
    assert printed.stdout.split() == ["True", "False"]


@pytest.mark.long
def test_freed_memory_does_not_count_with_another_allocator() -> None:
    """Python then counts no blocks. The estimate of all data tells how much was freed."""
    code = IN_A_NEW_PROCESS.replace("MemoryGauge()", "MemoryGauge(data_bytes=lambda: sum(map(len, held)))")
    code = code.replace("gauge =", "held = []\ngauge =")
    changed = {**os.environ, "PYTHONMALLOC": "malloc"}
    printed = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True, env=changed)
    full, half, none = map(float, printed.stdout.split())
    assert full > 35_000_000
    assert 0.4 < half < 0.6
    assert none < 0.1


@pytest.mark.parametrize(
    ("groups", "files", "limit_bytes"),
    [
        ("0::/", {"memory.max": "max"}, None),
        ("0::/", {"memory.max": "1000000"}, 1_000_000),
        ("0::/system/raftkv", {"system/memory.max": "1000000", "system/raftkv/memory.max": "max"}, 1_000_000),
        ("0::/system/raftkv", {"system/memory.max": "1000000", "system/raftkv/memory.max": "5000"}, 5000),
        ("4:memory:/docker/1\n0::/", {"memory/memory.limit_in_bytes": "1000000"}, 1_000_000),
        ("4:memory:/a:b", {"memory/a:b/memory.limit_in_bytes": "1000000"}, 1_000_000),
        ("4:memory:/", {"memory/memory.limit_in_bytes": "9223372036854771712"}, None),
        ("", {}, None),
    ],
)
def test_the_limit_of_a_container_counts(
    groups: str, files: dict[str, str], limit_bytes: int | None, tmp_path: Path
) -> None:
    for name, text in {"proc/self/cgroup": groups, **{f"sys/fs/cgroup/{name}": files[name] for name in files}}.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text + "\n")
    whole_bytes = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    assert available_bytes(str(tmp_path)) == (limit_bytes or whole_bytes)


WITH_A_LOG = """
import os
from raftkv.runtime.memory import MemoryGauge
log = []
gauge = MemoryGauge(log_bytes=lambda: sum(map(len, log)))
held = [os.urandom(400) for _ in range(50_000)]
log += [os.urandom(100_000) for _ in range(200)]
full = gauge.used_bytes()
log.clear()
print((full - gauge.used_bytes()) / 20_000_000)
"""


@pytest.mark.long
@pytest.mark.usefixtures("both_measurements")
def test_the_log_does_not_count_when_its_entries_are_gone() -> None:
    """They are few large blocks. Once, a member seemed to use as much memory as before, and deleted keys of a cache."""
    printed = subprocess.run([sys.executable, "-c", WITH_A_LOG], capture_output=True, text=True, check=True)
    assert float(printed.stdout) == pytest.approx(1, abs=0.01)


def test_a_new_limit_is_looked_at_at_once_the_same_one_seldom() -> None:
    gauge = MemoryGauge()
    assert gauge.look(1, now_ms=0)
    assert gauge.is_full
    assert not gauge.look(1, now_ms=50)
    assert gauge.look(1, now_ms=100)
    assert gauge.full_for_ms(100) == 100
    assert gauge.look(0, now_ms=101)
    assert (gauge.full_for_ms(101), gauge.exceeded_ms) == (0, 101)


CHANGING_SIZES = """
import sys
from raftkv.runtime.memory import MemoryGauge
gauge, kept = MemoryGauge(), []
for size, count in (400, 400_000), (30, 500_000), (3000, 20_000), (100_000, 500):
    before = gauge.used_bytes()
    held = [b"x" * size for _ in range(count)]
    del held[::3]
    print((gauge.used_bytes() - before) / (sys.getsizeof(held) + sum(map(sys.getsizeof, held))))
    kept += held[::100]
    del held
"""


@pytest.mark.long
def test_used_memory_does_not_depend_on_the_sizes_of_earlier_values() -> None:
    """The first values fill more pools than are read."""
    printed = subprocess.run([sys.executable, "-c", CHANGING_SIZES], capture_output=True, text=True, check=True)
    assert list(map(float, printed.stdout.split())) == pytest.approx([1] * 4, abs=0.07)


class Process:
    """A gauge with made-up sizes in MB, under a limit of 1000 MB."""

    def __init__(self, monkeypatch) -> None:
        self.resident = self.used = self.returnable = self.now_ms = 0
        monkeypatch.setattr(memory, "resident_bytes", lambda: self.resident << 20)
        monkeypatch.setattr(memory, "release_free_pages", self._trim)
        monkeypatch.setattr(memory.PROGRAM, "size_bytes", 0)
        self.gauge = MemoryGauge()
        self.gauge.used_bytes = lambda: self.used << 20

    def _trim(self) -> None:
        self.resident -= self.returnable
        self.returnable = 0

    def is_full(self, *, resident: int, used: int, returnable: int = 0) -> bool:
        self.resident, self.used, self.returnable = resident, used, returnable
        self.now_ms += 60_000
        self.gauge.look(1000 << 20, self.now_ms)
        return self.gauge.is_full


def test_fragmentation_withholds_memory_in_proportion(monkeypatch) -> None:
    process = Process(monkeypatch)
    assert not process.is_full(resident=0, used=0)
    assert not process.is_full(resident=1030, used=990)
    assert not process.is_full(resident=1200, used=990, returnable=170)
    assert process.is_full(resident=1050, used=990)
    assert not process.is_full(resident=1050, used=850)
    assert process.is_full(resident=1200, used=200)
    assert not process.is_full(resident=1200, used=50)
    assert process.is_full(resident=1400, used=50)


def test_free_memory_that_is_older_than_the_limit_may_be_used(monkeypatch) -> None:
    process = Process(monkeypatch)
    assert not process.is_full(resident=5000, used=900)
    assert not process.is_full(resident=2000, used=900)
    assert process.is_full(resident=2100, used=900)


def test_deleting_makes_room_after_one_write_went_far_above_the_limit(monkeypatch) -> None:
    process = Process(monkeypatch)
    assert not process.is_full(resident=0, used=0)
    assert process.is_full(resident=2040, used=2000)
    assert not process.is_full(resident=2040, used=900)
