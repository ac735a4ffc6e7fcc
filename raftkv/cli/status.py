"""``raftkv status``: ask all members for RAFT.STATUS, and show the cluster as two tables and a line on its archive.

The first table shows each member as it sees itself. The second shows the followers as the leader sees them. Members
that the user has not named are found through the others. Each member is asked in a thread of its own, so several
members that do not answer cost no more time than one.

With several groups, each group gets these tables, below a line with its databases and slots, and a warning if it has
an old lock.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from itertools import groupby
from typing import Any

import typer
from rich.text import Text

from raftkv.cli.moments import described
from raftkv.cli.options import explained, full_address
from raftkv.cli.tables import Cell, print_line, print_table
from raftkv.client.blocking import BlockingConnection
from raftkv.client.protocol import Unreachable
from raftkv.commands.keys import SLOTS
from raftkv.commands.slots import count_slots
from raftkv.errors import ProtocolError, RaftkvError
from raftkv.settings import FIRST_GROUP
from raftkv.wording import counted

ROLE_STYLES = {"leader": "bold green", "follower": "cyan", "candidate": "yellow", "pre-candidate": "yellow"}
OLD_ARCHIVE_S = 300
"""An archive that lacks the writes of a longer time is behind. web/page.js has the same number."""

OLD_LOCK_MS = 5000
"""Healthy groups end a lock sooner, even if its member hangs. web/page.js and the alerts have the same number."""

Status = Mapping[str, Any]
Groups = Mapping[int, Status]
"""Number -> what RAFT.GROUP LIST says about this group."""


def show_status(addresses: Sequence[str], password: str, timeout_s: float, *, as_json: bool = False) -> bool:
    """Print the state of all members. Returns whether a leader of each group is known to a member."""
    answers = fetch_all([full_address(address) for address in addresses], password, timeout_s, with_archive=True)
    answers |= fetch_all(unasked(answers), password, timeout_s, with_archive=True)
    if as_json:
        print_json(
            {at: each if isinstance(each, Mapping) else {"error": explained(each)} for at, each in answers.items()}
        )
    else:
        show_tables(answers)
    statuses = [each for each in answers.values() if isinstance(each, Mapping)]
    if groups := [group for status in statuses for group in groups_of(status).values()]:
        return {group["group"] for group in groups} == {group["group"] for group in groups if group["leader"]}
    return any(each.get("leader") for each in statuses)


def groups_of(status: Status) -> Groups:
    """Empty if the cluster has one group."""
    return {group["group"]: group for group in status.get("groups", ())}


def as_ranges(numbers: Iterable[int]) -> str:
    """Such as "0, 2-15"."""
    runs = [[number for _, number in run] for _, run in groupby(enumerate(numbers), lambda each: each[1] - each[0])]
    return ", ".join(f"{run[0]}-{run[-1]}" if len(run) > 1 else str(run[0]) for run in runs)


def describe_move(moving: Status, groups: Groups) -> str:
    """`moving`: as in RAFT.STATUS."""
    facts = [f"database {moving['db']} moves from group {moving['from']} to group {moving['to']}"]
    if moving["slots"] < SLOTS:
        facts.append(f"{moving['slots_moved']:,} of {counted(moving['slots'], 'slot', grouped=True)}")
    elif moving.get("keys"):
        facts.append(f"{moving['keys_copied']:,} of {counted(moving['keys'], 'key', grouped=True)}")
    needed = sorted({FIRST_GROUP, moving["from"], moving["to"]} & groups.keys())
    return "; ".join([*facts, *(f"group {each} has no leader" for each in needed if not groups[each]["leader"])])


def move_in(answers: Iterable[Status | RaftkvError], moving: Status) -> Status:
    """Return `moving` with the keys, if one of the answers is that of the source's leader."""
    moves = (each.get("moving") or {} for each in answers if isinstance(each, Mapping))
    return next((each for each in moves if "keys" in each and each["db"] == moving["db"]), moving)


def print_json(value: object) -> None:
    typer.echo(json.dumps(value, indent=2, default=str))


def show_tables(answers: Mapping[str, Status | RaftkvError]) -> None:
    knowing = [each for each in answers.values() if isinstance(each, Mapping) and each.get("groups")]
    if knowing:
        _show_groups(answers, knowing)
    else:
        _show_group(answers)
    if all(isinstance(answer, Unreachable) for answer in answers.values()):
        typer.secho(
            "No member answers. If one runs at another address, name its client port (HOST:PORT). `raftkv dev` starts a"
            " cluster on this machine",
            err=True,
            fg="red",
        )


