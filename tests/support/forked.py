"""Starts raftkv several times faster than `python -m raftkv` does.

A member needs most of its start to import raftkv and to build its command line, and the tests start hundreds of
members. So a *template* process does this once. For each start it makes a copy of itself with `fork`, and the copy runs
the module.

Each process gets its string hashes from its template. Members with different hashes show when data depends on the order
of a set. So there are several templates, each with a hash seed of its own. Each old release has its own templates.

    pytest ──request──> template ──fork──> keeper ──fork──> member
       ^                                     │
       └──── process id, later exit code ────┘
"""

import atexit
import contextlib
import gc
import json
import os
import resource
import runpy
import select
import signal
import socket
import struct
import subprocess
import sys
import tempfile
import threading
from collections.abc import Mapping
from functools import cache
from pathlib import Path
from typing import IO, Any

ROOT = Path(__file__).parents[2]
TEMPLATES = 3
_REQUEST_BYTES_MAX = 1 << 17
_NUMBER = struct.Struct("<q")
_STARTING_TEMPLATE = threading.Lock()


class ForkedProcess:
    """Runs ``python -m ARGV``. It has the methods of `subprocess.Popen` that tests need.

    number: processes with neighbouring numbers have different hash seeds.
    checkout: a directory with another version of raftkv, in which the process runs.
    """

    def __init__(
        self, argv: list[str], output: IO[bytes], env: dict[str, str], number: int, checkout: Path | None = None
    ) -> None:
        self._status, status = os.pipe()
        request = {
            "argv": argv,
            "env": env,
            "directory": str(checkout or Path.cwd()),
            "open_files": resource.getrlimit(resource.RLIMIT_NOFILE),
        }
        with _STARTING_TEMPLATE:
            template = _template(number % TEMPLATES, checkout or ROOT)
        socket.send_fds(template, [json.dumps(request).encode()], [output.fileno(), status])
        os.close(status)
        self.returncode: int | None = None
        self.pid = self._read()

    def _read(self) -> int:
        number: int = _NUMBER.unpack(os.read(self._status, _NUMBER.size))[0]
        return number

    def poll(self) -> int | None:
        """Return the exit code, or None while the process runs."""
        return self._look(0)

    def wait(self, timeout: float | None = None) -> int:
        code = self._look(timeout)
        if code is None:
            raise subprocess.TimeoutExpired(f"process {self.pid}", timeout or 0)
        return code

    def _look(self, timeout_s: float | None) -> int | None:
        if self.returncode is None and select.select([self._status], [], [], timeout_s)[0]:
            self.returncode = self._read()
            os.close(self._status)
        return self.returncode

    def send_signal(self, number: int) -> None:
        if self.poll() is None:
            with contextlib.suppress(ProcessLookupError):  # it has just ended
                os.kill(self.pid, number)

    def terminate(self) -> None:
        self.send_signal(signal.SIGTERM)

    def kill(self) -> None:
        self.send_signal(signal.SIGKILL)


def can_fork(env: Mapping[str, str]) -> bool:
    """Return whether a process with these variables can be a copy of a template. A library that is to be loaded first
    must be there when Python starts, and so must the settings of OpenSSL and the measurement of `make coverage`.

    macOS has no SOCK_SEQPACKET, and its libraries are not safe in a fork."""
    if sys.platform != "linux":
        return False
    if env.get("PYTHONHASHSEED") == "random":
        return False
    return env.keys().isdisjoint({"LD_PRELOAD", "OPENSSL_CONF"}) and "coverage" not in sys.modules


def run_raftkv(
    *words: object, env: Mapping[str, str] = os.environ, timeout_s: float = 60, checkout: Path | None = None
) -> tuple[int, str]:
    """Run ``python -m raftkv WORDS``. Returns its exit code and all that it has printed."""
    argv, variables = ["raftkv", *map(str, words)], dict(env)
    with tempfile.TemporaryFile() as output:
        process: ForkedProcess | subprocess.Popen[bytes]
        if can_fork(env):
            process = ForkedProcess(argv, output, variables, 0, checkout)
        else:
            command = [sys.executable, "-m", *argv]
            process = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=output, stderr=output, env=variables, cwd=checkout
            )
        try:
            code = process.wait(timeout_s)
        finally:
            process.kill()
        output.seek(0)
        return code, output.read().decode()


@cache
def _template(seed: int, checkout: Path) -> socket.socket:
    """Start a template. It ends when the returned socket is closed."""
    ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    with theirs:
        process = subprocess.Popen(
            [sys.executable, "-P", __file__, str(theirs.fileno())],
            cwd=checkout,
            env={**os.environ, "PYTHONHASHSEED": str(seed + 1)},
            pass_fds=[theirs.fileno()],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            start_new_session=True,
        )

    def end() -> None:
        ours.close()
        process.wait()

    atexit.register(end)
    return ours


# ---- in the template


def _wait_for_request(requests: socket.socket) -> tuple[dict[str, Any], int] | None:
    """Return in each member, with its request and its output. In the template, return None when there is no more
    work."""
    while True:
        data, descriptors, *_ = socket.recv_fds(requests, _REQUEST_BYTES_MAX, 2)
        if not data:
            return None
        output, status = descriptors
        if os.fork() == 0:
            requests.close()
            signal.signal(signal.SIGCHLD, signal.SIG_DFL)
            member = os.fork()
            if member == 0:
                os.close(status)
                return json.loads(data), output
            os.close(output)
            os.write(status, _NUMBER.pack(member))
            _, ended = os.waitpid(member, 0)
            os.write(status, _NUMBER.pack(os.waitstatus_to_exitcode(ended)))
            os._exit(0)
        os.close(output)
        os.close(status)


def _run(request: dict[str, Any], output: int) -> None:
    os.setsid()
    os.dup2(output, 1)
    os.dup2(output, 2)
    os.close(output)
    os.chdir(request["directory"])
    hash_seed = os.environ["PYTHONHASHSEED"]  # with it, a member with user code does not restart itself
    os.environ.clear()
    os.environ.update(request["env"], PYTHONHASHSEED=hash_seed)
    sys.path += filter(None, os.environ.get("PYTHONPATH", "").split(os.pathsep))
    resource.setrlimit(resource.RLIMIT_NOFILE, request["open_files"])
    module, *arguments = request["argv"]
    sys.argv = [module, *arguments]
    runpy.run_module(module, run_name="__main__", alter_sys=True)


def _prepare() -> None:
    """Do the part of a start that is the same for all members."""

    import typer.main

    import raftkv.cli.main
    import raftkv.redis.machine
    import raftkv.server.app
    from raftkv.cli import commands, serve

    assert Path(raftkv.__file__).is_relative_to(Path.cwd())
    raftkv.redis.machine.RedisMachine()  # imports JSON and search
    # typer builds all commands at each call, and the check of each option at its first use.
    typer.main.get_command = cache(typer.main.get_command)
    typer.main.get_command(commands.app).make_context("raftkv", ["serve"])
    serve.command().make_context("serve", [])
    gc.freeze()  # a search for garbage would make each member copy all these objects


def _main() -> None:
    sys.path.insert(0, os.getcwd())
    _prepare()
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # the kernel forgets keepers that have ended
    received = _wait_for_request(socket.socket(fileno=int(sys.argv[1])))
    if received is not None:
        _run(*received)


if __name__ == "__main__":
    _main()
