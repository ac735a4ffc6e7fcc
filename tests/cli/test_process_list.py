"""Which arguments disappear from the process list."""

import contextlib
import subprocess
import sys
from pathlib import Path

import pytest

from raftkv.commands.replies import OK
from tests.support.ports import free_ports
from tests.support.redis_server import RespConnection
from tests.support.waiting import wait_until

PROGRAM = """
import sys
from raftkv.portable.command_line import hide_passwords
hide_passwords()
print(sys.argv[1:], open("/proc/self/cmdline").read().rpartition("START")[2].split("\\0")[1:-1], sep="\\n")
"""
SHOWN = {
    "--password": "--password",
    "a b": "***",
    "--requirepass abc": "--requirepass ***",
    "--client-requirepass=abc": "--client-requirepass=***",
    "--tls-key-file-pass": "--tls-key-file-pass",
    "--port": "******",
    "--tls-auth-clients": "--tls-auth-clients",
    "no": "no",
    "rediss://app:a@/c@localhost:6379/0": "rediss://app:****@localhost:6379/0",
    "redis://:abc@localhost": "redis://:***@localhost",
    "redis://localhost:6379": "redis://localhost:6379",
    "requirepass": "requirepass",
    "abcd": "****",
    ">abc": ">***",
    "AUTH": "AUTH",
    "abc": "***",
}


@pytest.mark.slow
def test_only_the_process_list_loses_the_passwords():
    printed = subprocess.check_output([sys.executable, "-c", PROGRAM, "START", *SHOWN], text=True)
    assert printed.splitlines() == [str(["START", *SHOWN]), str([*SHOWN.values()])]


def logs_in(port):
    with contextlib.suppress(OSError), RespConnection(port) as connection:
        return connection.call(b"AUTH", b"first") == OK
    return False


@pytest.mark.processes
@pytest.mark.parametrize("program", ["raftkv serve", pytest.param("raftkv-server", marks=pytest.mark.long)])
def test_the_process_list_has_no_password(tmp_path, program):
    [port] = free_ports(1)
    arguments = {
        "raftkv serve": "raftkv serve --peer-port 0 --client-requirepass=first",
        "raftkv-server": "raftkv.cli.redis_server --bind 127.0.0.1 --requirepass first --masterauth first",
    }
    argv = [sys.executable, "-m", *arguments[program].split(), "--port", str(port)]
    with subprocess.Popen(argv, cwd=tmp_path, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
        try:
            wait_until("the password works", lambda: logs_in(port))
            shown = Path(f"/proc/{process.pid}/cmdline").read_bytes()
        finally:
            process.kill()
    assert b"first" not in shown
    assert shown.endswith(b"*****\0--port\0%d\0" % port)