def _show_groups(answers: Mapping[str, Status | RaftkvError], knowing: Sequence[Status]) -> None:
    """`knowing`: the answers that have a list of groups. That of the leader of group 1 is the newest."""
    newest = min(knowing, key=lambda status: (status["group"], status["role"] != "leader"))
    listed = [group for status in knowing for group in status["groups"]]
    numbers = {member["client_address"]: group["group"] for group in listed for member in group["members"]}
    numbers |= {at: each["group"] for at, each in answers.items() if isinstance(each, Mapping) and "group" in each}
    rest = dict(answers)
    for number, group in groups_of(newest).items():
        is_led = any(each["leader"] for each in listed if each["group"] == number)
        title = f"group {number}: {_what_it_has(group)}{'' if is_led else '; no leader'}"
        print_line(title if group is newest["groups"][0] else f"\n{title}", "bold" if is_led else "bold red")
        if own := {at: rest.pop(at) for at in answers if numbers.get(at) == number}:
            _show_group(own)
            _show_old_lock(leader_of(own.values()) or {})
    if rest:
        print_line("\nin no group", "bold")
        _show_members(rest)
    if moving := newest["moving"]:
        print_line(f"\n{describe_move(move_in(knowing, moving), groups_of(newest))}", "yellow")


def _show_old_lock(leader: Status) -> None:
    """Only the leader counts: a follower that is cut off keeps locks that are long gone."""
    if leader.get("lock_age_ms", 0) > OLD_LOCK_MS:
        age, transactions = _duration(leader["lock_age_ms"]), counted(leader["prepared_transactions"], "transaction")
        facts = f"{transactions} with locks, {counted(leader['lock_requests_waiting'], 'request')} waiting"
        print_line(f"old lock: it has waited for group {leader['lock_waits_for_group']} for {age}; {facts}", "yellow")


def _what_it_has(group: Status) -> str:
    whole = group["databases"]
    parts = [f"database{'s' * (len(whole) > 1)} {as_ranges(whole)}"] if whole else []
    shares = {each["db"]: count_slots(each["ranges"]) for each in group["slots"]}
    parts += [f"{counted(count, 'slot', grouped=True)} of database {db}" for db, count in shares.items()]
    return "; ".join(parts) or "no database"


def _show_group(answers: Mapping[str, Status | RaftkvError]) -> None:
    _show_members(answers)
    leader = leader_of(answers.values())
    if leader is not None and leader.get("peers"):
        print_line(f"\nfollowers, as leader {leader.get('id')} sees them")
        _show_followers(leader)
    archives = (each.get("archive") for each in (leader, *answers.values()) if isinstance(each, Mapping))
    if archive := next(filter(None, archives), None):
        _show_archive(archive)


def fetch(address: str, password: str, timeout_s: float, *, with_archive: bool = False) -> Status:
    """The status of one member (RAFT.STATUS), and perhaps the field "archive". Raises RaftkvError."""
    with BlockingConnection(address, timeout_s, password) as connection:
        reply = connection.call("RAFT.STATUS")
        if not isinstance(reply, dict):
            raise ProtocolError(f"RAFT.STATUS answered {type(reply).__name__}, not a map")
        return reply | {"archive": _fetch_archive(connection)} if with_archive else reply


def _fetch_archive(connection: BlockingConnection) -> Status | None:
    """What a member knows about the archive. None: it does not say. The rest of its status counts all the same."""
    try:
        lines = str(connection.call("INFO", "persistence")).splitlines()
        info = {name: value for name, _, value in (line.partition(":") for line in lines)}
        if info["backup_enabled"] == "0":
            return {"enabled": False}
        return {
            "enabled": True,
            "member": int(info["backup_member"]) or None,
            "safe_index": int(info["backup_safe_index"]),
            "safe_time": int(info["backup_safe_time"]) or None,
            "safe_age_seconds": int(info["backup_safe_age_seconds"]),
            "problem": info["backup_problem"] or None,
        }
    except (Unreachable, KeyError, ValueError):
        return None
    except RaftkvError as error:
        return {"error": explained(error)}


