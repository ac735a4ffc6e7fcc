"""``raftkv recover``: two repairs of a cluster that cannot start. Each changes the data directory of a member that is
stopped, or that knows no leader (`datadir/hold.py`).

--members         the majority of the members is lost: a survivor becomes the cluster (`datadir/recovery.py`)
--without-entry   an entry of the log crashes the members, or is endless: skip it (`datadir/skip_entry.py`)

Both can lose acknowledged writes. So the command first says what it is going to do, and asks. Afterwards a file in the
data directory says what was done.
"""

import re
import sys
import time
from collections.abc import Iterable
from contextlib import closing
from datetime import UTC, datetime
from pathlib import Path

import trio
import typer

from raftkv.addresses import FIRST_GROUP
from raftkv.cli.listening import listening_voters
from raftkv.cli.restore import members_table
from raftkv.datadir import origin
from raftkv.datadir.hold import held
from raftkv.datadir.recovery import FirstMembers, Recovery, RecoveryPlan
from raftkv.datadir.skip_entry import SkipOperation
from raftkv.datadir.skipped_entries import FILE
from raftkv.errors import InvalidRequest, NotDone
from raftkv.raft.membership import Membership
from raftkv.storage.files import Files
from raftkv.wording import counted

NOT_KNOWN_TO_BE_COMMITTED = """
This member does not know whether the entry was ever committed. Skip it only if members crashed at it, or were killed
while they ran its script: their logs name this index."""

HAS_FINISHED = {
    False: "NOT FINISHED: this member has not finished the entry. Skip a long script only if every member says so.",
    True: "FINISHED: this member has finished the entry, so clients may have seen its results. If it has a long script,"
    " skip it nowhere: start all members, and wait.",
    None: "UNKNOWN: the file APPLYING is missing or damaged, so this member may have finished the entry.",
}

STOP_THE_OTHERS = (
    "Stop all other members, and never start them again with their old data: they could go on as the old cluster."
)


def recover_majority(directory: Path, members: str, founders: str, cluster_name: str, yes: bool) -> None:
    """Make the member in `directory` the cluster, together with the other survivors in `members`."""
    began = FirstMembers(cluster_name, members_table(founders)) if founders else None
    table = members_table(members)
    with held(Files(), str(directory), time.sleep), closing(Recovery(str(directory), table, began)) as recovery:
        plan, began_as = recovery.plan, origin.load(Files(), str(directory))
        _warn_of_majority(plan)
        typer.echo(f"{what_is_recovered(plan, directory)}\n{STOP_THE_OTHERS}")
        ask(yes)
        execute(recovery, directory, _next_steps(plan, began_as.group if began_as else FIRST_GROUP))


def _warn_of_majority(plan: RecoveryPlan) -> None:
    """It is no refusal, because members that have lost their data listen, too."""
    listening, before = trio.run(listening_voters, plan), plan.before
    if any(2 * len(listening & {*voters}) > len(voters) for voters in (before.voters, before.outgoing)):
        typer.secho(
            f"WARNING: a majority of the voters ({_listed(listening)}) is still listening, and may be serving clients."
            " Going on can split the cluster. Run `raftkv status` at their client addresses, and go on only if they"
            " have lost their data, or once you have stopped them.",
            fg="red",
        )


def execute(recovery: Recovery, directory: Path, next_steps: str = "") -> None:
    """Recover, and write down what was done."""
    recovery.execute()
    now = datetime.now(UTC)
    report = _report(recovery.plan, now) + next_steps
    typer.echo(report)
    typer.echo(_keep(directory, f"RECOVERED-{now:%Y%m%dT%H%M%SZ}.txt", report))
    Files().give_to_owner(str(directory))


def skip_entry(directory: Path, indexes: str, yes: bool) -> None:
    """Let the member in `directory` skip the log entry INDEX. INDEX-LAST also names the outcomes that follow it."""
    if (named := re.fullmatch(r"([0-9]{1,19})(?:-([0-9]{1,19}))?", indexes)) is None:
        raise InvalidRequest(f"--without-entry takes an index such as 57, or a range such as 57-60, not {indexes!r}")
    index, last = int(named[1]), int(named[2] or 0)
    with held(Files(), str(directory), time.sleep), closing(SkipOperation(str(directory), index, last)) as skipping:
        entry, owner, others = skipping.entry, skipping.owner, skipping.others
        if skipping.is_skipped:
            typer.echo(f"Member {owner.member_id} skips entry {index} already. Nothing was changed.")
            return
        typer.echo(_what_is_skipped(skipping))
        ask(yes)
        try:
            skipping.execute(f"raftkv recover, {datetime.now(UTC):%Y-%m-%d %H:%M:%S} UTC")
        except OSError as error:
            raise NotDone(f"{directory / FILE} could not be written ({error.strerror}). Nothing was changed") from error
        Files().give_to_owner(str(directory))
    typer.echo(f"Member {owner.member_id} skips entry {index} of term {entry.term} from now on: {directory / FILE}")
    if others:
        typer.echo(
            f"Before you start this member, stop the other members ({_listed(others)}), and run this command for the"
            " data directory of each. Members that do not skip the same entries refuse to work together.\n"
            f"  raftkv recover DIR --without-entry {indexes}"
        )


