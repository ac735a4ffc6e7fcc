"""``raftkv move`` and ``raftkv spread`` with real members. tests/cli/test_move.py has the rarer cases."""

import re
import shlex
import signal
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest

from raftkv.cli import commands_in_use
from raftkv.cli.commands import app
from tests.integration.cluster import ReplyError, wait_until
from tests.integration.groups import PATIENCE_S, GroupedCluster
from tests.integration.terminal import Terminal
from tests.integration.test_groups import PATIENT, counting, patient_commands, run, status  # noqa: F401
from tests.support.command_line import CliRunner

pytestmark = [pytest.mark.processes, pytest.mark.long]


def fill(member, count):
    with member.client(PATIENCE_S) as client:
        for first in range(0, count, 1000):
            client("MSET", *(f"key{number}" for number in range(first, first + 1000) for _ in range(2)))


def count_keys(member):
    with member.client(PATIENCE_S) as client:
        return client("DBSIZE")


def is_moving(member):
    return bool((member.status() or {}).get("moving"))


def start(member, *argv):
    command = [sys.executable, "-m", "raftkv", *map(str, argv), "--watch-seconds", "0", "--at", f":{member.port}"]
    return subprocess.Popen(
        command,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_DFL),  # a background job ignores it
    )


def test_a_database_is_watched_at_all_members_spread_and_made_whole(tmp_path, monkeypatch):
    seen, add, due_s = [], commands_in_use.Findings.add, time.monotonic() + PATIENCE_S
    monkeypatch.setattr(commands_in_use.Findings, "add", lambda *args: seen.append(add(*args)))
    # The time of watching stands still until a command was found.
    monkeypatch.setattr(commands_in_use, "monotonic", lambda: (now := time.monotonic()) * bool(seen or now > due_s))
    with GroupedCluster(tmp_path, (1, 1), *PATIENT) as cluster, cluster.members[2].client(PATIENCE_S) as client:
        first = cluster.members[1]
        fill(first, 2000)
        with ThreadPoolExecutor(1) as pool:
            refused = pool.submit(CliRunner().invoke, app, f"spread --db 0 --watch-seconds 1 --at :{first.port}")
            while not refused.done():
                client("SORT", "[red]a", "BY", "\x1b[2Jb*")
        assert "SORT     a pattern reaches other slots  SORT [red]a BY \\x1b[2Jb*\n" in refused.result().output
        assert str(refused.result().exception).endswith("add --yes")
        assert "8,192 slots in shard 2" in run(first, "spread", "--db", 0, "--watch-seconds", 0)
        with pytest.raises(ReplyError, match="CROSSSLOT"):
            client("SORT", "a", "BY", "b*")
        assert "shard 2: 8,192 slots of database 0\n" in wait_until("leaders", lambda: status(first), PATIENCE_S)
        assert run(first, "move", "--db", 0, "--to", 2) == "database 0 is in shard 2\n"
        assert count_keys(first) == 2000


@contextmanager
def queue_and_cache_in_use(member):
    """Like Celery, the queue changes two unrelated keys in a transaction."""
    is_over = threading.Event()

    def work():
        with member.client(PATIENCE_S) as client:
            while not is_over.wait(0.01):
                for line in ("MULTI", "SET jobs:{a} 1", "SET jobs:{b} 1", "EXEC", "GET cache:1", "GET cache:2"):
                    client(*line.split())

    with ThreadPoolExecutor(1) as pool:
        working = pool.submit(work)
        try:
            yield
        finally:
            is_over.set()
        working.result()


def test_a_person_is_asked_before_a_slower_placement_and_can_follow_the_advice(tmp_path):
    with GroupedCluster(tmp_path, (1, 1), *PATIENT) as cluster, cluster.members[1].client(PATIENCE_S) as client:
        first = cluster.members[1]
        client("MSET", *(f"{prefix}:{n}" for prefix in ("cache", "jobs") for n in range(50) for _ in range(2)))

        def at_terminal(line):
            return Terminal(tmp_path, sys.executable, "-m", "raftkv", *shlex.split(line), "--watch-seconds", "2")

        spread = f"spread --db 0 --at :{first.port}"
        with queue_and_cache_in_use(first):
            with at_terminal(spread) as terminal:
                shown = terminal.wait_shown("Go on? [y/N]", PATIENCE_S)
                terminal.type("\n")
                terminal.wait_shown("Nothing was moved", PATIENCE_S)
            assert re.search(r"warning: \d+% of the commands would span shards, such as a transaction with SET", shown)
            assert "slots" not in wait_until("leaders", lambda: status(first), PATIENCE_S)
            [better] = re.findall(r"  raftkv (.*)\r", shown)
            assert re.findall(r"--prefix=\S+", better) == ["--prefix=cache:"]
            with at_terminal(better) as terminal:
                assert "warning" not in terminal.wait_shown("the rest of database 0 is in shard 1", PATIENCE_S)
            with at_terminal(f"{spread} --prefix jobs:") as terminal:
                terminal.wait_shown("Go on? [y/N]", PATIENCE_S)
                terminal.type("y\n")
                terminal.wait_shown("prefix 'jobs:' of database 0 is sharded", PATIENCE_S)


@pytest.mark.deep
def test_a_move_is_interrupted_loses_its_command_and_its_member_and_ends(tmp_path):
    with GroupedCluster(tmp_path, (3, 3), *PATIENT) as cluster:
        other = cluster.members[4]
        fill(other, 400_000)
        with counting(other, 0):
            with start(other, "spread", "--db", 0) as command:
                wait_until("it moves", lambda: is_moving(other), PATIENCE_S)
                command.send_signal(signal.SIGINT)
                assert "the move was interrupted. No key is lost" in command.communicate()[0]
            assert command.returncode == 130
            wait_until("all know that it has ended", lambda: not is_moving(other), PATIENCE_S)
            with start(other, "spread", "--db", 0) as command:
                wait_until("it moves", lambda: is_moving(other), PATIENCE_S)
                command.kill()
            assert "the move has ended" in run(other, "move", "--stop")
            wait_until("all know that it has ended", lambda: not is_moving(other), PATIENCE_S)
            asked = cluster.groups[1].wait_leader()
            with start(asked, "spread", "--db", 0) as command:
                wait_until("it moves", lambda: is_moving(other), PATIENCE_S)
                asked.kill()
                assert command.communicate()[0].endswith("8,192 slots in shard 1 and 8,192 slots in shard 2\n")
        assert count_keys(other) == 400_003
