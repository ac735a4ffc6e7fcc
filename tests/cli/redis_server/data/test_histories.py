"""Random histories of one volume: runs of Redis, raftkv-server and `raftkv serve`, with saves, kills, copied dumps,
unpacked archives, failed saves and exports, and changes of `appendonly` and `save`. The test knows nothing of the
record. It only remembers who has written which file, and checks these rules:

1. The dump is the last save of this run. After a failed save there is none, and the old one stays until one succeeds.
2. After raftkv-server has served, Redis has all data or refuses to start.
3. No file of Redis is lost. One of raftkv is lost only to a save, a stop, a start after its stop, or three newer ones.
4. A start succeeds unless Redis or a user has put files there.
5. A stop deletes this run's dump only after an export, and only with `save` points.
6. A dump that is put beside the file of a stop is not ignored.
"""

import re
import shutil
from contextlib import suppress
from random import Random
from typing import NamedTuple

import pytest

from raftkv.import_export.rdb_file import EXPORT_MARK
from tests.cli.redis_server.data.volume import MANIFEST, NAMES, dump_of
from tests.integration.cluster import ReplyError

pytestmark = [pytest.mark.processes, pytest.mark.long]

STEPS = 20


class Archive(NamedTuple):
    content: bytes
    keys: set
    appendonly: str
    file: str


