"""Clients of all members move money between accounts, with MULTI or WATCH, and read all accounts with MGET.

Each MGET, backup and restore must have the same sum. A transfer also increments its own receipt. So each acknowledged
transfer must be there once, no refused one at all, and the accounts must agree with the receipts.
"""

import time
from contextlib import redirect_stdout
from dataclasses import dataclass
from hashlib import sha1
from io import StringIO
from itertools import count
from pathlib import Path
from typing import NamedTuple
from unittest.mock import patch

from raftkv.archive import merging
from raftkv.cli.archive import machine_maker
from raftkv.cli.backup import fetch_backup
from raftkv.errors import CommandError, NotDone
from raftkv.storage.files import Files
from tests.faults.connection import Failure, failed
from tests.faults.topology import InvalidRun
from tests.faults.workloads.base import Workload
from tests.faults.workloads.leases import Leases
from tests.integration.cluster import ReplyError
from tests.integration.groups import PATIENCE_S
from tests.support.archives import archived_until_ms, restored, values_in

ACCOUNTS = [b"account:%d" % number for number in range(24)]
FIRST_BALANCE = 1000
PAUSE_S = 0.05
BACKUP_PAUSE_S = 10
SCRIPTS = 200
"""The number of different scripts. It is too small to cause an eviction."""


class Transfer(NamedTuple):
    payer: bytes
    payee: bytes
    amount: int


def draw_transfer(random):
    return Transfer(*random.sample(ACCOUNTS, 2), random.randrange(1, 100))


def check_sum(balances):
    assert sum(map(int, balances)) == FIRST_BALANCE * len(ACCOUNTS), f"half of a transfer: {balances}"


