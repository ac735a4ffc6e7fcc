"""A held upgrade that is rolled back, repeated and finalized."""

import time
from pathlib import Path

from tests.faults.failures import offer_leadership
from tests.faults.maintenance import reported, start_until_ready, wait_until_finalized
from tests.faults.testbed import SLOW_S, Testbed
from tests.integration.cluster import Member
from tests.support.archives import archived_until_ms, restored
from tests.support.forked import run_raftkv
from tests.support.releases import use_release

MARKS = [f"held:{number}" for number in range(20)]
"""Enough keys for every shard to have some."""


def rollback(bed: Testbed) -> None:
    """Upgrade all members with a hold, return to --release, upgrade again, and finalize."""
    release = bed.cluster.members[1].checkout
    if release is None:
        return
    versions = reported(bed, "machine_version_effective")
    _verify(bed, "released")

    _switch_all(bed, None)
    _verify(bed, "held")
    assert "rollback: possible" in _run("status", _address(bed))
    _restore_with(bed, release)

    _switch_all(bed, release)
    _verify(bed, "rolled back")

    _switch_all(bed, None)
    _verify(bed, "held again")
    assert reported(bed, "machine_version_effective") == versions

    _run("upgrade", "finalize", "--yes", "--at", _address(bed))
    wait_until_finalized(bed)
    _verify(bed, "finalized")
    assert "rollback: not possible" in _run("status", _address(bed))


def _switch_all(bed: Testbed, release: Path | None) -> None:
    """Restart one member of each shard at a time, so that each release leads the other one, and is compared with it."""
    for place, members in enumerate(zip(*bed.shards, strict=True)):
        for member in members:
            _take_snapshot(member)
        bed.wait_for_clients()
        for member in members:
            if place % 2:
                bed.kill(member)  # the other release must replay its log
            else:
                bed.stop(member)
            use_release(member, release)
        start_until_ready(bed, *members)
        bed.compare_members()
        if place == 1:
            for member in members:
                offer_leadership(member)


def _take_snapshot(member: Member) -> None:
    with member.client(SLOW_S) as client:
        client("RAFT.SNAPSHOT", "NOW")


def _verify(bed: Testbed, stage: str) -> None:
    bed.wait_recovered()
    bed.wait_for_clients()
    bed.compare_members()
    bed.wait("member verify passes", lambda: run_raftkv("member", "verify", "--at", _address(bed))[0] == 0)
    bed.count("stages verified")
    bed.log(stage)


def _restore_with(bed: Testbed, release: Path) -> None:
    """The release restores a backup and the archive that this checkout has written."""
    with bed.admin() as client:
        for key in MARKS:
            client("SET", key, "written")
    written_ms = time.time_ns() // 1_000_000
    sources = [bed.directory / "held-backup"]
    _run("backup", _address(bed), sources[0], *bed.extension_flags)
    if bed.topology.archive == "directory":
        bed.wait("the archive has the keys", lambda: archived_until_ms(bed.archive) > written_ms + 1000)
        sources.append(bed.archive)
    flags = bed.extension_flags
    for source in sources:
        with restored(bed.directory / "restored", source, *flags, serve=flags, checkout=release) as client:
            assert client("EXISTS", *MARKS) == len(MARKS)
        bed.count("restores by the release")


def _address(bed: Testbed) -> str:
    return f":{bed.cluster.members[1].port}"


def _run(*words: object) -> str:
    code, output = run_raftkv(*words, timeout_s=SLOW_S)
    assert code == 0, output
    return output