class History:
    def __init__(self, volume, seed):
        self.volume, self.random = volume, Random(seed)
        self.appendonly = "no" if seed % 2 else "yes"
        self.dumps = [dump_of(restored=b"1")]
        self.archives = []
        self.armed = volume.path.with_name("armed")
        """While this file exists, one of the next file operations kills the server."""

        self.lacks = volume.path.with_name("lacks")
        self.saved = None
        """The content of this run's dump, while it has its name."""

        self.last_good = None
        """The content of the dump that a failed save has set aside, until a save succeeds."""

        self.last_stop = {}
        """The file of the member's last stop."""

        self.keys = None
        """What the member must have. None: there is no member."""

        self.is_disturbed = False
        """Whether Redis or a user has made files that raftkv-server has not dealt with."""

    def step(self):
        servers = [self.run_redis, self.run_server] * 2 + [self.run_server, self.kill_server, self.run_serve]
        restores = [self.unpack_archive] * 3 if self.archives and not self.is_disturbed else []
        if self.last_stop and not self.is_disturbed:
            restores += [self.restore_dump] * 4
        action = self.random.choice([*servers, *restores, self.copy_dump, self.change_appendonly])
        print(action.__name__, f"appendonly={self.appendonly}", self.volume.names())
        before = self.volume.redis_files("set-aside").items() - self.last_stop.items()
        action()
        if action not in (self.run_redis, self.copy_dump, self.unpack_archive):
            self.check_kept(content for _, content in before)
        assert self.last_good is None or self.has(self.last_good), "the last good dump is lost"
        if dump := self.volume.redis_files().get("dump.rdb"):
            self.dumps.append(dump)

    def has(self, content):
        return content in self.volume.redis_files("set-aside").values()

    def check_kept(self, contents):
        left = list(self.volume.redis_files("set-aside").values())
        old_dumps = len(list(self.volume.path.glob("set-aside/*.raftkv-*")))
        for content in contents:
            if content in left:
                left.remove(content)
            else:
                assert EXPORT_MARK in content, "a file of Redis is lost"
                assert old_dumps >= 3, "a recent dump is lost"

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
        if self.volume.has_guard:
            assert not self.volume.redis("--appendonly", self.appendonly).serves()
            if self.random.random() < 0.5:
                return
            (self.volume / MANIFEST).unlink()
        redis = self.volume.redis("--appendonly", self.appendonly).ready()
        self.write(redis)
        self.random.choice([redis.stop, redis.kill])()
        self.is_disturbed = True

    def run_serve(self):
        run = self.volume.serve().ready()
        present = self.volume.redis_files()
        assert not present.items() & self.last_stop.items(), "the file of the last stop is stale"
        assert self.is_disturbed or self.volume.has_guard or not present, "a file is stale"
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

    def start_server(self):
        fault = {"kind": "kill", "at": self.random.randint(1, 20), "after": str(self.armed), "lacks": str(self.lacks)}
        return self.volume.server("--appendonly", self.appendonly, **fault)

    def run_server(self):
        expected = self.expected_keys()
        run = self.start_server()
        if not run.serves():
            assert self.is_disturbed, run.output
            self.follow_remedy(run)
            expected = self.expected_keys()
            run = self.start_server().ready()
        self.use_server(run, expected)

    def unpack_archive(self):
        """The user follows the remedies that keep the archive's file."""
        archive = self.random.choice(self.archives)
        self.volume.unpack(archive.content)
        self.appendonly = archive.appendonly
        run = self.start_server()
        if not run.serves() and (other := re.search("and other data in (.*): Redis", run.output)):
            run.follow_remedy(int(archive.file in other[1]))
            run = self.start_server()
        if not run.serves():
            offered = re.findall(r"(?m)^To restore .*/(\S+), with the data", run.refusal(code=3))
            run.follow_remedy(offered.index(archive.file))
            run = self.start_server()
        self.use_server(run.ready(), archive.keys)

    def restore_dump(self):
        """The user puts a dump beside or over the file of a stop, and follows the remedy that keeps the dump."""
        self.copy_dump()
        expected = self.volume.keys_of_redis()
        if self.random.random() < 0.7:
            shutil.rmtree(self.volume / "member")
        run = self.start_server()
        if not run.serves():
            run.follow_remedy(int("To keep the other data" in run.refusal()))
            run = self.start_server()
        self.use_server(run.ready(), expected)

    def use_server(self, run, expected):
        assert not self.volume.redis_files(), "a file is stale"
        self.is_disturbed = False
        self.use_member(run, expected)
        copied, self.saved = [], None
        for action in self.random.choices(["save", "fail", "fetch", "copy"], [4, 2, 1, 1], k=self.random.randrange(4)):
            print(f"  {action}")
            if action in ("save", "fail"):
                self.save(run) if action == "save" else self.fail_to_save(run)
                self.check_kept(copied)
                copied = []
            else:
                run.fetch(self.volume / "dump.rdb") if action == "fetch" else self.copy_dump()
                copied, self.saved = [(self.volume / "dump.rdb").read_bytes()], None
            self.is_disturbed = any(EXPORT_MARK not in each for each in copied)
            self.keys = self.keys | {self.write(run)}
        self.end_server(run)
        self.check_kept(copied)

    def save(self, run):
        run("SAVE")
        self.saved, self.last_good = (self.volume / "dump.rdb").read_bytes(), None
        assert self.volume.keys_of_redis() == self.keys
        self.archives.append(Archive(self.volume.archive(), self.keys, self.appendonly, "dump.rdb"))

    def fail_to_save(self, run):
        self.lacks.write_text("memory")
        run.failed_save()
        self.lacks.unlink()
        assert not self.volume.redis_files(), "a job would copy an old dump"
        self.saved, self.last_good = None, self.saved or self.last_good

    def end_server(self, run):
        ends = ["stop", "kill", "failed stop", "killed stop", "killed save", "killed failed save"]
        [end], has_points = self.random.choices(ends, [4, 1, 1, 1, 1, 1]), self.random.random() < 0.6
        print(f"  {end}, {has_points=}")
        if not has_points:
            run("CONFIG", "SET", "save", "")
        if "failed" in end:
            self.lacks.write_text("export" if end == "failed stop" else "memory")
        if end.startswith("killed"):
            self.armed.touch()
        if end.endswith("save"):
            with suppress(OSError, ReplyError):
                run("SAVE")
        is_complete = end.endswith("stop") and run.terminate() == 0 and end != "failed stop"
        assert is_complete or end != "stop", run.output
        run.kill()
        self.armed.unlink(missing_ok=True)
        self.lacks.unlink(missing_ok=True)
        may_replace = end == "killed save" or (end.endswith("stop") and has_points)
        if self.saved and not self.has(self.saved):
            assert may_replace, "a dump that Redis would keep is lost"
            assert self.volume.redis_files(), "the dump is lost, and nothing has replaced it"
        if end == "killed save" and self.volume.redis_files():
            self.last_good = None
        if run.events("redis_file_writing"):
            self.last_stop, self.is_disturbed = self.volume.redis_files(), False
        if is_complete:
            [file] = self.last_stop
            self.archives.append(Archive(self.volume.archive(), self.keys, self.appendonly, file))
        assert self.keys_of_redis(self.appendonly) in ([self.keys] if is_complete else [self.keys, None])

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
        return self.volume.keys_of_redis("--appendonly", appendonly, names=NAMES)


@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.deep) for seed in range(1, 20))])
def test_the_rules_hold(volume, seed):
    history = History(volume, seed)
    for _ in range(STEPS):
        history.step()
