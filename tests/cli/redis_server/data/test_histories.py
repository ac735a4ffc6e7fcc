"""Random histories of one volume: runs of Redis, raftkv-server and `raftkv serve`, with kills, copied dumps and changes
of `appendonly`. The test knows nothing of the record. It only remembers who has written which file."""

import shutil
from random import Random

import pytest

from tests.cli.redis_server.data.volume import NAMES, Volume, dump_of

pytestmark = [pytest.mark.processes, pytest.mark.long]

STEPS = 20


class History:
    def __init__(self, volume, seed):
        self.volume, self.random = volume, Random(seed)
        self.appendonly = "no"
        self.dumps = [dump_of(restored=b"1")]
        self.last_stop = {}
        """The file of the member's last stop, which alone may be deleted."""

        self.keys = None
        """What the member must have. None: there is no member."""

        self.is_disturbed = False
        """Whether Redis or a user has made files that raftkv-server has not dealt with."""

    def step(self):
        servers = [self.run_redis, self.run_server] * 2 + [self.run_server, self.kill_server, self.run_serve]
        action = self.random.choice([*servers, self.copy_dump, self.change_appendonly])
        print(action.__name__, f"appendonly={self.appendonly}", self.volume.names())
        before = self.volume.redis_files("set-aside").items() - self.last_stop.items()
        action()
        if action not in (self.run_redis, self.copy_dump):
            self.check_kept(content for _, content in before)
        if dump := self.volume.redis_files().get("dump.rdb"):
            self.dumps.append(dump)

    def check_kept(self, contents):
        left = list(self.volume.redis_files("set-aside").values())
        for content in contents:
            assert content in left, "a file is lost"
            left.remove(content)

    def change_appendonly(self):
        self.appendonly = "no" if self.appendonly == "yes" else "yes"

    def copy_dump(self):
        (self.volume / "dump.rdb").write_bytes(dump := self.random.choice(self.dumps))
        self.is_disturbed = True
        return dump

    def write(self, run):
        run("SET", key := b"%d" % self.random.getrandbits(60), 1)
        return key

    def run_redis(self):
        redis = self.volume.redis("--appendonly", self.appendonly).ready()
        self.write(redis)
        self.random.choice([redis.stop, redis.kill])()
        self.is_disturbed = True

    def run_serve(self):
        run = self.volume.serve().ready()
        present = self.volume.redis_files()
        assert not present.items() & self.last_stop.items(), "the file of the last stop is stale"
        assert self.is_disturbed or not present, "a file is stale"
        self.use_member(run, self.keys or set())
        self.random.choice([run.stop, run.kill])()

    def kill_server(self):
        """Kill it at one of the renames and deletions of its start, or else once it serves."""
        expected = self.expected_keys()
        fault = {
            "kind": "kill",
            "at": self.random.randint(1, 4),
            "only": r"(rename|unlink) .*(member$|set-aside|FILES|\.rdb|\.aof)",
        }
        run = self.volume.server("--appendonly", self.appendonly, **fault)
        run.serves()
        run.kill()
        if self.keys is None and (self.volume / "member").exists():
            self.keys, self.is_disturbed = expected, False

    def run_server(self):
        expected = self.expected_keys()
        run = self.volume.server("--appendonly", self.appendonly)
        if not run.serves():
            assert self.is_disturbed, run.output
            self.follow_remedy(run)
            expected = self.expected_keys()
            run = self.volume.server("--appendonly", self.appendonly).ready()
        assert not self.volume.redis_files(), "a file is stale"
        self.is_disturbed = False
        self.use_member(run, expected)
        copied = [self.copy_dump()] if self.random.random() < 0.25 else []
        if self.random.random() < 0.3:
            run.kill()
        else:
            run.stop()
            self.last_stop, self.is_disturbed = self.volume.redis_files(), False
            assert len(self.last_stop) == 1
            assert self.keys_of_redis(self.appendonly) == self.keys
        self.check_kept(copied)

    def follow_remedy(self, run):
        refusal = run.refusal()
        if self.random.random() < 0.4:
            run.follow_remedy(0)
            return
        if "To keep the other data" in refusal:
            run.follow_remedy(1)
            self.keys, self.last_stop = None, {}
        if "--appendonly yes" in refusal:
            self.appendonly = "yes"

    def use_member(self, run, expected):
        assert set(run("KEYS", "*")) == expected
        self.keys, self.last_stop = expected | {self.write(run)}, {}

    def expected_keys(self):
        if self.keys is not None:
            return self.keys
        return self.keys_of_redis("no" if list(self.volume.redis_files()) == ["dump.rdb"] else self.appendonly)

    def keys_of_redis(self, appendonly):
        """Return the keys that Redis loads from a copy of the files."""
        copy = Volume(self.volume.path.with_name("copy"))
        try:
            for name in set(NAMES) & set(self.volume.names()):
                (shutil.copytree if (self.volume / name).is_dir() else shutil.copy)(self.volume / name, copy / name)
            return set(copy.redis("--appendonly", appendonly).ready()("KEYS", "*"))
        finally:
            copy.close()
            shutil.rmtree(copy.path.parent)


@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.deep) for seed in range(1, 20))])
def test_no_file_is_lost_and_none_stays_stale(volume, seed):
    history = History(volume, seed)
    for _ in range(STEPS):
        history.step()
