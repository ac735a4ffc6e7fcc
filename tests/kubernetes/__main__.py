"""``make test-kubernetes [ARGS="STEP..."]``: the chart in a real Kubernetes. This program runs in the lab's network.

The release "db" goes through daily life, while one client writes through its Service. The release "lost" loses most of
its volumes, again and again. It has an encrypted archive in S3, and a certificate from outside. The release "old" has
the steps of `maintenance.py`, and "n" is a subchart.
"""

import json
import os
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from pathlib import Path

import pyrage
import pytest
import redis
import trustme

from tests.kubernetes.maintenance import MAINTENANCE, held_upgrade, upgrade_from_release
from tests.kubernetes.release import Release, Writer, get, kubectl, put_certificate, put_secret, run, wait
from tests.support.charts import write_parent_chart
from tests.support.s3 import S3Server

NODE = "10.244.0.1"
MEMORY = {"requests": {"memory": "64Mi"}, "limits": {"memory": "256Mi"}}


# ---- daily life


def install(db, writer):
    assert "redis://db.default.svc:6379" in db.helm("install")
    db.wait_whole()
    with db.client(password="wrong") as stranger, pytest.raises(redis.AuthenticationError):
        stranger.ping()
    assert "leader" in db.exec(2, "status", "localhost:6379").stdout
    assert "so the cluster works" in db.exec(1, "kubernetes", "begin", "--empty", "--yes", check=False).stderr


def lost_volumes(db, writer):
    for ordinal in (1, 2, 3):
        old = db.status(ordinal)["id"]
        db.lose_volumes(ordinal)
        wait("the member is replaced", lambda old=old: old not in (db.status() or {"voters": [old]})["voters"])
        db.wait_whole()


def scaling(db, writer):
    db.helm("upgrade", replicas=5)
    db.wait_whole(5)
    kubectl("scale", "statefulset", "db", "--replicas", 1)
    db.wait_whole(1)
    writer.go_on()
    db.helm("upgrade", "--force-conflicts", replicas=3)
    db.wait_whole(3)


def eviction(db, writer):
    """Pod 3 is evicted before anybody has noticed that pod 1 is frozen. Then the budget protects pod 2."""

    def evict(pod):
        body = json.dumps({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}})
        path = f"/api/v1/namespaces/default/pods/{pod}/eviction"
        return kubectl("create", "--raw", path, "--filename", "-", stdin=body, check=False).stderr

    evicted = db.pods()[3]["metadata"]["uid"]
    wait("the budget allows an eviction", lambda: get("pdb", "db")["status"]["disruptionsAllowed"])
    with db.frozen(1):
        assert not evict("db-3")
        assert "disruption budget" in evict("db-2")
        writer.go_on(500)
        assert db.pods()[3]["metadata"]["uid"] == evicted
    wait("pod 3 is made anew", lambda: db.pods().get(3, {"metadata": {"uid": evicted}})["metadata"]["uid"] != evicted)
    db.wait_whole()


def rolling_update(db, writer):
    """An update ignores the budget. It begins with pod 3, which stays while pod 1 is frozen."""
    password, first = db.password(), db.pods()[3]["metadata"]["uid"]
    with ThreadPoolExecutor() as threads, db.frozen(1):
        upgrade = threads.submit(db.helm, "upgrade", settings={"client.clients_max": 1234})
        wait("pod 3 is to stop", lambda: "deletionTimestamp" in db.pods()[3]["metadata"])
        writer.go_on(500)
        assert db.pods()[3]["metadata"]["uid"] == first
    upgrade.result()
    db.wait_whole()
    assert db.password() == password
    for ordinal in (1, 2, 3):
        assert wait("it answers", lambda at=ordinal: _config(db, at, "maxclients")) == "1234"


def _config(release, ordinal, name):
    with suppress(redis.RedisError), release.client(ordinal) as client:
        return client.config_get(name)[name]


def all_pods_deleted(db, writer):
    db.delete_pods(1, 2, 3)
    db.wait_whole()


def changed_password(db, writer):
    """The Secret gets another password, and is rolled back. The first pod that restarts changes it for all."""
    before = db.password()
    for password in ("another one", before):
        kubectl("patch", "secret", db.name, "--patch", json.dumps({"stringData": {"password": password}}))
        for ordinal in (3, 2, 1):
            db.delete_pods(ordinal)
            db.wait_whole()
    with db.client(password="another one") as stranger, pytest.raises(redis.AuthenticationError):
        stranger.ping()