def _what_is_skipped(skipping: SkipOperation) -> str:
    entry, owner = skipping.entry, skipping.owner
    commands = "\n".join(f"  {text}" for text in entry.commands)
    if skipping.following:
        later = counted(len(skipping.following), "later outcome")
        commands += f"\n  and {later} of the machine's writes, up to entry {skipping.following[-1].index}"
    doubt = "" if skipping.is_committed else NOT_KNOWN_TO_BE_COMMITTED
    return f"""\
Member {owner.member_id} of cluster {owner.cluster_id} will skip entry {entry.index} of term {entry.term}, which has:
{commands}
{HAS_FINISHED[skipping.has_finished]}
LOST: all these commands, even if they were acknowledged. Later commands that need their results will give other ones.
KEPT: everything else. The entry stays in the log.{doubt}"""


def ask(yes: bool) -> None:
    if yes:
        return
    if not _is_terminal():
        raise InvalidRequest(
            "there is no terminal to ask on, so nothing was changed. With --yes the command does not ask"
        )
    if not typer.confirm("Go on?"):
        typer.echo("Nothing was changed.")
        raise typer.Exit(1)


def _keep(directory: Path, name: str, report: str) -> str:
    """Write the report into the data directory. Returns a sentence that says where it is. The recovery itself is done,
    so a full disk is no error here."""
    try:
        Files().replace_whole(str(directory), name, report.encode())
    except OSError as error:
        return f"Keep this text yourself: it could not be written to {directory / name} ({error.strerror or error})"
    return f"This text is also in {directory / name}"


def _is_terminal() -> bool:
    return sys.stdin.isatty()


def what_is_recovered(plan: RecoveryPlan, directory: Path) -> str:
    doubtful = " (entries {} to {} may never have been acknowledged)".format(*plan.doubtful) if plan.doubtful else ""
    return f"""\
Member {plan.owner.member_id} of cluster {plan.owner.cluster_id} will become the cluster, with the data in {directory}.
  members until now   {_listed(plan.before.members)}
  members afterwards  {_listed(plan.after.members)}; never again: {_listed(plan.after.removed)}
LOST: every acknowledged write that this member does not have.
KEPT: everything that this member has, up to entry {plan.index - 1}{doubtful}.
With several shards, it may also lack keys that have moved here, and its part of recent cross-shard transactions."""


def _report(plan: RecoveryPlan, now: datetime) -> str:
    before = plan.before
    return f"""\
Recovered on {now:%Y-%m-%d %H:%M:%S} UTC: member {plan.owner.member_id} of cluster {plan.owner.cluster_id}
  appended     entry {plan.index} of term {plan.term}: members {_addresses(plan.after)}
  committed    up to {plan.index}; before, up to {plan.commit} was known to be
  before       voters {_listed(before.voters)}; outgoing {_listed(before.outgoing)}; learners {_listed(before.learners)}
  never again  {_listed(plan.after.removed)}
"""


def _next_steps(plan: RecoveryPlan, group: int) -> str:
    others, in_group = plan.after.learners, "" if group == FIRST_GROUP else f" --shard {group}"
    report = f"""\
Start this member with the same settings as before, unless it runs. Do not change cluster.members either: it says how
the cluster began, not who belongs to it now. The member leads at once. Others join it with new numbers:
  raftkv serve --id NEW --data DIR{in_group} --join HOST:PORT
With node.id = "auto", empty their directories instead, and start them as usual. They join by themselves.
"""
    if others:
        report += f"""\
Start {_listed(others)} with raftkv serve --rebuild yes --join HOST:PORT, never with their old data. Each of them votes
as soon as it has all data.
"""
    return report


def _listed(ids: Iterable[int]) -> str:
    return ", ".join(map(str, sorted(ids))) or "none"


def _addresses(membership: Membership) -> str:
    return ", ".join(f"{member}={address}" for member, address in membership.addresses.items())
