"""Real members in several groups, for tests. `cluster.py` has the members of one group."""

import contextlib
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Self

from tests.integration.cluster import Cluster, Member, ReplyError, free_ports, wait_until

PATIENCE_S = 120
"""Many members start slowly on a busy machine."""

MOVE_S_MAX = 3600


class JoiningGroup(Cluster):
    """Members of another group than 1, which join at `address`."""

    def __init__(self, directory: Path, number: int, ids: range, address: str, *argv: str) -> None:
        more = ["--cluster-group", str(number), "--join", address, *argv]
        self.members = {i: Member(i, *free_ports(2), directory / f"member{i}", more) for i in ids}
        self.partitions = None


class GroupedCluster:
    """Groups with so many members each: with `sizes` (3, 3), members 1 to 3 are group 1, and members 4 to 6 group 2.
    All members get `argv`. All databases are in group 1 at first.

    groups: number -> the members of this group, with all methods of `Cluster`.
    """

    def __init__(self, directory: Path, sizes: tuple[int, ...] = (3, 3), *argv: str, partitions: bool = False) -> None:
        self._directory, self._argv = directory, argv
        self.groups: dict[int, Cluster] = {1: Cluster(directory, sizes[0], *argv, partitions=partitions)}
        for size in sizes[1:]:
            self.add_group(size)

    def add_group(self, size: int) -> Cluster:
        """Return the members of the next group. They are not started."""
        group = self.next_group(size)
        self.groups[max(self.groups) + 1] = group
        return group

    def next_group(self, size: int) -> Cluster:
        """Like `add_group`, but `groups` does not list it."""
        number, first = max(self.groups) + 1, max(self.members) + 1
        address = ",".join(f"127.0.0.1:{member.peer_port}" for member in self.groups[1])
        return JoiningGroup(self._directory, number, range(first, first + size), address, *self._argv)

    @property
    def members(self) -> dict[int, Member]:
        return {member.id: member for member in self}

    def __iter__(self) -> Iterator[Member]:
        return (member for group in self.groups.values() for member in group)

    def __enter__(self) -> Self:
        """Start all members, and wait until the cluster is whole."""
        with contextlib.ExitStack() as stack:
            stack.push(self.__exit__)
            for member in self:
                member.start()
            self.wait_whole()
            stack.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        for group in self.groups.values():
            group.__exit__()

    def wait_whole(self) -> None:
        """Wait until all members vote, are connected to all others, and know a leader of each group."""
        wanted = {number: len(group.members) for number, group in self.groups.items()}

        def is_whole(member: Member, size: int) -> bool:
            status = member.status()
            if status is None or len(status["voters"]) != size or status["outgoing"] or not status["leader"]:
                return False
            listed = [named(group) for group in status.get("groups", ())]
            linked = {each["group"]: sum(named(peer)["connected"] for peer in each["members"]) for each in listed}
            return len(wanted) == 1 or (linked == wanted and all(each["leader"] for each in listed))

        wait_until(
            "all groups are whole",
            lambda: all(is_whole(member, wanted[number]) for number, group in self.groups.items() for member in group),
            PATIENCE_S,
        )

    def move(self, database: int, group: int, *options: object) -> None:
        """Move an empty database, through member 1. An election may come in between, and a move can be repeated."""

        def has_moved() -> bool:
            with self.members[1].client(PATIENCE_S) as client:
                try:
                    return bool(client("RAFT.GROUP", "MOVE", database, group, *options))
                except ReplyError as error:
                    if str(error).startswith("ERR"):
                        raise
                    return False

        wait_until(f"database {database} is in group {group}", has_moved, PATIENCE_S)

    def move_slots(self, target: int, first: int, last: int, prefix: str = "") -> None:
        """Give these slots of database 0 to a group. The command is repeated until it replies OK."""
        part = ("PREFIX", prefix) if prefix else ()

        def has_moved() -> bool:
            try:
                with self.members[1].client(PATIENCE_S) as client:
                    return bool(client("RAFT.GROUP", "MOVE", 0, target, *part, "SLOTS", first, last))
            except ConnectionError:
                return False
            except ReplyError as error:
                if not str(error).startswith(("TIMEOUT", "TRYAGAIN", "CLUSTERDOWN", "UNKNOWN", "LOADING")):
                    raise
                return False

        wait_until(f"group {target} has the slots {first} to {last}", has_moved, MOVE_S_MAX)


def divide(first: int, last: int, parts: int) -> list[tuple[int, int]]:
    size = last + 1 - first
    return [(first + size * part // parts, first + size * (part + 1) // parts - 1) for part in range(parts)]


def named(flat: list[Any]) -> dict[str, Any]:
    return {name.decode(): value for name, value in zip(flat[::2], flat[1::2], strict=True)}
