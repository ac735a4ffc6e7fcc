"""A directory in which Redis, raftkv-server and `raftkv serve` run in turns."""

import contextlib
import json
import os
import shutil
import subprocess
import sys

import pytest

from raftkv.datadir.redis_files.guard import GUARD
from raftkv.health.report import read_info
from tests.import_export.files import rdb
from tests.integration.cluster import Client, ReplyError
from tests.redis_machine.rdb.made import string
from tests.support.forked import ForkedProcess, can_fork
from tests.support.ports import free_ports
from tests.support.waiting import TIMEOUT_S, wait_until

NAMES = ("appendonlydir", "appendonly.aof", "dump.rdb")
MANIFEST = "appendonlydir/appendonly.aof.manifest"
LAST_GOOD = "set-aside/dump.rdb.raftkv-last"


def dump_of(*more_records, **strings):
    return rdb(10, *(b"\0" + string(name.encode()) + string(text) for name, text in strings.items()), *more_records)


class Run:
    """One run of a server. Calling it sends a command."""

    def __init__(self, process, port, log):
        self.process, self.port, self._log = process, port, log

    def __call__(self, *command):
        with Client(self.port, TIMEOUT_S) as client:
            return client(*command)

    @property
    def output(self):
        return self._log.read_text("utf-8")

    def events(self, name):
        return [json.loads(line) for line in self.output.splitlines() if f'"{name}"' in line]

    def info(self, field):
        return read_info(self("INFO", "persistence").decode())[field]

    def fetch(self, path):
        subprocess.run(["redis-cli", "-p", str(self.port), "--rdb", path], check=True, capture_output=True)

    def failed_save(self):
        """Send SAVE, and return its error."""
        with pytest.raises(ReplyError, match="was not saved") as failure:
            self("SAVE")
        return str(failure.value)

    def serves(self):
        """Wait until it has its data, or has ended."""

        def answers():
            with contextlib.suppress(OSError, ReplyError):
                return self("DBSIZE") >= 0

        wait_until("the server answers or ends", lambda: self.process.poll() is not None or answers())
        return self.process.poll() is None

    def ready(self):
        assert self.serves(), self.output
        return self

    def refusal(self, code=2):
        assert not self.serves(), self.output
        assert self.process.poll() == code, self.output
        assert "Traceback" not in self.output, self.output
        return self.output

    def follow_remedy(self, number=0):
        """Paste one of the printed commands into a shell."""
        commands = [line for line in self.output.splitlines() if line.startswith("    ")]
        path = os.pathsep.join([os.path.dirname(sys.executable), os.environ["PATH"]])
        subprocess.run(commands[number], shell=True, check=True, env=os.environ | {"PATH": path})

    def terminate(self):
        self.process.terminate()
        return self.process.wait(TIMEOUT_S)

    def stop(self, code=0):
        assert self.terminate() == code, self.output
        return self

    def kill(self):
        self.process.kill()
        self.process.wait(TIMEOUT_S)


class Volume:
    """All servers use one port. `path` has a space and a quote, which printed commands must survive."""

    def __init__(self, parent):
        self.path = parent.resolve() / "Redis's data"
        self.path.mkdir(parents=True)
        [self.port] = free_ports(1)
        self._runs = []

    def __truediv__(self, name):
        return self.path / name

    def close(self):
        for run in self._runs:
            run.kill()

    @property
    def has_guard(self):
        return (self / MANIFEST).exists() and (self / MANIFEST).read_bytes() == GUARD

    def names(self):
        """Without the guard's directory."""
        return sorted(name for name in os.listdir(self.path) if not (self.has_guard and name == "appendonlydir"))

    def redis_files(self, *more_names):
        """Return the content of all files under Redis's names but the guard, by relative path."""
        paths = [path for name in NAMES + more_names for path in (self / name, *(self / name).rglob("*"))]
        files = {str(path.relative_to(self.path)): path.read_bytes() for path in paths if path.is_file()}
        return {name: content for name, content in files.items() if content != GUARD}

    def keys_of_redis(self, *flags, names=("dump.rdb",), program="redis-server"):
        """Return the keys that Redis loads from a copy of these files, or None if the guard stops it."""
        copy = Volume(self.path.with_name("for redis"))
        try:
            for name in (name for name in names if (self / name).exists()):
                (shutil.copytree if (self / name).is_dir() else shutil.copy)(self / name, copy / name)
            redis = copy.redis(*flags, program=program)
            if redis.serves():
                return set(redis("KEYS", "*"))
            assert GUARD.decode().strip() in redis.output
            return None
        finally:
            copy.close()
            shutil.rmtree(copy.path.parent)

    def archive(self):
        """tar exits with 1 if files change meanwhile."""
        done = subprocess.run(["tar", "-cf", "-", "-C", self.path, "."], capture_output=True, check=False)
        assert done.returncode <= 1, done.stderr
        return done.stdout

    def unpack(self, archive):
        subprocess.run(["tar", "-xf", "-", "-C", self.path], input=archive, check=True)

    def redis(self, *flags, program="redis-server"):
        return self._start([program, *self._redis_flags, "--appendfsync", "always", *flags], is_module=False)

    def server(self, *flags, env=(), **fault):
        module = f"{__package__}.faulty" if fault else "raftkv.cli.redis_server"
        return self._start([module, *self._redis_flags, *flags], {"FAULT": json.dumps(fault), **dict(env)})

    def released_server(self, checkout, *flags):
        command = [sys.executable, "-P", "-m", "raftkv.cli.redis_server", *self._redis_flags, *flags]
        return self._start(command, {"PYTHONPATH": str(checkout)}, is_module=False)

    def serve(self, data="member"):
        return self._start(["raftkv", "serve", "--data", self / data, "--port", self.port, "--peer-port", 0])

    @property
    def _redis_flags(self):
        return ["--dir", self.path, "--port", self.port, "--bind", "127.0.0.1"]

    def _start(self, words, env=(), is_module=True):
        words, log = list(map(str, words)), self.path.parent / f"{len(self._runs)}.log"
        env = {**os.environ, "LC_ALL": "C", "RAFTKV_STORAGE_SEGMENT_BYTES": str(1 << 20), **dict(env)}
        with log.open("ab") as output:
            if is_module and can_fork(env):
                process = ForkedProcess(words, output, env, 0)
            else:
                command = [sys.executable, "-m", *words] if is_module else words
                process = subprocess.Popen(command, stdout=output, stderr=output, env=env)
        self._runs.append(Run(process, self.port, log))
        return self._runs[-1]
