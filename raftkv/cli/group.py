"""``raftkv group ...`` and ``raftkv move``: show and remove groups, and give a database to one.

Group 1 decides all of this, so the changes go to one of its members.
"""

from __future__ import annotations

from collections.abc import Iterator

from rich.text import Text

from raftkv.cli.member_asking import REACH_S, address_in, execute, groups_at
from raftkv.cli.options import full_address
from raftkv.cli.status import Groups, as_ranges, fetch, print_json
from raftkv.cli.tables import print_line, print_table, spinner
from raftkv.client.blocking import BlockingConnection
from raftkv.errors import YourFault
from raftkv.settings import FIRST_GROUP
from raftkv.wording import counted


def show_groups(at: str, password: str, *, as_json: bool = False) -> None:
    with BlockingConnection(full_address(at), REACH_S, password) as connection:
        groups = connection.call("RAFT.GROUP", "LIST")
    if as_json:
        return print_json(groups)
    rows = [
        (
            str(group["group"]),
            str(group["leader"]) if group["leader"] else Text("none", "red"),
            ", ".join(str(member["id"]) for member in group["members"]),
            as_ranges(group["databases"]) or "-",
        )
        for group in groups
    ]
    return print_table(("group", "leader", "members", "databases"), rows, right=("group", "leader"))


def remove(group: int, at: str, password: str) -> None:
    _change(["REMOVE", str(group)], groups_at(full_address(at), password), at, password)
    print_line(f"group {group} was removed, and its members stop. No other group can have its number")


def move(database: int, target: int, at: str, password: str, *, yes: bool) -> None:
    groups = groups_at(full_address(at), password)
    if target != FIRST_GROUP and target not in groups:
        raise YourFault(f"there is no group {target}. Its first member begins it: raftkv serve --group {target} --join")
    source = next((number for number, group in groups.items() if database in group["databases"]), target)
    if source != target and not yes and (doubts := list(_doubts(groups, source, target, at, password))):
        raise YourFault(f"database {database} was not moved. {' '.join(doubts)} To move it all the same, add --yes")
    _change(["MOVE", str(database), str(target)], groups, at, password)
    print_line(f"database {database} is in group {target}")


def _doubts(groups: Groups, source: int, target: int, at: str, password: str) -> Iterator[str]:
    """Yield what an operator may not expect of a move."""
    before, after = (len(fetch(address_in(groups[each]), password, REACH_S)["voters"]) for each in (source, target))
    if after < before:
        yield f"Group {target} has {counted(after, 'voter')}, and group {source} has {before}: the data gets less safe."
    with BlockingConnection(full_address(at), REACH_S, password) as connection:
        if any(connection.call("CONFIG", "GET", "notify-stream").values()):
            yield (
                "notify-stream is set, and each group has a stream of its own: readers of the stream of group"
                f" {source} would miss the changes of this database."
            )


def _change(arguments: list[str], groups: Groups, at: str, password: str) -> None:
    address = address_in(groups[FIRST_GROUP]) if groups else full_address(at)
    with spinner("waiting until the cluster has done it"):
        execute(["RAFT.GROUP", *arguments], address, password, lambda _: None)
