"""``raftkv member ...`` and ``raftkv transfer``: change or show the members of a cluster and its leader.

Each command can be sent to any member. `client/admin.py` waits until the change is done. Meanwhile a spinner on the
terminal shows how much of the log the changed member has.

With several groups, a command that names a member concerns its group. The others go over all groups.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Any

import typer
from msgspec.structs import asdict
from rich.text import Text

from raftkv.addresses import FIRST_GROUP
from raftkv.cli.options import full_address
from raftkv.cli.status import print_json
from raftkv.cli.tables import print_line, print_table, spinner
from raftkv.client.admin import AdminClient
from raftkv.client.identity import require_shard
from raftkv.client.protocol import Unreachable, reason_of
from raftkv.client.status import GroupList, ListedGroup, MemberStatus
from raftkv.commands.failures import Reason
from raftkv.errors import CommandError, InvalidRequest, NotDone, OutcomeUnknown
from raftkv.wording import counted

VERDICT_STYLES = {"equal": "green", "differs": "bold red"}
OUTCOMES = {
    "REMOVE": "was removed. No other member can have its number",
    "PROMOTE": "is a voter",
    "DEMOTE": "is a learner",
}


def add(member_id: int, address: str, learner: bool, at: str, password: str, group: int | None = None) -> None:
    """Add a member, and wait until it has all data. `address`: its peer address. `group`: None if it is not named."""
    command = ["RAFT.NODE", "ADD", str(member_id), full_address(address), *(["LEARNER"] if learner else [])]
    admin = _admin(at, password)
    groups = admin.groups()
    if not group and (listed := _group_with(groups, member_id)):
        group = listed.number
    if groups and group is None:
        raise InvalidRequest(f"the cluster has several shards. Say with --shard which one member {member_id} is for")
    if group not in (groups or (None, FIRST_GROUP)):
        raise InvalidRequest(f"there is no shard {group}")
    _change(command, member_id, admin.for_group(groups.get(group or FIRST_GROUP)))
    typer.echo(f"member {member_id} is a {'learner' if learner else 'voter'} at {full_address(address)}")


def change(action: str, member_id: int, at: str, password: str) -> None:
    """Send RAFT.NODE `action` to the member's shard, and print the outcome. `action`: one of OUTCOMES."""
    command, admin = ["RAFT.NODE", action, str(member_id)], _admin(at, password)
    groups = admin.groups()
    own_group = _group_with(groups, member_id)
    # A member that is not listed may have been removed. Only its own group remembers that.
    asked: Sequence[ListedGroup | None] = [own_group] if own_group else [*groups.values()] or [None]
    for group in asked:
        try:
            _change(command, member_id, admin.for_group(group))
            break
        except CommandError as error:
            if group is asked[-1] or reason_of(error) is not Reason.NO_SUCH_MEMBER:
                raise
    typer.echo(f"member {member_id} {OUTCOMES[action]}")


def _admin(at: str, password: str) -> AdminClient:
    return AdminClient(full_address(at), password)


def _group_with(groups: GroupList, member_id: int) -> ListedGroup | None:
    return next((group for group in groups.values() if group.has_member(member_id)), None)


def _in_each_group(admin: AdminClient, work: Callable[[AdminClient], object]) -> list[object]:
    """Call `work` with a client for each group, and return the results. A group that is down does not keep the others
    from their turn: its error is raised at the end."""
    groups = admin.groups()
    if not groups:
        return [work(admin)]
    results, failures = [], []
    for number, group in groups.items():
        print_line(f"shard {number}" if number == min(groups) else f"\nshard {number}", "bold")
        try:
            results.append(work(admin.for_group(group)))
        except (NotDone, OutcomeUnknown) as error:
            print_line("failed", "red")
            failures.append(f"shard {number}: {error}")
    if failures:
        raise NotDone("\n".join(failures))
    return results


def show_members(at: str, password: str, *, as_json: bool = False) -> None:
    """Print a table of all members, as the leader sees them, or as the member at `at` does if no leader answers."""
    admin = _admin(at, password)
    status = admin.status()
    rows = None
    if status.leader_address and not status.is_leader:
        rows = _rows_at(admin.at(status.leader_address), status.group)
    if not rows:
        with admin.connect_to(status.id) as connection:
            rows = _current(connection.call("RAFT.NODE", "LIST"))
    if groups := status.groups:
        rows = [
            {"group": number, **row}
            for number, group in groups.items()
            for row in (rows if number == status.group else _rows_of_other_group(group, admin))
        ]
    if as_json:
        print_json(rows)
    else:
        _show_rows(rows)


