"""``raftkv move`` and ``raftkv spread`` against members that do it, stop, are late, or go away.

tests/integration/test_move_commands.py has real members.
"""

import re
import threading
from collections import deque
from contextlib import ExitStack

import pytest

from raftkv.cli import move
from raftkv.cli.commands import app
from raftkv.cli.commands_in_use import Finding
from raftkv.client import admin, sync_connection
from raftkv.commands.failures import MOVE_STOPPED, MOVE_UNFINISHED, NO_LEADER, OUTCOME_UNKNOWN
from raftkv.commands.keys import SLOTS
from raftkv.commands.slots import ALL_SLOTS, DatabaseOwner
from raftkv.errors import RaftkvError
from tests.cli.fake_member import GONE, HELLO, member, peer, status
from tests.support.command_line import CliRunner
from tests.support.tool_clock import use_virtual_clock

GROUP_OF = {1: 1, 2: 1, 3: 2, 4: 3}
MOVING = {"db": 0, "from": 1, "to": 2, "slots": SLOTS, "slots_moved": 0}


class Cluster:
    """Members 1 and 2 are group 1, member 3 is group 2, and member 4 group 3. There are three databases.

    replies: to the next MOVE commands, in the place of moving. A function is called first.
    """

    def __init__(self, stack):
        self.owners = dict.fromkeys(range(3), DatabaseOwner(1, 0))
        self.voters, self.stream, self.moving = {1: 3, 2: 3, 3: 3}, "", None
        self.replies, self.asked, self.dead, self.locks = deque(), [], set(), {}
        self.keys = []
        self.info = dict.fromkeys((1, 2, 3), "backup_enabled:0")
        self.addresses = {number: stack.enter_context(member(self._commands_of(number))) for number in GROUP_OF}

    def _commands_of(self, number):
        return {
            "HELLO": lambda _: GONE if number in self.dead else HELLO,
            "RAFT.STATUS": lambda _: self._status(number),
            "RAFT.GROUP": self._change,
            "CONFIG": lambda _: {"notify-stream": self.stream},
            "INFO": lambda _: self.info[GROUP_OF[number]],
            "SELECT": "OK",
            "SCAN": lambda _: ["0", self.keys],
            "MONITOR": Exception("NOPERM no monitor"),
        }

    def _status(self, number):
        group = GROUP_OF[number]
        others = [each for each in GROUP_OF if GROUP_OF[each] == group and each != number]
        peers = [peer(each, connected=True, heard_ms=1, client_address=self.addresses[each]) for each in others]
        more = {"group": group, "groups": self._groups(), "moving": self.moving, "voters": [0] * self.voters[group]}
        return status(number, leader=number, peers=peers, cluster_id=f"shard-{group}", **more) | self.locks.get(
            number, {}
        )

    def _groups(self):
        return [
            {
                "group": group,
                "cluster_id": f"shard-{group}",
                "leader": leader,
                "databases": [db for db, owner in self.owners.items() if owner.group == group],
                "slots": [
                    {"db": db, "ranges": [*map(list, owner.slots_of(group, prefix))], "prefix": prefix}
                    for db, owner in self.owners.items()
                    for prefix in owner.runs_by_prefix
                    if owner.is_sharded and owner.slots_of(group, prefix)
                ],
                "members": [
                    {"id": each, "client_address": self.addresses[each], "connected": 1}
                    for each in GROUP_OF
                    if GROUP_OF[each] == group
                ],
            }
            for group, leader in ((1, 1), (2, 3), (3, 4))
        ]

    def _change(self, command):
        if command[1] == "LIST":
            return self._groups()
        self.asked.append(" ".join(command[1:]))
        if command[1] == "STOP":
            self.moving = None
            return "OK"
        if self.replies:
            reply = self.replies.popleft()
            return reply() if callable(reply) else reply
        database, target, *ends = (int(word) for word in command if word.isdigit())
        slots = tuple(zip(ends[::2], ends[1::2], strict=True)) or ALL_SLOTS
        owner, prefix = self.owners[database], command[5].encode() if "PREFIX" in command else b""
        self.owners[database] = owner.after_move(owner.keys_in(prefix, slots), target)
        return "OK"

    def run(self, line, *, watch_s=0):
        """Return the output, and then the error."""
        more = ["--watch-seconds", str(watch_s)] if "--db" in line else []
        result = CliRunner().invoke(app, [*line.split(), *more, "--at", self.addresses[1]])
        if isinstance(result.exception, RaftkvError):
            return f"{result.output}error: {result.exception}"
        assert not isinstance(result.exception, Exception), result.exception
        return result.output + (f"exit {result.exit_code}" if result.exit_code else "")


