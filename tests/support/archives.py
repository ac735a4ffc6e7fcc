"""Wait for the archive of real members, read it, and restore from it."""

import contextlib
import shutil
from collections.abc import Sequence
from pathlib import Path

from raftkv.cli.archive import machine_maker
from raftkv.cli.past import state_at
from raftkv.cli.source import opened
from raftkv.storage.archive import archives_in, archives_of_other_groups
from raftkv.storage.files import Files
from raftkv.storage.stores import Directory
from tests.integration.cluster import Member, free_ports, wait_until
from tests.support.forked import run_raftkv


def persistence(member: Member) -> dict[str, str]:
    """The fields of INFO. Empty if the member does not answer."""
    with contextlib.suppress(OSError), member.client() as client:
        return dict(line.split(":", 1) for line in client("INFO", "persistence").decode().splitlines() if ":" in line)
    return {}


def wait_archived(leader: Member) -> None:
    """Wait until the archive has all entries that are committed by now. A new cluster may have none yet, and then
    this waits for its first backup."""
    commit = max(1, wait_until("the leader answers", leader.status)["commit"])
    wait_until("the archive has all", lambda: int(persistence(leader).get("backup_safe_index", 0)) >= commit, 60)


@contextlib.contextmanager
def restored(directory: Path, *words: object, serve: tuple[str, ...] = (), checkout: Path | None = None):
    """Run `raftkv restore WORDS`, and yield a client of the new cluster. `checkout`: the code of a release."""
    port, peer_port = free_ports(2)
    member = Member(1, port, peer_port, directory, ["--members", f"1=127.0.0.1:{peer_port}", *serve])
    member.checkout = checkout
    command = ("restore", *words, "--data", member.data, "--peer-port", peer_port)
    code, output = run_raftkv(*command, timeout_s=300, checkout=checkout)
    assert code == 0, output
    member.start()
    try:
        wait_until("the restored member leads", lambda: (member.status() or {}).get("role") == "leader", 60)
        with member.client() as client:
            yield client
    finally:
        member.kill()
        shutil.rmtree(directory)


def values_in(path: Path, until: str = "", extensions: Sequence[str] = ()) -> dict[bytes, bytes]:
    """A snapshot in which a key stands twice cannot be loaded."""
    with opened(str(path), None) as source:
        state = state_at(source, until, "", machine_maker("", None, extensions))
        return dict(state.machine.keyspace.databases[0].values)


def archives(directory: Path) -> dict:
    [first] = archives_in(Directory(Files()), str(directory))
    return {1: first} | {group: each for group, [each] in archives_of_other_groups(first).items()}


def archived_until_ms(directory):
    return min(archive.complete_ms for archive in archives(Path(directory)).values())


def flags(archive: Path, *more: str) -> list[str]:
    return ["--backup-directory", str(archive), "--backup-log-every", "50ms", *more]


def raftkv(*args: object, code: int = 0) -> str:
    found, output = run_raftkv(*args)
    assert found == code, output
    return output


def wait_written(archive: Path, member: Member) -> None:
    """Like `wait_archived`, for a directory with one archive. INFO would tell it up to a second later."""
    commit = member.status()["commit"]
    wait_until(
        "the archive has all",
        lambda: any(each.end.last >= commit for each in archives_in(Directory(Files()), str(archive))),
    )


def values_at(archive: Path, until: str = "") -> dict[bytes, object]:
    with opened(str(archive), None) as source:
        return state_at(source, until, "", machine_maker("", None)).machine.keyspace.databases[0].values
