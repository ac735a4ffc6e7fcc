"""Three members on real file systems, which become full: `make test-full-disks`. The mounts need root."""

import subprocess
import tempfile
from pathlib import Path

from tests.hostile.test_full_disks import can_write, check, fill
from tests.integration.cluster import Cluster, wait_until

DISK_MB = 128  # btrfs needs 109
FILE_SYSTEMS = {"tmpfs": (), "ext4": (), "ext4 without fsync": ("--storage-fsync", "off"), "btrfs": ()}
"""What to try -> the settings of the members."""


def main() -> None:
    for name, settings in FILE_SYSTEMS.items():
        print(f"\n{name}")
        with tempfile.TemporaryDirectory() as directory:
            disks = [Path(directory) / f"member{number}" for number in (1, 2, 3)]
            mounted = []
            try:
                for disk in disks:
                    _mount(name.split()[0], disk)
                    mounted.append(disk)
                _fill_and_free(Path(directory), disks, settings)
            finally:
                for disk in mounted:
                    subprocess.run(["umount", str(disk)], check=True)


def _mount(kind: str, disk: Path) -> None:
    disk.mkdir()
    if kind == "tmpfs":
        subprocess.run(["mount", "-t", kind, "-o", f"size={DISK_MB}m", "raftkv-test", str(disk)], check=True)
        return
    image = disk.with_suffix(".img")
    with image.open("wb") as file:
        file.truncate(DISK_MB << 20)
    subprocess.run([f"mkfs.{kind}", "-q", str(image)], check=True, capture_output=True)
    subprocess.run(["mount", "-o", "loop", str(image), str(disk)], check=True)


def _fill_and_free(directory: Path, disks: list[Path], settings: tuple[str, ...]) -> None:
    with Cluster(directory, 3, *settings) as cluster:
        member = cluster.wait_leader()
        with member.client() as client:
            acknowledged = fill(client)
        print(f"refused after {len(acknowledged)} writes")
        for disk in disks:  # somebody else takes the rest, the reserve too
            subprocess.run(["dd", "if=/dev/zero", f"of={disk}/filler", "bs=4k"], check=False, capture_output=True)
            subprocess.run(["sync", "-f", str(disk)], check=True)
        for each in cluster:
            check(each, acknowledged)
        assert not can_write(member)
        print("full to the last byte: reads are served, writes are refused, nothing is missing")
        assert all(each.process is not None and each.process.poll() is None for each in cluster)
        for each in cluster:
            each.kill()
        for each in cluster:
            each.start()
        member = cluster.wait_leader()
        check(member, acknowledged)
        print("the members start on full disks")
        for disk in disks:
            (disk / "filler").unlink()
        with member.client() as client:
            for number in acknowledged[1:]:
                client("DEL", f"key:{number}")
        wait_until("writes are accepted again", lambda: can_write(member), timeout_s=60)
        check(member, acknowledged[:1])
        assert all(each.process is not None and each.process.poll() is None for each in cluster)
        print("writes are accepted again after space was freed; no process ended")


if __name__ == "__main__":
    main()
