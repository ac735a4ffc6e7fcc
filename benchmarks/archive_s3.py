"""``python -m benchmarks.archive_s3 SECONDS FILES``: what an encrypted archive in a real S3 server costs.

Prints the requests of three members under steady writes, and the time of `raftkv history` for so many log files.
"""

import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import typer

from raftkv.storage.encryption import encrypt, public_keys
from raftkv.storage.fetcher import Fetcher
from tests.cli.test_archive import BEGIN_S, Past
from tests.integration.cluster import Cluster
from tests.support.archives import wait_archived
from tests.support.forked import run_raftkv
from tests.support.keys import new_key
from tests.support.s3 import S3Server
from tests.support.waiting import wait_until


def count_requests(directory: Path, s3: S3Server, key: str, seconds: float) -> None:
    with Cluster(directory, 3, "--backup-directory=s3://backups/steady", f"--backup-encrypt-to={key}") as cluster:
        leader = cluster.wait_leader()
        wait_archived(leader)
        with leader.client() as client:

            def write_for(seconds: float) -> dict[str, int]:
                end = time.monotonic() + seconds
                wait_until("the time is over", lambda: client("INCR", "n") and time.monotonic() > end, 2 * seconds)
                return dict(s3.requests())

            before, after = write_for(30), write_for(seconds)
    print("requests in an hour:", {name: round((after[name] - before.get(name, 0)) * 3600 / seconds) for name in after})


def time_history(directory: Path, key: str, files: int) -> None:
    (directory / "week").mkdir()
    past, store = Past(directory / "week"), Fetcher().store("s3://backups")
    for number in range(files):
        past.send(*(f"SET key:{number % 1000}:{each} {number}" for each in range(10)), after_s=10)
        if number % 8640 == 8639:  # a day
            past.back_up()
    past.send("FLUSHALL")

    def upload(path: Path) -> None:
        with store.put(f"s3://backups/week/a-1/{path.name}.age") as append:
            encrypt([path.read_bytes()], public_keys(key), append)

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(upload, (directory / "week" / "a-1").iterdir()))
    for address in (directory / "week", "s3://backups/week"):
        for since in ((), ("--since", f"@{BEGIN_S + 10 * files - 3600}")):
            began = time.monotonic()
            _, output = run_raftkv("history", address, "--key-file", directory / "key", *since, timeout_s=3600)
            assert "FLUSHALL" in output, output
            print(f"history of {'an hour' if since else 'all'} in {address}: {time.monotonic() - began:.1f} s")


def main(seconds: float, files: int) -> None:
    """Count the requests of SECONDS seconds, unless that is 0. Then time the history of FILES log files."""
    with tempfile.TemporaryDirectory() as temporary, S3Server(Path(temporary, "s3")) as server:
        public_key = new_key(Path(temporary, "key"))
        if seconds:
            count_requests(Path(temporary), server, public_key, seconds)
        time_history(Path(temporary), public_key, files)


if __name__ == "__main__":
    typer.run(main)