@pytest.fixture
def cluster(monkeypatch):
    use_virtual_clock(monkeypatch)
    monkeypatch.setattr(move, "RETRY_S", 0)
    monkeypatch.setattr(sync_connection, "LOOK_S", 60)
    monkeypatch.setattr(admin, "REACH_S", 60)
    with ExitStack() as stack:
        yield Cluster(stack)


pytestmark = pytest.mark.slow


@pytest.mark.long
def test_a_database_is_spread_shown_and_made_whole(cluster):
    said = "database 0 is sharded, with 8,192 slots in shard 1 and 8,192 slots in shard 2\n"
    assert [cluster.run("spread --db 0 --shards 1,2") for _ in range(2)] == [said, f"nothing to move: {said}"]
    assert "5,461 slots in shard 3" in cluster.run("spread --db 0")
    assert "5,472 slots in shard 2" in cluster.run("move --db 0 --slots 0-9,16383,20 --to 2")
    assert "\n       0      2   5472  0-9, 20, 10923-16383\n" in cluster.run("shard list")
    assert "shard 1: databases 1-2; 5,451 slots of database 0\n" in cluster.run("status")
    assert cluster.run("move --db 0 --to 1") == "database 0 is in shard 1\n"
    assert cluster.run("move --db 1 --to 3 --yes") == "database 1 is in shard 3\n"
    assert cluster.asked == [
        "MOVE 0 2 SLOTS 8192 16383",
        "MOVE 0 3 SLOTS 5462 10922",
        "MOVE 0 2 SLOTS 0 9 20 20",
        "MOVE 0 1 SLOTS 0 9 20 20 5462 16383",
        "MOVE 1 3 FORCE",
    ]


def test_prefixes_are_placed_shown_and_merged(cluster):
    cluster.run("spread --db 0 --prefix cache: --shards 1,2")
    assert cluster.run("move --db 0 --prefix [b]:key: --to 3").splitlines() == [
        "prefix '[b]:key:' of database 0 is in shard 3",
        "prefix 'cache:' of database 0 is sharded, with 8,192 slots in shard 1 and 8,192 slots in shard 2",
        "the rest of database 0 is in shard 1",
    ]
    shown = cluster.run("status")
    assert "shard 1: databases 1-2; the rest of database 0; 8,192 slots of prefix 'cache:' of database 0\n" in shown
    assert "shard 3: prefix '[b]:key:' of database 0\n" in shown
    assert "0 'cache:'      2   8192  8192-16383\n" in cluster.run("shard list")
    assert cluster.run("move --db 0 --to 2") == "database 0 is in shard 2\n"
    assert cluster.owners[0].group == 2


def test_a_forgotten_prefix_does_not_shard_the_rest_of_the_database(cluster):
    cluster.run("spread --db 0 --prefix cache: --shards 1,2")
    assert "add --prefix=cache:\nNothing was moved" in cluster.run("spread --db 0")
    assert "the rest of database 0 is sharded" in cluster.run("spread --db 0 --prefix=")


def test_a_prefix_that_is_not_recorded_gets_a_warning(cluster):
    assert "so it will move with them" in cluster.run("move --db 0 --prefix queue: --to 1")


@pytest.mark.long
def test_clients_are_watched_for_each_new_prefix(cluster):
    lines = (f"move --db 0 --yes --prefix {each}" for each in ("a --to 2", "b --to 2", "b --to 3"))
    assert ["watching" in cluster.run(line, watch_s=60) for line in lines] == [True, True, False]


def test_spread_suggests_the_largest_prefixes_that_no_script_uses(cluster, monkeypatch):
    cluster.keys = [b"cache:\xff"] * 40 + [b":1:page", b"a b:c", b"bull:1", b"\xff:", b"jobs:1"] * 11 + [b"rare:1"]
    monkeypatch.setattr(move, "watch", lambda *_: move.Findings(unsuitable_prefixes={b"jobs:"}))
    said = cluster.run("spread --db 0 --shards 2,3", watch_s=1)
    assert "about 64% of the keys" in said
    assert "raftkv spread --db 0 --shards 2,3 --prefix=cache: --prefix=:1: --prefix='a b:' --at 127" in said


