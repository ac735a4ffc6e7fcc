"""An account of transfers in a spread database: ``python -m tests.integration.transfers 600``, for so many seconds.

Three groups write an archive. Clients of all members move money between accounts, with MULTI or with WATCH, and read
all accounts with MGET. Meanwhile slots move, backups are taken, and leaders and other members are killed.

Each MGET, each backup and each restore must have the same sum. A transfer also counts up its own receipt. So in the
end, each acknowledged transfer must be there once, no refused one at all, and the accounts must agree with the
receipts. No lock and no note may be left.
"""

from __future__ import annotations

import argparse
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import redirect_stdout, suppress
from io import StringIO
from itertools import count
from pathlib import Path
from random import Random
from typing import Any, NamedTuple
from unittest.mock import patch

from raftkv.archive import merging
from raftkv.cli.backup import fetch_backup
from raftkv.commands.keys import SLOTS
from raftkv.errors import CommandError, NotDone
from raftkv.storage.files import Files
from tests.integration.cluster import Client, Member, ReplyError, wait_until
from tests.integration.groups import PATIENCE_S, GroupedCluster
from tests.integration.move import Stopwatch
from tests.integration.past import restored
from tests.integration.spread import divide, move
from tests.integration.test_archive import flags
from tests.integration.test_groups_moments import archives, values_in

ACCOUNTS = [b"account:%d" % number for number in range(24)]
FIRST_BALANCE = 1000
GROUPS = 3
PAUSE_S = 0.05
KILL_PAUSE_S = 3
BACKUP_PAUSE_S = 10

NOT_DONE = ("TRYAGAIN", "CLUSTERDOWN", "LOADING", "EXECABORT")


class Transfer(NamedTuple):
    payer: bytes
    payee: bytes
    amount: int


def check_sum(balances: list[bytes]) -> None:
    assert sum(map(int, balances)) == FIRST_BALANCE * len(ACCOUNTS), f"half of a transfer: {balances}"


def ask_together(client: Client, *commands: tuple[Any, ...]) -> Any:
    """Return the last reply to a pipeline, or raise its error."""
    client.send_all(commands)
    for _ in commands[1:]:
        with suppress(ReplyError):
            client.receive()
    return client.receive()


class Bank:
    """transfers: receipt -> what was sent. outcomes: receipt -> "done", "not done" or "unknown"."""

    def __init__(self, cluster: GroupedCluster) -> None:
        self.transfers: dict[bytes, Transfer] = {}
        self.outcomes: dict[bytes, str] = {}
        self.counts = Counter[str]()
        self.backups: list[Path] = []
        self.is_over = threading.Event()
        self._cluster, self._numbers = cluster, count()

    # ---- clients

    def serve(self, member: Member) -> None:
        """One client. It waits for its member while that is down."""
        chance = Random(member.id)
        while not self.is_over.wait(PAUSE_S):
            try:
                with member.client(PATIENCE_S) as client:
                    while not self.is_over.wait(PAUSE_S):
                        chance.choice([self._read, self._add, self._watch_and_set])(client, chance)
            except ConnectionError:
                pass
            except ReplyError as error:
                if not str(error).startswith((*NOT_DONE, "UNKNOWN")):
                    raise
                self.counts[f"errors {str(error).split()[0]}"] += 1

    def _read(self, client: Client, _chance: Random) -> None:
        check_sum(client("MGET", *ACCOUNTS))
        self.counts["MGETs"] += 1

    def _add(self, client: Client, chance: Random) -> None:
        payer, payee, amount = transfer = Transfer(*chance.sample(ACCOUNTS, 2), chance.randrange(1, 100))
        self._send(client, transfer, ("DECRBY", payer, amount), ("INCRBY", payee, amount))

    def _watch_and_set(self, client: Client, chance: Random) -> None:
        payer, payee, amount = transfer = Transfer(*chance.sample(ACCOUNTS, 2), chance.randrange(1, 100))
        client("WATCH", payer, payee)
        first, second = map(int, client("MGET", payer, payee))
        self._send(client, transfer, ("MSET", payer, first - amount, payee, second + amount))

    def _send(self, client: Client, transfer: Transfer, *commands: tuple[Any, ...]) -> None:
        receipt = b"receipt:%d" % next(self._numbers)
        self.transfers[receipt], self.outcomes[receipt] = transfer, "unknown"
        try:
            replies = ask_together(client, ("MULTI",), *commands, ("INCR", receipt), ("EXEC",))
        except ReplyError as error:
            self.outcomes[receipt] = "not done" if str(error).startswith(NOT_DONE) else "unknown"
            raise
        assert replies is None or replies[-1] == 1, replies
        self.outcomes[receipt] = "not done" if replies is None else "done"

    # ---- operators, and faults

    def move_slots(self) -> None:
        chance = Random(1)
        while not self.is_over.wait(1):
            move(self._cluster, chance.randint(1, GROUPS), *chance.choice(divide(0, SLOTS - 1, 12)))
            self.counts["moves"] += 1

    def kill_members(self) -> None:
        """One at a time, so each group keeps its majority."""
        chance = Random(2)
        while not self.is_over.wait(KILL_PAUSE_S):
            group = self._cluster.groups[chance.randint(1, GROUPS)]
            leader = wait_until("there is a leader", group.find_leader, PATIENCE_S)
            victim = chance.choice([leader, *group])
            victim.kill()
            self.counts["leaders killed" if victim is leader else "followers killed"] += 1
            self.is_over.wait(2 * chance.random())
            victim.start()
            self._cluster.wait_whole()

    def back_up(self, directory: Path) -> None:
        chance = Random(3)
        while not self.is_over.wait(1 if self.counts["backups failed"] >= len(self.backups) else BACKUP_PAUSE_S):
            path = directory / f"backup{len(self.backups)}"
            try:
                fetch_backup(f":{chance.choice([*self._cluster]).port}", "", path)
                self.backups.append(path)
            except (NotDone, CommandError):
                self.counts["backups failed"] += 1

    # ---- checks

    def check(self, values: Mapping[bytes, bytes]) -> None:
        """The accounts of any moment are what its receipts say."""
        check_sum([values[account] for account in ACCOUNTS])
        balances = dict.fromkeys(ACCOUNTS, FIRST_BALANCE)
        for receipt in values.keys() - balances.keys():
            assert values[receipt] == b"1", f"{receipt!r} was executed {values[receipt]!r} times"
            assert self.outcomes[receipt] != "not done", f"{receipt!r} was refused, but is there"
            payer, payee, amount = self.transfers[receipt]
            balances[payer] -= amount
            balances[payee] += amount
        assert balances == {account: int(values[account]) for account in ACCOUNTS}

    def check_end(self, client: Client) -> None:
        names = client("KEYS", "*")
        self.check(dict(zip(names, client("MGET", *names), strict=True)))
        lost = {receipt for receipt, outcome in self.outcomes.items() if outcome == "done"}.difference(names)
        assert not lost, f"acknowledged, but not there: {sorted(lost)[:5]}"


