"""Runs the program ``raftkv-server`` on a free port of the loopback interface."""

import contextlib
import json
import subprocess
import sys

from raftkv.wire.inline import split_arguments
from tests.support.ports import free_ports
from tests.support.redis_server import RespConnection
from tests.support.waiting import wait_until

PROGRAM = [sys.executable, "-m", "raftkv.cli.redis_server"]
READY = "* Ready to accept connections"


class ServerProcess:
    """The program in `directory`, which also gets its output. `file`: its redis.conf."""

    def __init__(self, directory, *flags, file=None):
        [self.port] = free_ports(1)
        self.output, self.log = directory / f"{self.port}.out", directory / f"{self.port}.log"
        arguments = [*([file] if file else []), "--port", self.port, "--bind", "127.0.0.1", *flags]
        with self.output.open("wb") as output, self.log.open("wb") as log:
            self.process = subprocess.Popen([*PROGRAM, *map(str, arguments)], cwd=directory, stdout=output, stderr=log)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()

    def wait(self, what, probe):
        def probe_if_alive():
            assert self.process.poll() is None, self.log.read_text("utf-8")
            return probe()

        return wait_until(what, probe_if_alive)

    def wait_until_ready(self):
        self.wait("the server is ready", lambda: READY in self.output.read_text("utf-8"))

    def connect(self):
        """Connect as soon as the port is open."""

        def attempt():
            with contextlib.suppress(ConnectionRefusedError):
                return RespConnection(self.port)

        return self.wait("the port is open", attempt)

    def ask(self, *lines):
        """Send commands on a new connection, and return the last reply."""
        with self.connect() as connection:
            return [connection.call(*split_arguments(line.encode())) for line in lines][-1]

    def events(self, name):
        lines = self.log.read_text("utf-8").split("\n")[:-1]
        return [event for event in map(json.loads, lines) if event["event"] == name]

    def wait_for_event(self, name):
        return self.wait(f"the log has {name}", lambda: self.events(name))[-1]
