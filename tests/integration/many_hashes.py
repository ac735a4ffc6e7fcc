"""Start a member again from a snapshot of many small hashes::

    python -m tests.integration.many_hashes

`.ci/try-pythons` does so with wheels from other Pythons. If compiled code loses a reference to True, False or None for
each value, Python 3.11 aborts only after thousands of them.
"""

from __future__ import annotations

import tempfile
from pathlib import Path

from tests.integration.cluster import Cluster, wait_until

HASHES = 40_000
AT_ONCE = 1000


def main(directory: Path) -> None:
    with Cluster(directory, 1) as cluster:
        member = cluster.wait_leader()
        with member.client() as client:
            assert b"raftkv_compiled:yes" in client("INFO", "server")
            for first in range(0, HASHES, AT_ONCE):
                client.send_all([("HSET", f"user:{first + number}", "name", number) for number in range(AT_ONCE)])
                assert [client.receive() for _ in range(AT_ONCE)] == [1] * AT_ONCE
            client("SAVE")
        assert member.terminate() == 0, member.log_text()
        member.start()
        wait_until("the member answers or ends", lambda: member.process.poll() is not None or member.status(), 60)
        assert member.process.poll() is None, member.log_text()
        with cluster.wait_leader().client() as client:
            assert (client("DBSIZE"), client("HGET", "user:7", "name")) == (HASHES, b"7")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as scratch:
        main(Path(scratch))