def is_idle(member: Member) -> bool:
    """Whether a member has neither a lock nor a note."""
    with member.client(PATIENCE_S) as client:
        index = client("RAFT.SNAPSHOT", "NOW")
    [path] = member.data.rglob(f"{index:016d}-*.snap")
    table = merging.snapshot_at(Files(), str(path)).transactions
    return not table.prepared and not table.committed


def now_ms(cluster: GroupedCluster) -> int:
    return int(max(member.status()["moment_us"] for member in cluster)) // 1000


def check_restores(bank: Bank, archive: Path, dates_ms: list[int]) -> int:
    """Return how many of these moments had a prepared branch."""
    with_branch = 0
    for date_ms in dates_ms:
        with patch.object(merging, "settled", wraps=merging.settled) as settled, redirect_stdout(StringIO()):
            bank.check(values_in(archive, f"@{date_ms / 1000:.3f}"))
        with_branch += settled.called
    return with_branch


def run(directory: Path, seconds: float, moments: int = 20) -> None:
    watch, archive = Stopwatch(), directory / "archive"
    with GroupedCluster(directory, (3,) * GROUPS, *flags(archive, "--backup-log-every", "1s")) as cluster:
        for number, slots in enumerate(divide(0, SLOTS - 1, GROUPS), 1):
            move(cluster, number, *slots)
        wait_until("each group has an archive", lambda: len([*archive.glob("**/*.backup")]) >= GROUPS, PATIENCE_S)
        with cluster.members[1].client(PATIENCE_S) as client:
            client("MSET", *(word for account in ACCOUNTS for word in (account, FIRST_BALANCE)))
        bank, first_ms = Bank(cluster), now_ms(cluster) + 1
        watch.tell(f"{len(ACCOUNTS)} accounts are spread over {GROUPS} groups")

        with ThreadPoolExecutor(len(cluster.members) + 3) as pool:
            work = [pool.submit(bank.serve, member) for member in cluster]
            work += [pool.submit(bank.move_slots), pool.submit(bank.kill_members), pool.submit(bank.back_up, directory)]
            end_s = time.monotonic() + seconds

            def is_enough() -> bool:
                has_all = bank.backups and all(bank.counts[each] for each in ("MGETs", "moves", "leaders killed"))
                return bool(has_all and time.monotonic() > end_s) or any(each.done() for each in work)

            try:
                wait_until("the time is over, and everything has happened", is_enough, seconds + 5 * PATIENCE_S)
            finally:
                bank.is_over.set()
        for each in work:
            each.result()
        last_ms = now_ms(cluster)
        watch.tell(f"transfers: {_listed(Counter(bank.outcomes.values()))}; {_listed(bank.counts)}")
        assert "done" in bank.outcomes.values()

        wait_until("no lock and no note is left", lambda: all(map(is_idle, cluster)), PATIENCE_S)
        with cluster.members[1].client(PATIENCE_S) as client:
            bank.check_end(client)
        watch.tell("each acknowledged transfer is there once. No lock and no note is left")
        end_ms = now_ms(cluster)
        wait_until(
            "the archives have all",
            lambda: all(each.complete_ms > end_ms for each in archives(archive).values()),
            PATIENCE_S,
        )

    for path in bank.backups:
        bank.check(values_in(path))
    with_branch = check_restores(bank, archive, Random(4).sample(range(first_ms, last_ms), moments))
    with restored(directory / "new", archive) as client:
        bank.check_end(client)
    watch.tell(
        f"{len(bank.backups)} backups and {moments} moments have the sum. {with_branch} moments had a prepared branch"
    )


def _listed(counts: Counter[str]) -> str:
    return ", ".join(f"{number} {name}" for name, number in sorted(counts.items()) if number)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("seconds", type=float, nargs="?", default=600)
    with tempfile.TemporaryDirectory() as directory:
        run(Path(directory), parser.parse_args().seconds)


if __name__ == "__main__":
    main()
