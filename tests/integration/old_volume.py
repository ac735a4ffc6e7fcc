"""Write the directory that `raftkv-server` leaves after a clean stop (`test_old_volume.py`)::

    python -m tests.integration.old_volume tests/data/COMMIT

Run it from a checkout of the released commit. In volume.zip, each folder began as a dump of Redis with the key
`imported`. Then a client set `written`.
"""

import sys
import tempfile
from contextlib import closing
from pathlib import Path

from tests.cli.redis_server.data.volume import Volume, dump_of
from tests.integration.old_groups import pack

FLAGS = {"dump": (), "append-only": ("--appendonly", "yes")}
"""Folder -> the flags of its server."""


def write(target, flags):
    with tempfile.TemporaryDirectory() as parent, closing(Volume(Path(parent))) as volume:
        (volume / "dump.rdb").write_bytes(dump_of(imported=b"from Redis"))
        server = volume.server(*flags).ready()
        server("SET", "written", "by the release")
        server.stop()
        volume.path.rename(target)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as scratch:
        for folder, flags in FLAGS.items():
            write(Path(scratch, folder), flags)
        pack(Path(scratch), Path(sys.argv[1], "volume.zip"))
