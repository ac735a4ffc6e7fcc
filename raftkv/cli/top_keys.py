"""``raftkv top-keys``: the hot and big keys of the cluster, with their slots and groups."""

from concurrent.futures import ThreadPoolExecutor

import msgspec

from raftkv.cli.status import print_json
from raftkv.cli.survey import survey_with
from raftkv.cli.tables import print_line, print_table, spinner, warn
from raftkv.client.admin import REACH_S, AdminClient
from raftkv.client.status import MemberStatus
from raftkv.errors import NotDone, RaftkvError
from raftkv.health.top_keys import ClusterKeys, PlacedKey, commands_for, merge
from raftkv.wording import as_size


def show_top_keys(at: str, password: str, seconds: int, count: int, *, as_json: bool) -> None:
    with spinner(f"sampling for {seconds} s"):
        found = _sample(at, password, seconds, count)
    if not found.members:
        raise NotDone(found.gaps[0])
    if as_json:
        print_json(msgspec.to_builtins(found))
        return
    hot = [(f"{each.reads_per_s:,.1f}", f"{each.writes_per_s:,.1f}", *_place(each)) for each in found.hot]
    _show("hot keys", ("reads/s", "writes/s"), hot)
    _show("\nbig keys", ("size", "type"), [(as_size(each.size_bytes), each.type, *_place(each)) for each in found.big])
    for gap in found.gaps:
        warn(gap)


def _sample(at: str, password: str, seconds: int, count: int) -> ClusterKeys:
    admin = AdminClient(at, password)
    answers, health = survey_with(admin)
    if isinstance(first := answers[at], RaftkvError):
        raise first
    addresses = {each.id: address for address, each in answers.items() if isinstance(each, MemberStatus)}
    commands = commands_for(health.groups, 1000 * seconds, count)
    is_over = False

    def ask(member: int) -> object:
        due_s = admin.clock.now_s() + seconds + 5 * REACH_S

        def look() -> None:
            if is_over or admin.clock.now_s() > due_s:
                raise NotDone("it did not answer in time")

        try:
            with admin.at(addresses[member]).connect_to(member, as_text=False) as connection:
                return connection.call_patiently(*commands[member], look=look)
        except RaftkvError as error:
            return error

    with ThreadPoolExecutor(max_workers=len(commands)) as pool:
        try:
            replies = dict(zip(commands, pool.map(ask, commands), strict=True))
        finally:
            is_over = True  # after Ctrl-C, the pool waits for its threads
    return merge(health.groups, replies, count)


def _place(key: PlacedKey) -> tuple[str, str, str, str]:
    return str(key.group), str(key.db), str(key.slot), key.key


def _show(title: str, figures: tuple[str, str], rows: list[tuple[str, str, str, str, str, str]]) -> None:
    print_line(title if rows else f"{title}: none", "bold")
    if rows:
        numbers = (*figures, "shard", "database", "slot")
        print_table((*numbers, "key"), rows, right=numbers)