def sees_spanning(monkeypatch, percent):
    monkeypatch.setattr(move, "watch", lambda *_: move.Findings(100, Finding("MGET a b", percent)))


@pytest.mark.long
@pytest.mark.parametrize("line", ["spread --db 0", "move --db 0 --slots 0-99 --to 3", "move --db 0 --prefix a --to 3"])
def test_without_a_terminal_a_slower_placement_gets_a_warning_and_goes_on(cluster, monkeypatch, line):
    sees_spanning(monkeypatch, 6)
    said = cluster.run(line, watch_s=1)
    assert "\nwarning: 6% of the commands would span shards, such as MGET a b\n" in said
    assert cluster.owners[0].is_sharded
    [better] = re.findall(r"^  raftkv (.*) --at", said, re.MULTILINE)
    assert cluster.run(better, watch_s=1) == "database 0 is in shard 3\n"


def test_nobody_is_asked_about_few_commands_or_with_yes(cluster, monkeypatch):
    monkeypatch.setattr(move, "_has_terminal", lambda: True)
    for database, percent, flag in ((0, 5, ""), (1, 6, "--yes")):
        sees_spanning(monkeypatch, percent)
        assert ("warning:" in cluster.run(f"spread --db {database} {flag}", watch_s=1)) == bool(flag)
        assert cluster.owners[database].is_sharded


def test_status_warns_of_an_old_lock_that_a_leader_has(cluster):
    lock = {"prepared_transactions": 1, "lock_waits_for_group": 3, "lock_requests_waiting": 2}
    cluster.locks = {1: lock | {"lock_age_ms": 5000}, 2: lock | {"lock_age_ms": 9000, "role": "follower"}}
    assert "lock" not in cluster.run("status")
    cluster.locks[1]["lock_age_ms"] = 72_000
    warning = "old lock: it has waited for shard 3 for 1m12s; 1 transaction with locks, 2 requests waiting"
    assert f"warning: shard 1 has an {warning}\n" in cluster.run("status")


def test_many_ranges_go_in_several_commands(cluster):
    assert "600 slots in shard 2" in cluster.run(f"move --db 0 --to 2 --slots {','.join(map(str, range(0, 1200, 2)))}")
    assert [len(command.split()) for command in cluster.asked] == [1004, 204]


@pytest.mark.long
def test_bad_input_moves_nothing(cluster):
    for line, said in {
        "move --db 3 --to 2": "no database 3. This cluster has 0-2",
        "move --db 0 --to 4": "no shard 4",
        "spread --db 0 --shards 2,4": "no shard 4",
        "move --db 0 --to 2 --slots 9-1": "reversed",
        "move --db 0 --to 2 --slots 1 --slots 2": "exit 2",
        "move --db 0 --to 2 --prefix cache:*": "not a pattern",
        "move --db 0 --to 2 --slots 0" + "".join(f" --prefix {each}:" for each in range(65)): "at most 64 prefixes",
        "move --stop --prefix a": "--stop takes no",
        "move --db 0": "--db 1 --to 2",
        "move --stop --db 0": "--stop takes no",
    }.items():
        assert said in cluster.run(line)
    assert not cluster.asked


def test_all_doubts_are_told_at_once_and_need_yes(cluster):
    cluster.voters[3], cluster.stream = 1, "changes *"
    cluster.run("move --db 1 --to 2 --yes")
    doubts = [
        "Shard 3 has 1 voter, and shard 1 has 3",
        "notify-stream is set",
        "Shard 3 would have no unsharded database",
    ]
    doubts += [f"Not all clients were watched: {address}: NOPERM" for address in cluster.addresses.values()]
    refused = cluster.run("spread --db 0", watch_s=60)
    assert refused.endswith("Nothing was moved. To move all the same, add --yes")
    assert "Shard 2" not in refused
    assert cluster.asked == ["MOVE 1 2 FORCE"]
    done = cluster.run("spread --db 0 --yes", watch_s=60)
    assert [doubt for doubt in doubts if doubt not in refused or doubt not in done] == []
    assert "is sharded" in done
    assert "watch" not in cluster.run("move --db 0 --slots 0 --to 2 --yes", watch_s=60)