def _rows_of_other_group(group: ListedGroup, admin: AdminClient) -> list[dict[str, Any]]:
    """If no member of the group answers, the list of groups tells all but the roles."""
    for member in sorted(group.members, key=lambda each: each.id != group.leader):
        if member.connected and (at := member.client_address) and (rows := _rows_at(admin.at(at), group.number)):
            return rows
    return [
        asdict(member)
        | {
            "connected": int(member.connected),
            "leads": int(member.id == group.leader),
            "role": "unknown",
            "match": None,
        }
        for member in group.members
    ]


def _rows_at(admin: AdminClient, shard: int) -> list[dict[str, Any]] | None:
    """Return the rows of RAFT.NODE LIST at one address. None: no member of this shard answers there."""
    try:
        connection, status = admin.connect_with_status()
        with connection:
            require_shard(admin.address, status, shard)
            return _current(connection.call("RAFT.NODE", "LIST"))
    except Unreachable:
        return None


def _current(rows: list[dict[str, Any]]) -> list[dict[str, Any]]:
    return [row for row in rows if row["role"] != "none"]  # "none": it was removed, and does not know this yet


def verify(at: str, password: str, *, needs_all: bool = False) -> bool:
    """Compare the data of all members at one entry of the log, and print the result. Returns False if a member differs,
    or is skipped in spite of `needs_all`."""
    return all(_in_each_group(_admin(at, password), lambda admin: _verify(admin, needs_all)))


def _verify(admin: AdminClient, needs_all: bool) -> bool:
    verdict = _change(["RAFT.VERIFY"], None, admin)
    members, index = verdict["members"], verdict["index"]
    _show_verdicts(members)
    if not verdict["equal"]:
        print_line(f"the members do not have the same data at entry {index}", "bold red")
        return False
    skipped = [each["id"] for each in members if not each["digest"]]
    compared = len(members) - len(skipped)
    how_many = f"{compared} of {counted(len(members), 'member')} {'was' if compared == 1 else 'were'}"
    print_line(
        f"{how_many} compared at entry {index}: {'the check is incomplete' if skipped else 'their data is equal'}"
    )
    for member_id in skipped:
        print_line(f"member {member_id} was skipped, so its data may differ", "yellow")
    return not (skipped and needs_all)


def transfer(member_id: int | None, at: str, password: str) -> None:
    """Make another member the leader. None: the one with the newest log."""
    admin = _admin(at, password)
    if member_id is None:
        for group in admin.groups().values():
            if group.is_connected and group.leader is not None:
                admin.for_group(group)  # before any change, raises if a running shard cannot be reached from here
        _in_each_group(admin, lambda each: _transfer(None, each))
    else:
        _transfer(member_id, admin.for_group(_group_with(admin.groups(), member_id)))


def _transfer(member_id: int | None, admin: AdminClient) -> None:
    command = ["RAFT.TRANSFER_LEADER", *([] if member_id is None else [str(member_id)])]
    _change(command, member_id, admin)
    leader = member_id or admin.status().leader
    print_line(f"member {leader} leads" if leader else "another member leads")


def _change(command: Sequence[str], member_id: int | None, admin: AdminClient) -> Any:
    with spinner("waiting until the cluster has done it") as show:
        return admin.execute(command, lambda status: show(progress(status, member_id)))


def progress(status: MemberStatus, member_id: int | None) -> str:
    """The text of the spinner, made from the leader's `status`."""
    for peer in status.peers:
        if peer.id == member_id:
            if not peer.connected:
                return f"the leader cannot reach member {member_id}. Does it run, at {peer.address}?"
            if peer.match is not None:
                return f"member {member_id} has {peer.match:,} of {status.last:,} entries"
    leader = status.leader
    return f"waiting for member {leader}, the leader" if leader else "waiting for a leader"


def _show_rows(rows: Sequence[Mapping[str, Any]]) -> None:
    group = ["group"] if rows and "group" in rows[0] else []
    columns = (*["shard"] * len(group), "id", "role", "leads", "peer address", "client address", "connected", "match")
    cells = [
        (
            *(str(row[name]) for name in (*group, "id")),
            str(row["role"]),
            Text("leads", "bold green") if row["leads"] else "-",
            row["peer_address"] or "-",
            row["client_address"] or "-",
            Text("yes", "green") if row["connected"] else Text("no", "red"),
            "-" if row["match"] is None else str(row["match"]),
        )
        for row in rows
    ]
    print_table(columns, cells, right=("shard", "id", "match"))


def _show_verdicts(members: Sequence[Mapping[str, Any]]) -> None:
    rows = [
        (
            str(each["id"]),
            Text(str(each["verdict"]), VERDICT_STYLES.get(str(each["verdict"]), "yellow")),
            each["digest"][:16] or "-",
        )
        for each in members
    ]
    print_table(("id", "verdict", "digest"), rows, right=("id",))