@dataclass
class Transfers(Workload):
    """Transactions between accounts. Reads, backups and restores from --archive keep the sum."""

    scripts: bool = False
    """Some transfers use EVAL and EVALSHA."""

    ttls: bool = False
    """Some transfers also renew keys that are about to expire (`leases.py`)."""

    restores: int = 20

    def validate(self, topology, faults):
        if topology.archive == "s3":
            raise InvalidRun("transfers can restore only from --archive directory")

    def prepare(self):
        self._numbers = count()
        self._sent = {}
        self._acknowledged = set()
        self._refused = set()
        self._backups = []
        self._leases = Leases()
        self._is_upgrading = bool(self.bed.topology.release) and len(self.bed.shards) > 1
        """Across shards, 0.4.0 is atomic only with the text of each script, and only for TTLs of watched keys."""

        with self.bed.admin() as client:
            client("MSET", *(word for account in ACCOUNTS for word in (account, FIRST_BALANCE)))
        self._first_ms = self._now_ms() + 1

    # ---- clients

    def clients(self):
        bed = self.bed
        tasks = [self._work(connection, bed.new_random()) for connection in bed.connect()]
        if self.ttls:
            clients = len(tasks)
            tasks += [self._leases.observe(connection, clients) for connection in bed.connect(2 * clients)]
        return [*tasks, self._back_up(bed.new_random()), self._follow_upgrade()]

    def _follow_upgrade(self):
        while True:
            if self._is_upgrading and all((each.status() or {}).get("cluster_version") for each in self.bed.cluster):
                self._is_upgrading = False
                self.bed.count("transfers acknowledged during the upgrade", len(self._acknowledged))
            yield 1

    def _work(self, connection, random):
        actions = [self._read, self._add, self._watch_and_set]
        if self.scripts:
            actions.append(self._add_by_script)
        if self.ttls:
            actions += [self._add_and_renew] * 3
        while True:
            random.choice(actions)(connection, random)
            yield PAUSE_S

    def _read(self, connection, _random):
        balances = connection.ask("MGET", *ACCOUNTS)
        if not failed(balances):
            check_sum(balances)
            self.bed.count("sums read")

    def _add(self, connection, random, *before):
        payer, payee, amount = transfer = draw_transfer(random)
        return self._send(connection, transfer, *before, ("DECRBY", payer, amount), ("INCRBY", payee, amount))

    def _watch_and_set(self, connection, random):
        payer, payee, amount = transfer = draw_transfer(random)
        reply = connection.ask("WATCH", payer, payee)
        if not failed(reply):
            reply = connection.ask("MGET", payer, payee)
        if failed(reply):
            connection.hang_up()  # ends the watch
            return
        of_payer, of_payee = map(int, reply)
        self._send(connection, transfer, ("MSET", payer, of_payer - amount, payee, of_payee + amount))

    def _add_by_script(self, connection, random):
        """Like ioredis, send the text at a script's first use, and its digest from then on."""
        payer, payee, amount = transfer = draw_transfer(random)
        script = b"return redis.call('INCRBY', KEYS[1], ARGV[1]) -- %d" % random.randrange(SCRIPTS)
        debit = ("EVAL", script, 1, payer, -amount)
        credit = ("EVALSHA", sha1(script).hexdigest(), 1, payee, amount)
        if self._is_upgrading:
            credit = ("EVAL", script, 1, payee, amount)
        if self._send(connection, transfer, debit, credit):
            self.bed.count("transfers by script")

    def _add_and_renew(self, connection, random):
        lease = self._leases.take(connection)
        if lease is None:
            return
        if self._is_upgrading and failed(connection.ask("WATCH", *lease.keys)):
            connection.hang_up()
            return
        margin_s = random.uniform(0, 0.15)
        time.sleep(max(0, lease.deadline_s - margin_s - time.monotonic()))
        if replies := self._add(connection, random, *(("PERSIST", key) for key in lease.keys)):
            lease.mark_seen()
            lease.replies = replies[:2]

    def _send(self, connection, transfer, *commands):
        """Return the replies if the transfer is acknowledged."""
        receipt = b"receipt:%d" % next(self._numbers)
        self._sent[receipt] = transfer
        replies = connection.transact(*commands, ("INCR", receipt))
        if replies is Failure.UNKNOWN:
            return None
        if replies is None or replies is Failure.NOT_DONE:
            self._refused.add(receipt)
            return None
        assert not any(isinstance(reply, ReplyError) for reply in replies), f"half of a transfer: {replies}"
        assert replies[-1] == 1, f"{receipt} was executed {replies[-1]} times"
        self._acknowledged.add(receipt)
        return replies

    def _back_up(self, random):
        while True:
            yield 1
            path = self.bed.directory / f"backup{len(self._backups)}"
            member = random.choice(list(self.bed.cluster))
            try:
                fetch_backup(f":{member.port}", "", path, machine_for=machine_maker("", None, self.bed.extensions))
            except NotDone, CommandError:
                self.bed.count("backups failed")
            else:
                self._backups.append(path)
                yield BACKUP_PAUSE_S

    def has_done_enough(self):
        return bool(self._acknowledged and self._backups and self.bed.counts["sums read"])

    # ---- checks

    def check(self):
        bed = self.bed
        self._last_ms = self._now_ms()
        if len(bed.shards) > 1:
            bed.wait("no lock and no commit record is left", lambda: all(map(_is_idle, bed.cluster)))
        with bed.admin() as client:
            self._check_final_state(client)
            if self.ttls:
                bed.count("leases renewed in time", self._leases.check(client))
        bed.count("transfers acknowledged", len(self._acknowledged))
        bed.count("transfers refused", len(self._refused))
        if bed.archive:
            end_ms = self._now_ms()
            bed.wait("the archives are complete", lambda: archived_until_ms(bed.archive) > end_ms)

    def check_restores(self):
        bed = self.bed
        for path in self._backups:
            self._check_state(values_in(path, extensions=bed.extensions))
            bed.count("backups checked")
        if not bed.archive:
            return
        for date_ms in bed.random.choices(range(self._first_ms, self._last_ms), k=self.restores):
            with patch.object(merging, "settled", wraps=merging.settled) as settled, redirect_stdout(StringIO()):
                self._check_state(values_in(Path(bed.archive), f"@{date_ms / 1000:.3f}", bed.extensions))
            bed.count("restores checked")
            bed.count("restores with a prepared transaction", settled.called)
        with restored(
            bed.directory / "restored", bed.archive, *bed.extension_flags, serve=bed.extension_flags
        ) as client:
            self._check_final_state(client)

    def _check_state(self, values):
        check_sum([values[account] for account in ACCOUNTS])
        balances = dict.fromkeys(ACCOUNTS, FIRST_BALANCE)
        for receipt in (key for key in values if key.startswith(b"receipt:")):
            assert values[receipt] == b"1", f"{receipt} was executed {values[receipt]} times"
            assert receipt not in self._refused, f"refused, but executed: {receipt}"
            payer, payee, amount = self._sent[receipt]
            balances[payer] -= amount
            balances[payee] += amount
        found = {account: int(values[account]) for account in ACCOUNTS}
        assert found == balances, "the accounts do not agree with the receipts"

    def _check_final_state(self, client):
        names = ACCOUNTS + client("KEYS", "receipt:*")
        self._check_state(dict(zip(names, client("MGET", *names), strict=True)))
        lost = self._acknowledged.difference(names)
        assert not lost, f"acknowledged, but lost: {sorted(lost)[:5]}"

    def _now_ms(self):
        """Return the highest HLC timestamp. An unsharded cluster has only the date."""
        return max(member.status().get("moment_us") or time.time_ns() // 1000 for member in self.bed.cluster) // 1000


def _is_idle(member):
    with member.client(PATIENCE_S) as client:
        index = client("RAFT.SNAPSHOT", "NOW")
    [path] = member.data.rglob(f"{index:016d}-*.snap")
    table = merging.snapshot_at(Files(), str(path)).transactions
    return not table.prepared and not table.committed
