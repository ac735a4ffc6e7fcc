"""`raftkv status`, `shard list` and `top-keys` with real members."""

import json
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest

from raftkv.cli.commands import app
from raftkv.portable.resources import container_limit_bytes
from tests.integration.cluster import Member, ReplyError, wait_until
from tests.integration.groups import PATIENCE_S, GroupedCluster
from tests.support.command_line import CliRunner

pytestmark = [pytest.mark.processes, pytest.mark.long]


def run(member: Member, line: str) -> str:
    words = line.split()
    at = 2 if words[0] == "shard" else 1
    return CliRunner().invoke(app, [*words[:at], "--at", f":{member.port}", *words[at:]], catch_exceptions=False).output


def wait_for(member: Member, line: str, *texts: str) -> None:
    def shows_all() -> bool:
        output = run(member, line)
        print(output)
        return all(text in output for text in texts)

    wait_until(f"`{line}` shows {texts}", shows_all, PATIENCE_S)


def test_a_full_shard_without_an_archive_is_named(tmp_path) -> None:
    cluster, archive = GroupedCluster(tmp_path, (1, 1)), tmp_path / "archive"
    archive.mkdir()
    first, _ = cluster
    problems = ("critical: shard 2 is out of memory", "critical: shard 2 has no archive")
    with cluster:
        cluster.move_slots(2, 8192, 16383)
        wait_for(first, "call MSET a 1 b 1", "OK")
        wait_for(first, "call CONFIG SET redis-memory-percent-max 25", "OK")
        wait_for(first, "status", "healthy: 2 members")
        wait_for(first, "call CONFIG SET maxmemory 1mb", "OK")

        first.terminate()
        first.start("--backup-directory", str(archive))
        cluster.wait_whole()
        wait_for(first, "status", *problems)
        wait_for(first, "shard list", *problems, "1.0 MiB")
        wait_for(first, "top-keys --seconds 1", "3300  b\n")
        wait_for(first, "call MEMORY DOCTOR", "shard 2 is out of memory")
        wait_for(first, "call INFO keyspace", "db0:keys=2,")
        wait_for(first, "status --json", '"kind": "archive_missing"')
        wait_for(first, "shard list --json", '"memory_limit_bytes": 1048576')
        [hot] = wait_until("a key is hot", lambda: hot_keys_while_reading(first), PATIENCE_S)
        assert (hot["key"], hot["slot"], hot["group"]) == ("a", 15495, 2)
        wait_until("the log names the problem", lambda: "shard 2 has no archive" in first.log_text(), PATIENCE_S)


def test_the_remedy_for_shards_that_overcommit_their_machine_works(tmp_path) -> None:
    with GroupedCluster(tmp_path, (1, 1)) as cluster:
        first, _ = cluster
        if not container_limit_bytes():
            remedy = "CONFIG SET redis-memory-percent-max 25"
            wait_for(first, "status", "the automatic limits of shards 1-2 add up to 100%", f"`{remedy}`")
            wait_until("the members see it, too", lambda: "memory_overcommitted" in first.log_text(), PATIENCE_S)
            wait_for(first, f"call {remedy}", "OK")
        wait_for(first, "call CONFIG SET redis-memory-percent-max 25", "OK")
        wait_for(first, "status", "healthy: 2 members")


def hot_keys_while_reading(member: Member) -> list[dict[str, object]]:
    with ThreadPoolExecutor() as pool, member.client(PATIENCE_S) as client:
        sample = pool.submit(run, member, "top-keys --seconds 1 --json")
        while not sample.done():
            with suppress(ReplyError):
                client("GET", "a")
    return json.loads(sample.result())["hot"]
