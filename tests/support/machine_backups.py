"""The backup of a Redis machine that runs without a member."""

from pathlib import Path

from raftkv.replica.snapshots.slices import MACHINE, SYSTEM_MACHINE
from raftkv.storage.interface import SnapshotMeta
from raftkv.storage.snapshot_format import FrameEncoder
from tests.redis_machine.casework import START_MS, MachineClient

DATE_AHEAD_MS = 1_700_000_000_000
META = SnapshotMeta(7, 1, START_MS, b"", "redis", 5, "cluster", START_MS + DATE_AHEAD_MS)


def backup_of(client: MachineClient, path: Path, meta: SnapshotMeta = META, leave_out: int = 0) -> str:
    """Write a backup of the machine, without its last `leave_out` slices."""
    slices = [
        (SYSTEM_MACHINE, b"anything"),
        *((MACHINE, data) for data in client.machine.snapshot() if data != b"\x90"),
    ]
    encoder = FrameEncoder(meta)
    frames = [
        part for kind, data in slices[: len(slices) - leave_out] for part in (encoder.encode_frame(kind, data), data)
    ]
    path.write_bytes(b"".join([encoder.header, *frames, encoder.encode_end()]))
    return str(path)
