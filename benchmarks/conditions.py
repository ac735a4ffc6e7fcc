"""The conditions of a run, without which its figures cannot be judged: machine, disk, versions, commit. All of them are
measured or asked for at the start of the run."""

import importlib.metadata
import os
import platform
import re
import shutil
import statistics
import subprocess
import sysconfig
import time
from pathlib import Path
from typing import NamedTuple

from benchmarks.loads import CLIENTS, KEYSPACE, PIPELINE
from benchmarks.peers.base import CHECKOUT
from raftkv import compiled
from raftkv.wording import counted

DISK_PROBES = 200
DISK_PROBE_BYTES = 4096
PACKAGES = ("trio", "hiredis", "msgspec", "pysyncobj")
MEMORY_FILE_SYSTEMS = ("tmpfs", "ramfs")
OPTIMIZED = "optimized"


def conditions(directory: Path) -> dict[str, str]:
    """Return label -> text, for the end of the table and the JSON file."""
    return {
        "CPU": f"{cpu_model()}, {counted(len(os.sched_getaffinity(0)), 'core')}",
        "load average": " ".join(f"{number:.2f}" for number in os.getloadavg()),
        "Kernel": f"{platform.system()} {version_in(platform.release())}",
        "Python": f"{platform.python_implementation()} {platform.python_version()}",
        "Python build": python_build(),
        "packages": ", ".join(f"{name} {package_version(name)}" for name in PACKAGES),
        "raftkv": f"{package_version('raftkv')} (compiled code: {compiled.STATUS})",
        "Redis": version_in(first_line("redis-server", "--version")),
        "etcd": version_in(first_line("etcd", "--version")),
        "C compiler": first_line("cc", "--version"),
        "Disk": f"{file_system(directory)}, write+fsync of {DISK_PROBE_BYTES} bytes: "
        f"p50 {disk_sync_us(directory):.0f} µs",
        "load": f"{CLIENTS} clients on loopback, pipeline 1 and {PIPELINE}, "
        f"16-byte keys out of {KEYSPACE:,}, 3-byte values",
        "git commit": git_commit(),
        "time": time.strftime("%Y-%m-%d %H:%M:%S %z"),
    }


def python_build() -> str:
    """Return OPTIMIZED for CPython with profile-guided optimization, which pyenv leaves out by default."""
    flags = " ".join(map(str, sysconfig.get_config_vars("CONFIG_ARGS", "PY_CORE_CFLAGS")))
    has_profile = re.search(r"--enable-optimizations(?!=no)|-fprofile-(instr-)?use", flags)
    return OPTIMIZED if has_profile and not sysconfig.get_config_var("Py_DEBUG") else "not known to be optimized"


class CpuTicks(NamedTuple):
    """The time of all cores since boot. stolen: the part that the hypervisor gave to other virtual machines."""

    stolen: int
    total: int

    @classmethod
    def read(cls, stat: Path = Path("/proc/stat")) -> CpuTicks:
        ticks = [int(field) for field in stat.read_text().split()[1:9]]
        return cls(ticks[-1], sum(ticks))

    def steal_share_since(self, before: CpuTicks) -> float:
        return (self.stolen - before.stolen) / max(1, self.total - before.total)


def cpu_model() -> str:
    lines = Path("/proc/cpuinfo").read_text().splitlines()
    return next(
        (line.partition(":")[2].strip() for line in lines if line.startswith("model name")),
        platform.machine(),
    )


def package_version(name: str) -> str:
    try:
        return importlib.metadata.version(name)
    except importlib.metadata.PackageNotFoundError:
        return "(not installed)"


def version_in(text: str) -> str:
    """Return the first version number without its build details, or the whole text if it has none."""
    version = re.search(r"\d+(\.\d+)+", text)
    return version[0] if version else text


def first_line(*command: str) -> str:
    """Return the first line that a program prints; "(not on PATH)" when there is no such program."""
    if shutil.which(command[0]) is None:
        return "(not on PATH)"
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    return (done.stdout or done.stderr).strip().partition("\n")[0]


def git_commit() -> str:
    """Return the commit, with "+ changes" when tracked files differ from it."""
    commit = _git("rev-parse", "--short=12", "HEAD")
    return f"{commit} + changes" if _git("status", "--porcelain", "--untracked-files=no") else commit or "(no git)"


def _git(*words: str) -> str:
    if shutil.which("git") is None:
        return ""
    done = subprocess.run(["git", *words], cwd=CHECKOUT, capture_output=True, text=True, check=False)
    return done.stdout.strip()


def file_system(directory: Path) -> str:
    """Return the type of the file system that has the directory."""
    best, kind = "", "unknown"
    real = str(directory.resolve())
    for line in Path("/proc/mounts").read_text().splitlines():
        _, mount, mounted_kind, *_ = line.split()
        inside = real == mount or real.startswith(mount.rstrip("/") + "/")
        if inside and len(mount) >= len(best):
            best, kind = mount, mounted_kind
    return kind


def is_in_memory(directory: Path) -> bool:
    """Return whether the directory is in memory. A sync takes no time there, so all figures about durable writes would
    be wrong."""
    return file_system(directory) in MEMORY_FILE_SYSTEMS


def disk_sync_us(directory: Path) -> float:
    """Return the median time of appending 4 KiB and calling fsync."""
    path = directory / "disk-probe"
    block = b"\xa5" * DISK_PROBE_BYTES
    descriptor = os.open(path, os.O_CREAT | os.O_WRONLY | os.O_TRUNC, 0o600)
    try:
        return statistics.median(_timed_sync_us(descriptor, block) for _ in range(DISK_PROBES))
    finally:
        os.close(descriptor)
        path.unlink()


def _timed_sync_us(descriptor: int, block: bytes) -> float:
    begun = time.perf_counter()
    os.write(descriptor, block)
    os.fsync(descriptor)
    return (time.perf_counter() - begun) * 1e6
