"""``raftkv wal dump`` and ``raftkv wal verify``: read a member's log without changing anything.

A damaged log is a normal result here, not a failure of the command. The command shows everything up to the damage, and
then says what is damaged and where.
"""

from pathlib import Path

import typer

from raftkv.cli.tables import print_facts
from raftkv.errors import StorageCorrupt
from raftkv.raft.state import FORGOTTEN, SOMEBODY
from raftkv.storage import inspect
from raftkv.storage.log_scan import LogReplay
from raftkv.wording import counted


def dump_log(directory: Path) -> bool:
    """Print all records. Returns False if the log is damaged."""
    try:
        for line in inspect.dump(str(directory)):
            typer.echo(line)
    except StorageCorrupt as error:
        return _tell_damage(error)
    return True


def verify_log(directory: Path) -> bool:
    """Check the checksum and the order of all records, and print a summary. Returns False if the log is damaged."""
    try:
        print_facts("log is sound", _facts(inspect.verify(str(directory))))
    except StorageCorrupt as error:
        return _tell_damage(error)
    return True


def _tell_damage(error: StorageCorrupt) -> bool:
    typer.secho(str(error), err=True, fg="red")
    return False


def _vote(vote: int) -> str:
    if vote == FORGOTTEN:
        return "no vote before this member has caught up with a leader, because it has lost its data or is late"
    if vote == SOMEBODY:
        return "vote forgotten, because this member had lost its data or was late"
    return f"vote for {vote or 'nobody'}"


def _facts(log: LogReplay) -> dict[str, str]:
    scan, index, hard, torn = log.scan, log.index, log.hard_state, log.scan.torn
    assert scan.owner is not None
    before, term_before = index.snapshot_position
    entries = f"{before + 1} to {index.last_index}" if index.last_index > before else "none"
    if before:
        entries += f", after the snapshot of entry {before} of term {term_before}"
    batches = counted(scan.sequence - scan.first_sequence, "batch", "batches")
    return {
        "member": f"{scan.owner.member_id} of cluster {scan.owner.cluster_id}",
        "machine": scan.owner.machine,
        "entries": entries,
        "newest": f"entry {index.last_index} of term {index.last_term}",
        "term": f"{hard.term}, {_vote(hard.vote)}, commit at least {hard.commit}",
        "on disk": f"{counted(len(scan.segments), 'segment')} from {scan.oldest} on, {batches}, "
        f"{sum(each.end for each in scan.segments):,} bytes used of {sum(each.size for each in scan.segments):,}",
        "tail": "clean" if torn is None else f"torn: {counted(torn.bytes, 'byte')} at {torn.file} offset {torn.offset} "
        f"({torn.why}). The next start cuts it off",
    }  # fmt: skip
