"""Runs other tests on the fallback for macOS, with Linux's own calls hidden from raftkv in all their processes."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.other_system import variables_for
from tests.support.tiers import deep

pytestmark = [pytest.mark.processes, pytest.mark.redis, pytest.mark.long]

SUITES = {
    "connections": [
        "portable/test_polling.py",
        "portable/test_calls.py",
        "net",
        "frontend/test_accept_queue.py",
        "frontend/test_connection.py",
        "frontend/test_fast_path.py",
        "frontend/test_huge_replies.py",
        "frontend/test_tls_clients.py",
        "runtime/test_certificates.py",
        "runtime/test_disk_thread.py",
        "runtime/test_links.py",
        # The other test of this file reads TCP_USER_TIMEOUT, which only Linux has.
        "runtime/test_peers.py::test_a_copy_of_a_member_that_runs_stops",
    ],
    "members": [
        "portable/test_members.py",
        "cli/test_dev.py",
        "client/test_process_life.py::test_a_program_ends_without_an_error",
        "integration/test_manual.py::test_the_first_session_of_the_readme",
    ],
    "tools": [
        "integration/test_tls.py::test_every_member_serves_the_tools_and_redis_py_in_a_failover",
        "integration/test_tls_members.py::test_a_running_cluster_changes_to_tls",
        "integration/test_redis_tools.py::test_benchmark_with_random_keys",
        "integration/test_migration.py::test_a_running_redis_is_followed_while_everything_dies",
    ],
}


def run_as_on_macos(*arguments):
    return subprocess.run(
        [sys.executable, *arguments],
        cwd=Path(__file__).parents[2],
        env=os.environ | variables_for("darwin"),
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=900,
        check=False,
    )


@pytest.mark.parametrize("suite", [name if name == "connections" else deep(name) for name in SUITES])
def test_other_tests_pass(suite, tmp_path):
    tests = [f"tests/{name}" for name in SUITES[suite]]
    done = run_as_on_macos("-m", "pytest", "-p", "no:cacheprovider", f"--basetemp={tmp_path}", *tests)
    assert done.returncode == 0, done.stdout


@pytest.mark.parametrize(
    ("call", "error"),
    [
        ("select.epoll()", "has no epoll"),
        ("os.eventfd(0)", "has no eventfd"),
        ("ctypes.CDLL(None).timerfd_create", "no attribute 'timerfd_create'"),
        ("time.clock_gettime_ns(7)", "Invalid argument"),
        ("socket.socket().setsockopt(6, 18, 1)", "Protocol not available"),
        ("os.open('/proc/self/statm', os.O_RDONLY)", "No such file"),
    ],
)
def test_linux_is_hidden(call, error):
    done = run_as_on_macos("-c", f"__name__ = 'raftkv.example'; import ctypes, os, select, socket, time; {call}")
    assert error in done.stdout