def full_memory(db, writer):
    """The lab ignores the limits of containers, so the automatic limit is far away."""
    assert wait("it answers", lambda: _config(db, None, "maxmemory")) == "0"
    assert _config(db, None, "redis-memory-percent-max") == "50"
    with db.client() as client:
        client.config_set("maxmemory", 128 << 20)
        with pytest.raises(redis.OutOfMemoryError):  # noqa: PT012
            for number in range(400):
                client.set(f"large:{number}", bytes(500_000))
        client.delete(*(f"large:{number}" for number in range(400)))
        client.config_set("maxmemory", 0)


def second_group(db, writer):
    """Group 2 comes, gets database 1, goes through daily life and a disaster, and goes. No pod of group 1 restarts."""

    def first_pods():
        return [(pod["metadata"]["uid"], pod["status"]["containerStatuses"]) for pod in db.pods().values()]

    before, second = first_pods(), db.group(2)
    assert "raftkv move --db 1 --to 2" in db.helm("upgrade", groups=2)
    second.wait_whole()
    db.exec(1, "move", "--db", 1, "--to", 2, "--at", "localhost:6379")
    print(f"  group 2 begins: {writer.report()}", flush=True)

    other = Writer(db, 1)
    other.go_on()
    second.delete_pods(next(ordinal for ordinal in (1, 2, 3) if second.status(ordinal)["role"] == "leader"))
    second.wait_whole()
    print(f"  its leader's pod is deleted, database 1: {other.report()}", flush=True)
    old = second.status(1)["id"]
    second.lose_volumes(1)
    wait("the member is replaced", lambda: old not in (second.status(2) or {"voters": [old]})["voters"])
    second.wait_whole()
    print(f"  it loses a volume, database 1: {other.report()}", flush=True)
    for count in (2, 3):
        kubectl("scale", "statefulset", "db-group2", "--replicas", count)
        second.wait_whole(count)
    print(f"  it is scaled to 2 and to 3, database 1: {other.report()}", flush=True)
    other.stop()
    print(f"  all this, database 0: {writer.report()}", flush=True)

    second.lose_volumes(1, 2)
    wait("its log names the way on", lambda: "begin --this-member" in second.log(3))
    assert (second.ready(), db.ready()) == (set(), {1, 2, 3})
    assert "other shards" in second.exec(3, "kubernetes", "begin", "--empty", "--yes", check=False).stderr
    second.exec(3, "kubernetes", "begin", "--this-member", "--yes")
    second.wait_whole()
    with db.client(1, db=1) as client:
        assert client.exists(*(f"key:{number}" for number in other.acknowledged)) == len(other.acknowledged)
        client.flushdb()
    print(f"  it loses two volumes, and its survivor goes on, database 0: {writer.report()}", flush=True)

    with pytest.raises(AssertionError, match="the cluster has shard 2"):
        db.helm("upgrade", groups=1)
    db.exec(1, "move", "--db", 1, "--to", 1, "--at", "localhost:6379")
    db.exec(1, "shard", "remove", 2, "--at", "localhost:6379")
    wait("the removal is noted", lambda: get("configmap", "db")["data"]["groups"] == "1")
    db.helm("upgrade", groups=1)
    wait("its pods have ended", lambda: not second.pods())
    assert first_pods() == before


DAILY = (
    install,
    lost_volumes,
    scaling,
    eviction,
    rolling_update,
    all_pods_deleted,
    changed_password,
    second_group,
    full_memory,
)


# ---- as a subchart


def subchart(db, writer):
    """YAML reads the release's name as false, the user's Secret has that name, and the image does not know the user."""
    put_secret(db.name, {"password": "from the parent"})
    with tempfile.TemporaryDirectory() as directory:
        write_parent_chart(Path(directory))
        values = db.values | {"enabled": True, "existingSecret": db.name, "userId": 1_000_680_000}
        db.helm("install", chart=directory, raftkv=values)
    db.wait_whole()
    assert list(get("secret", db.name)["data"]) == ["password"]
    assert "leader" in db.exec(2, "status", "localhost:6379").stdout
    db.delete_pods(1)
    db.wait_whole()


# ---- most volumes lost


