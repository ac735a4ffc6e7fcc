"""Simulated containers: a member finds a limit in its cgroup's `memory.max`, which nothing enforces."""

import re
from pathlib import Path

from tests.integration.cluster import Cluster

IN_CONTAINER = """
import runpy
from raftkv.portable import resources
files, read = {"/proc/self/cgroup": b"0::/", "/sys/fs/cgroup/memory.max": b"%d"}, resources._told_by_system
resources._told_by_system = lambda path: files.get(path) or read(path)
runpy.run_module("raftkv", run_name="__main__")
"""


def in_containers(cluster: Cluster, size_mb: int) -> Cluster:
    for member in cluster:
        member._argv[1:3] = ["-c", IN_CONTAINER % (size_mb << 20)]
    return cluster


def peak_bytes(member) -> int:
    return 1024 * int(re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{member.pid}/status").read_text())[1])
