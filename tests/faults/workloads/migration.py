"""A cluster follows a redis-server that is written to all the time, takes its place, and is exported to another one."""

import signal
import time
from contextlib import ExitStack
from dataclasses import dataclass

from tests.faults.testbed import SLOW_S
from tests.faults.workloads.base import Workload
from tests.import_export.content import SHORT_LIVED_S, assert_same_data, fill
from tests.integration.cluster import Client
from tests.support.migrating import begin, finish, writing
from tests.support.redis_server import start_redis_server

PAUSE_S = 0.05
"""Between writes. A large copy takes minutes, and the cluster then has to catch up."""


@dataclass
class Migration(Workload):
    """A live import from Redis, and an export. All three have the same keys, so run it alone, on one shard."""

    keys: int = 3000

    def flags(self, seconds):
        """The members share their CPUs with the redis-server and the comparison."""
        return "--raft-election-timeout-ms-min", "3000", "--raft-election-timeout-ms-max", "6000"

    def before_faults(self):
        bed = self.bed
        port = bed.enter_context(start_redis_server())
        self._redis = bed.enter_context(Client(port, SLOW_S))
        fill(self._redis, self.keys)
        bed.log(f"the redis-server has {self._redis('DBSIZE')} keys")
        self._writer = bed.enter_context(ExitStack())
        self._writer.enter_context(writing(port, self.keys, PAUSE_S))
        self._at = f":{bed.shards[0].wait_leader().port}"
        self._import = bed.enter_context(begin("import", f"redis://127.0.0.1:{port}", "--at", self._at))
        bed.callback(self._import.kill)
        output = ""
        while not (line := self._import.stdout.readline()).startswith("following"):
            assert line, f"the import has ended: {output}"
            output += line
        bed.log("the cluster has the copy")

    def check(self):
        self._writer.close()
        self._import.send_signal(signal.SIGINT)
        output = finish(self._import, timeout_s=None)
        self.bed.log(f"the import has ended:\n{output}")
        assert "refused" not in output, output
        time.sleep(SHORT_LIVED_S)  # a key must not expire between two looks at it
        with self.bed.admin() as client:
            self.bed.count("keys imported", assert_same_data(self._redis, client))
        self.bed.log("the cluster equals the redis-server")

        exported = self.bed.directory / "redis" / "dump.rdb"
        exported.parent.mkdir()
        finish(begin("export", exported, "--at", self._at), timeout_s=None)
        self.bed.log(f"the export has {exported.stat().st_size} bytes")
        with start_redis_server("--dir", str(exported.parent)) as port, Client(port, SLOW_S) as loaded:
            self.bed.count("keys exported", assert_same_data(self._redis, loaded))
            assert loaded("FCALL", "f", 0) == 1