def fetch_all(
    addresses: Sequence[str], password: str, timeout_s: float, *, with_archive: bool = False
) -> dict[str, Status | RaftkvError]:
    """The status of each address, or the error that came instead."""

    def one(address: str) -> Status | RaftkvError:
        try:
            return fetch(address, password, timeout_s, with_archive=with_archive)
        except RaftkvError as error:
            return error

    with ThreadPoolExecutor(max_workers=len(addresses) or 1) as pool:
        return dict(zip(addresses, pool.map(one, addresses), strict=False))


def unasked(answers: Mapping[str, Status | RaftkvError]) -> list[str]:
    """Client addresses of members that the answers name, and that have not answered themselves."""
    statuses = [each for each in answers.values() if isinstance(each, Mapping)]
    known = {each.get("id") for each in statuses}
    named = [member for each in statuses for group in each.get("groups", ()) for member in group["members"]]
    named += [peer for each in statuses for peer in each.get("peers", ())]
    peers = {peer.get("id"): peer.get("client_address") for peer in named if peer.get("client_address")}
    return [address for number, address in peers.items() if number not in known and address not in answers]


def leader_of(answers: Iterable[Status | RaftkvError]) -> Status | None:
    """The leader's status, or None. If several members say that they lead, the one with the newest term does: an older
    leader has not noticed yet that it was replaced."""
    leaders = [each for each in answers if isinstance(each, Mapping) and each.get("role") == "leader"]
    return max(leaders, key=lambda each: int(each.get("term", 0)), default=None)


def _show_members(answers: Mapping[str, Status | RaftkvError]) -> None:
    columns = ("address", "id", "role", "term", "leader", "commit", "applied", "synced", "last", "uptime")
    rows: list[Sequence[Cell]] = []
    for address, answer in answers.items():
        if isinstance(answer, RaftkvError):
            text = f"unreachable: {answer.reason}" if isinstance(answer, Unreachable) else f"error: {explained(answer)}"
            rows.append((address, Text(text, "red")))
            continue
        role = str(answer.get("role", "?"))
        numbers = [_cell(answer, key) for key in columns[3:-1]]
        uptime = _duration(answer.get("uptime_ms"))
        rows.append((address, _cell(answer, "id"), Text(role, ROLE_STYLES.get(role, "")), *numbers, uptime))
    print_table(columns, rows, right=[name for name in columns if name not in ("address", "role")])


def _show_followers(leader: Status) -> None:
    columns = ("id", "address", "match", "next", "lag", "connected", "heard")
    rows: list[Sequence[Cell]] = [
        (
            *(_cell(peer, key) for key in ("id", "address", "match", "next", "lag")),
            Text("yes", "green") if peer.get("connected") else Text("no", "red"),
            _ago(peer.get("last_heard_ms")),
        )
        for peer in leader["peers"]
    ]
    print_table(columns, rows, right=("id", "match", "next", "lag", "heard"))


def _show_archive(archive: Status) -> None:
    typer.echo()
    if not archive.get("enabled"):
        print_line(f"archive: unknown: {archive['error']}" if "error" in archive else "archive: none")
        return
    safe_s, age_s, problem = archive["safe_time"], archive["safe_age_seconds"], archive["problem"]
    # The age is the member's: the clock of this machine may be wrong.
    safe = safe_s and f"safe until {described(1000 * safe_s, datetime.fromtimestamp(safe_s + age_s, UTC))}"
    writer = f"member {archive['member']} writes it" if archive["member"] else "no member writes it"
    trouble = f"backups fail: {problem}" if problem else "backups are behind" if age_s > OLD_ARCHIVE_S else ""
    facts = (safe or "no backup yet", writer, trouble)
    print_line(f"archive: {'; '.join(filter(None, facts))}", "red" if trouble else "")


def _cell(row: Mapping[str, Any], key: str) -> str:
    value = row.get(key)
    return "-" if value is None or (key == "leader" and not value) else str(value)


def _ago(ms: object) -> str:
    if not isinstance(ms, int) or ms < 0:
        return "never"
    return f"{ms} ms ago" if ms < 1000 else f"{_duration(ms)} ago"


def _duration(ms: object) -> str:
    if not isinstance(ms, int):
        return "-"
    minutes, seconds = divmod(ms // 1000, 60)
    hours, minutes = divmod(minutes, 60)
    return f"{hours}h{minutes:02}m" if hours else f"{minutes}m{seconds:02}s" if minutes else f"{seconds}s"