@pytest.mark.long
@pytest.mark.parametrize(
    ("info", "doubt"),
    [
        ("backup_enabled:0", "Shard 2 has no archive"),
        ("backup_enabled:1\r\nbackup_problem:access denied", "The archive of shard 2 fails: access denied"),
        (Exception("NOPERM no info"), "The archive of shard 2 could not be checked"),
    ],
)
def test_a_move_away_from_an_archive_needs_yes(cluster, info, doubt):
    cluster.info = {1: "backup_enabled:1", 2: info, 3: "backup_enabled:1\r\nbackup_problem:"}
    assert doubt in cluster.run("spread --db 0")
    assert not cluster.asked
    assert cluster.run("move --db 1 --to 3") == "database 1 is in shard 3\n"
    assert "is sharded" in cluster.run("spread --db 0 --yes")


def test_who_is_asked_for_yes_hears_that_it_permits_eviction(cluster):
    cluster.info[2] = "maxmemory:1000\r\nmaxmemory_policy:allkeys-lru"
    assert cluster.run("move --db 1 --to 2") == "database 1 is in shard 2\n"
    cluster.voters[2] = 1
    assert "shard 2 evicts keys" in cluster.run("move --db 0 --to 2")


def test_a_move_tells_where_the_change_streams_are(cluster):
    cluster.stream, cluster.locks = "changes *", {1: {"stream_db": 1}, 2: {"stream_db": 1}, 4: {"stream_db": None}}
    told = cluster.run("move --db 0 --to 2 --yes")
    assert "the change stream of shard 1 is in database 1\nthe change stream of shard 2 is in database 0\n" in told
    assert "shard 3" not in told


def test_the_command_outlasts_timeouts_failovers_and_its_member(cluster):
    def die():
        cluster.dead.add(1)
        return GONE

    errors = (MOVE_UNFINISHED.format(database=0).text, OUTCOME_UNKNOWN.text, NO_LEADER.text)
    cluster.replies += [die, *map(Exception, errors)]
    assert "5,461 slots in shard 3" in cluster.run("spread --db 0")


def test_a_failure_after_a_first_part_does_not_claim_that_nothing_was_done(cluster, monkeypatch):
    monkeypatch.setattr(admin, "PATIENCE_S", 0)
    cluster.replies += [Exception(NO_LEADER.text), "OK", Exception(NO_LEADER.text)]
    assert cluster.run("spread --db 0").startswith("error: nothing was done")
    assert cluster.run("spread --db 0").startswith("error: it is not certain")


def test_a_move_that_stops_says_why_and_where_the_keys_are(cluster):
    stopped = MOVE_STOPPED.format(database=0, cause="the key 'k' changes all the time. With FORCE, it goes on")
    cluster.replies.append(Exception(stopped.text))
    told = stopped.text.removeprefix("MOVESTOPPED ")
    assert cluster.run("move --db 0 --to 2").endswith(f"{told}. For FORCE, add --yes\ndatabase 0 is in shard 1")


def test_progress_is_told_without_a_terminal(cluster, monkeypatch):
    was_told, describe = threading.Event(), move.describe_move

    def copy():
        cluster.moving = MOVING | {"keys": 4000, "keys_copied": 1000}
        was_told.wait(60)
        return "OK"

    monkeypatch.setattr(sync_connection, "LOOK_S", 0.02)
    monkeypatch.setattr(move, "LINE_S", 0)
    monkeypatch.setattr(move, "describe_move", lambda *args: was_told.set() or describe(*args))
    cluster.replies += [Exception(NO_LEADER.text), copy]
    output = cluster.run("move --db 0 --to 2")
    assert "0 %: waiting for the leaders of the shards\n" in output
    assert "25 %: database 0 moves from shard 1 to shard 2; 1,000 of 4,000 keys\n" in output


def test_a_move_whose_command_is_gone_is_stopped(cluster):
    assert cluster.run("move --stop") == "no move is under way\n"
    cluster.moving = MOVING
    assert cluster.run("move --stop") == "the move has ended: database 0 is in shard 1\n"
    assert cluster.asked == ["STOP"]


@pytest.mark.parametrize(("database", "asked"), [(0, ["STOP"]), (1, [])])
def test_ctrl_c_stops_an_earlier_move_only_of_the_same_database(cluster, monkeypatch, database, asked):
    def press_once(*_):
        monkeypatch.setattr(move, "describe_move", lambda *_: "")
        raise KeyboardInterrupt

    monkeypatch.setattr(move, "describe_move", press_once)
    cluster.moving = MOVING
    assert cluster.run(f"spread --db {database}").endswith("To go on, repeat the command\nexit 130")
    assert cluster.asked == asked
