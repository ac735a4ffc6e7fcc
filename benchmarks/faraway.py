"""A network with a delay and packet loss, and a disk with a slow sync, for any system (`faraway.c`).

The network is in a namespace that this process makes for itself. It needs Linux 5.19, the program ``ip``, and either
root or user namespaces.
"""

import ctypes
import os
import socket
import struct
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from benchmarks.loadgen import build
from benchmarks.peers.base import Hosts, Peer
from benchmarks.processes import ServerProcess, wait_until

HOSTS = Hosts(listening="198.18.99.1", dialled="198.18.99.2")
CLONE_NEWUSER, CLONE_NEWNET = 0x1000_0000, 0x4000_0000


class Wire:
    """The network between the members."""

    def __init__(self, directory: Path) -> None:
        self._faraway = str(build(directory, Path(__file__).with_name("faraway.c")))
        self._control = directory / "wire"
        self._control.write_bytes(bytes(16))
        self.process = ServerProcess([self._faraway, "wire", str(self._control)], directory / "wire.log", directory)

    def start(self) -> None:
        _leave_the_network()
        self.process.start()
        wait_until(lambda: "far0" in dict(socket.if_nameindex()).values(), [self.process], "the wire")
        for words in ("link set lo up", f"address add {HOSTS.listening}/24 dev far0", "link set far0 up"):
            subprocess.run(["ip", *words.split()], check=True)

    def set(self, trip_ms: float, loss_percent: float) -> None:
        with self._control.open("r+b") as control:
            control.write(struct.pack("=qq", round(trip_ms * 500), round(loss_percent * 10_000)))

    @contextmanager
    def running(self, kind: type[Peer], checkout: Path, sync_ms: float) -> Iterator[Peer]:
        """Run a system whose members use this network, and whose syncs take `sync_ms`. Raises PeerFailed."""
        with tempfile.TemporaryDirectory(prefix="raftkv-distance-", dir="/dev/shm") as data:
            peer = kind(Path(data), checkout, hosts=HOSTS, wrapper=[self._faraway, "disk", str(round(sync_ms * 1000))])
            try:
                peer.start()
                yield peer
            finally:
                self.set(0, 0)
                peer.stop()


def _leave_the_network() -> None:
    """Move this process into a new network namespace. Its children follow. Raises OSError."""
    libc, user, group = ctypes.CDLL(None, use_errno=True), os.geteuid(), os.getegid()
    if libc.unshare(CLONE_NEWNET | (CLONE_NEWUSER if user else 0)):
        raise OSError(ctypes.get_errno(), "cannot make a network namespace; allow user namespaces, or run this as root")
    if user:
        for name, text in (("setgroups", "deny"), ("uid_map", f"0 {user} 1"), ("gid_map", f"0 {group} 1")):
            Path("/proc/self", name).write_text(text)
