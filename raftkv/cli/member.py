"""``raftkv member ...`` and ``raftkv transfer``: change or show the members of a cluster and its leader.

Each command can be sent to any member. `member_asking.py` waits until the change is done. Meanwhile a spinner on the
terminal shows how much of the log the changed member has.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

import typer
from rich.text import Text

from raftkv.cli.member_asking import REACH_S, execute
from raftkv.cli.options import full_address
from raftkv.cli.status import Status, fetch, print_json
from raftkv.cli.tables import print_line, print_table, spinner
from raftkv.client.blocking import BlockingConnection
from raftkv.client.protocol import Unreachable
from raftkv.wording import counted

VERDICT_STYLES = {"equal": "green", "differs": "bold red"}
OUTCOMES = {
    "REMOVE": "was removed. No other member can have its number",
    "PROMOTE": "is a voter",
    "DEMOTE": "is a learner",
}


def add(member_id: int, address: str, learner: bool, at: str, password: str) -> None:
    """Add a member, and wait until it has all data. `address`: its peer address."""
    command = ["RAFT.NODE", "ADD", str(member_id), full_address(address), *(["LEARNER"] if learner else [])]
    _change(command, member_id, at, password)
    typer.echo(f"member {member_id} is a {'learner' if learner else 'voter'} at {full_address(address)}")


def change(action: str, member_id: int, at: str, password: str) -> None:
    """`action`: one of OUTCOMES."""
    _change(["RAFT.NODE", action, str(member_id)], member_id, at, password)
    typer.echo(f"member {member_id} {OUTCOMES[action]}")


def show_members(at: str, password: str, *, as_json: bool = False) -> None:
    """Print a table of all members, as the leader sees them, or as the member at `at` does if no leader answers."""
    here = full_address(at)
    leader = fetch(here, password, REACH_S).get("leader_address") or here
    try:
        rows = _rows(leader, password)
    except Unreachable:
        rows = _rows(here, password)
    if as_json:
        print_json(rows)
    else:
        _show_rows(rows)


def _rows(address: str, password: str) -> list[dict[str, Any]]:
    with BlockingConnection(address, REACH_S, password) as connection:
        rows: list[dict[str, Any]] = connection.call("RAFT.NODE", "LIST")
    return [row for row in rows if row["role"] != "none"]  # "none": it was removed, and does not know this yet


def verify(at: str, password: str) -> bool:
    """Compare the data of all members at one entry of the log, and print the result. Returns whether it is equal."""
    verdict = _change(["RAFT.VERIFY"], None, at, password)
    members, index = verdict["members"], verdict["index"]
    compared = [each for each in members if each["digest"]]
    _show_verdicts(members)
    if verdict["equal"]:
        how_many = f"{len(compared)} of {counted(len(members), 'member')} {'was' if len(compared) == 1 else 'were'}"
        print_line(f"{how_many} compared at entry {index}: their data is equal")
    else:
        print_line(f"the members do not have the same data at entry {index}", "bold red")
    return bool(verdict["equal"])


def transfer(member_id: int | None, at: str, password: str) -> None:
    """Make another member the leader. None: the one with the newest log."""
    command = ["RAFT.TRANSFER_LEADER", *([] if member_id is None else [str(member_id)])]
    _change(command, member_id, at, password)
    leader = member_id or fetch(full_address(at), password, REACH_S).get("leader")
    print_line(f"member {leader} leads" if leader else "another member leads")


def _change(command: Sequence[str], member_id: int | None, at: str, password: str) -> Any:
    with spinner("waiting until the cluster has done it") as show:
        return execute(command, full_address(at), password, lambda status: show(progress(status, member_id)))


def progress(status: Status, member_id: int | None) -> str:
    """The text of the spinner, made from the leader's `status`."""
    for peer in status.get("peers", ()):
        if peer.get("id") == member_id:
            if not peer.get("connected"):
                return f"the leader cannot reach member {member_id}. Does it run, at {peer.get('address')}?"
            if peer.get("match") is not None:
                return f"member {member_id} has {peer['match']:,} of {status.get('last', 0):,} entries"
    leader = status.get("leader")
    return f"waiting for member {leader}, the leader" if leader else "waiting for a leader"


def _show_rows(rows: Sequence[Mapping[str, Any]]) -> None:
    columns = ("id", "role", "leads", "peer address", "client address", "connected", "match")
    cells = [
        (
            str(row["id"]),
            str(row["role"]),
            Text("leads", "bold green") if row["leads"] else "-",
            row["peer_address"] or "-",
            row["client_address"] or "-",
            Text("yes", "green") if row["connected"] else Text("no", "red"),
            "-" if row["match"] is None else str(row["match"]),
        )
        for row in rows
    ]
    print_table(columns, cells, right=("id", "match"))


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