class Lost(Release):
    def __init__(self):
        self.key, self._authority = pyrage.x25519.Identity.generate(), trustme.CA()
        put_secret("s3", {name: value for name, value in os.environ.items() if name.startswith("AWS_")})
        self.put_certificate()
        backup = {"url": "s3://backups/lost", "existingSecret": "s3", "encryptTo": str(self.key.to_public())}
        values = {"backup": backup, "tls": {"existingSecret": "certificate"}, "settings": {"backup.log_every": "1s"}}
        super().__init__("lost", {"resources": MEMORY, **values})
        self.helm("install")

    def put_certificate(self):
        put_certificate("certificate", self._authority, "lost")

    def command(self, *argv):
        def answered():
            with suppress(redis.RedisError), self.client() as client:
                return [client.execute_command(*argv)]

        return wait(f"{argv} is answered", answered)[0]

    def lose(self, *ordinals):
        """Write a mark, and lose the volumes when the archive has it. Return the mark, and the cluster's id."""
        self.wait_whole()
        mark, written_s = os.urandom(8).hex(), time.time()
        self.command("SET", "mark", mark)
        wait("the archive has it", lambda: self.command("INFO")["backup_safe_time"] > written_s + 2)
        cluster_id = self.status()["cluster_id"]
        self.lose_volumes(*ordinals)
        for ordinal in (1, 2, 3):
            wait("its log names the ways on", lambda ordinal=ordinal: "begin --empty" in self.log(ordinal))
        assert not self.ready()
        return mark, cluster_id

    def begin(self, ordinal, *flags, **options):
        return self.exec(ordinal, "kubernetes", "begin", "--yes", *flags, **options)

    def restore(self, ordinal, cluster_id):
        """Each new cluster has a folder of its own. If there are several, the error names them."""
        flags, key = ("--key-file", "/dev/stdin", "--from"), f"{self.key}\n"
        tried = self.begin(ordinal, *flags, "s3://backups/lost", stdin=key, check=False)
        if tried.returncode:
            folders = [word.rstrip(":") for word in tried.stderr.split() if cluster_id in word]
            assert len(folders) == 1, tried.stderr
            self.begin(ordinal, *flags, folders[0], stdin=key)

    def check(self, mark):
        self.wait_whole()
        assert self.command("GET", "mark") == mark


def renewed_certificate(lost):
    lost.put_certificate()
    for ordinal in (1, 2, 3):
        wait("the certificate is in force", lambda ordinal=ordinal: "certificate_in_force" in lost.log(ordinal))
    lost.delete_pods(2)
    lost.wait_whole()


def two_lost_survivor(lost):
    mark, _ = lost.lose(1, 2)
    assert "lost-3 has more data" in lost.begin(1, "--this-member", check=False).stderr
    lost.begin(3, "--this-member")
    lost.check(mark)


def two_lost_archive(lost):
    mark, cluster_id = lost.lose(2, 3)
    lost.restore(2, cluster_id)
    lost.check(mark)


def two_lost_empty(lost):
    lost.lose(1, 3)
    assert "GIVEN UP: the data of lost-2" in lost.begin(1, "--empty").stdout
    lost.check(None)


def all_lost_archive(lost):
    mark, cluster_id = lost.lose(1, 2, 3)
    assert "this pod has no data" in lost.begin(1, "--this-member", check=False).stderr
    lost.restore(1, cluster_id)
    lost.check(mark)


def all_lost_empty(lost):
    lost.lose(1, 2, 3)
    lost.begin(3, "--empty")
    lost.check(None)


DISASTERS = (renewed_certificate, two_lost_survivor, two_lost_archive, two_lost_empty, all_lost_archive, all_lost_empty)


def timed(step, *arguments, report=lambda: "passed"):
    began = time.monotonic()
    step(*arguments)
    print(f"{step.__name__} ({time.monotonic() - began:.0f} s): {report()}", flush=True)


def live(name, first_step, steps):
    db = Release(name, {"resources": MEMORY})
    writer = Writer(db)
    for step in dict.fromkeys([first_step, *steps]):
        timed(step, db, writer, report=writer.report)
    writer.stop()
    timed(uninstall, db)


def uninstall(release):
    run("helm", "uninstall", release.name, "--wait")
    wait("the pods have ended", lambda: not release.pods())


def lose(steps):
    with tempfile.TemporaryDirectory() as directory, S3Server(directory, NODE):
        lost = Lost()
        for step in steps:
            timed(step, lost)


def main(names):
    stories = {
        DAILY: partial(live, "db", install),
        MAINTENANCE: partial(live, "old", upgrade_from_release),
        (held_upgrade,): partial(live, "held", held_upgrade),
        (subchart,): partial(live, "n", subchart),
        DISASTERS: lose,
    }
    known = [step.__name__ for steps in stories for step in steps]
    if set(names) - set(known):
        sys.exit(f"the steps are: {' '.join(known)}")
    kubectl("label", "--overwrite", "namespace", "default", "pod-security.kubernetes.io/enforce=restricted")
    try:
        for steps, go_through in stories.items():
            if chosen := [step for step in steps if step.__name__ in (names or known)]:
                go_through(chosen)
    except Exception:
        print(kubectl("get", "pods").stdout)
        print(kubectl("logs", "--selector=app.kubernetes.io/name", "--prefix", "--ignore-errors", check=False).stdout)
        raise


if __name__ == "__main__":
    main(sys.argv[1:])
