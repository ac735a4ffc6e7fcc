"""Steps for a release installed with an older chart: upgrades, a change of CA, rollbacks and larger volumes."""

import base64
import json
import tempfile

import pytest
import trustme

from tests.kubernetes.release import PATIENCE_S, get, kubectl, put_certificate, run, wait
from tests.support.charts import CHART
from tests.support.releases import LAST_RELEASE, RELEASES

LAST_CHART = RELEASES[LAST_RELEASE].commit
"""The Makefile builds the image of this commit."""

FORCE = ("--force-replace", "--server-side=false")


def _install_release(db, release):
    """Return the image of this checkout."""
    image, root = db.values["image"], CHART.parents[1]
    with tempfile.NamedTemporaryFile(suffix=".tgz") as chart:
        archive = ("archive", "--prefix=raftkv/", "--output", chart.name, f"{release}:deploy/helm")
        run("git", "-C", root, "-c", f"safe.directory={root}", *archive)
        db.helm("install", chart=chart.name, image=image | {"tag": release})
    db.wait_whole()
    return image


def upgrade_from_release(db, writer):
    image = _install_release(db, LAST_CHART)
    writer.go_on()
    before = _state(db)
    db.helm("upgrade", "--reuse-values", image=image)
    db.wait_whole()
    assert _state(db) == before


def held_upgrade(db, writer):
    """All pods are upgraded, rolled back and upgraded again. Then the upgrade is finalized."""
    image = _install_release(db, LAST_CHART)
    released = _revision(db)
    writer.go_on()

    def verify(stage, tag):
        db.wait_whole()
        assert {pod["spec"]["containers"][0]["image"] for pod in db.pods().values()} == {f"raftkv:{tag}"}
        writer.go_on()
        db.exec(1, "member", "verify", "--at", "localhost:6379")
        print(f"  {stage}: {writer.report()}", flush=True)

    db.helm("upgrade", image=image, holdUpgrade=True)
    verify("held", image["tag"])
    assert "rollback: possible" in db.exec(1, "status", "localhost:6379").stdout

    run("helm", "rollback", db.name, released, "--wait", "--timeout", f"{PATIENCE_S}s")
    verify("rolled back", LAST_CHART)

    db.helm("upgrade")
    verify("held again", image["tag"])
    db.exec(1, "upgrade", "finalize", "--yes", "--at", "localhost:6379")
    verify("finalized", image["tag"])
    assert "rollback: not possible" in db.exec(1, "status", "localhost:6379").stdout


def _state(db):
    return [get(kind, db.name).get("data") for kind in ("secret", "configmap")]


def forced_upgrade(db, writer):
    """First running pods restore the Secret and the ConfigMap, then starting pods."""
    before = _state(db)
    db.helm("upgrade", *FORCE)
    db.delete_pods(1)
    db.wait_whole()
    wait("both are restored", lambda: _state(db) == before)
    print(f"  while the pods run: {writer.report()}", flush=True)

    db.helm("upgrade", replicas=0)
    wait("the pods have ended", lambda: not db.pods())
    db.helm("upgrade", *FORCE)
    assert _state(db) == [None, None]
    db.helm("upgrade", replicas=3)
    db.wait_whole()
    wait("both are restored", lambda: _state(db) == before)
    for ordinal in (1, 2, 3):
        wait("it accepts the password", lambda ordinal=ordinal: db.status(ordinal))


def changed_ca(db, writer):
    put_certificate("issued", trustme.CA(), db.name)
    with pytest.raises(AssertionError, match="would not trust each other"):
        db.helm("upgrade", tls={"existingSecret": "issued"})

    _mount_certificate(db, "issued")
    wait("pod 3 names the problem", lambda: "the TLS handshake fails" in db.log(3))
    assert "kubernetes begin" not in db.log(3)
    assert "the TLS handshake fails" in db.exec(3, "kubernetes", "begin", "--this-member", "--yes", check=False).stderr
    _mount_certificate(db, db.name)
    db.wait_whole()

    both = "".join(base64.b64decode(get("secret", name)["data"]["ca.crt"]).decode() for name in (db.name, "issued"))
    for tls in ({"caBundle": both}, {"caBundle": both, "existingSecret": "issued"}, {"existingSecret": "issued"}):
        db.helm("upgrade", tls=tls)
        db.wait_whole()


def _mount_certificate(db, secret):
    """Change the Secret without the chart's check, as a tool that uses `helm template` does."""
    patch = {"spec": {"template": {"spec": {"volumes": [{"name": "tls", "secret": {"secretName": secret}}]}}}}
    kubectl("patch", "statefulset", db.name, "--field-manager=helm", "--patch", json.dumps(patch))


def changed_user(db, writer):
    db.helm("upgrade", userId=1_000_680_000)
    db.wait_whole()
    assert kubectl("exec", f"{db.name}-1", "--", "id", "-u").stdout == "1000680000\n"


def rollback(db, writer):
    """Uses client-side apply, with which a second rollback cannot clear a refused one."""
    one_group = _revision(db)
    db.helm("upgrade", "--server-side=false", groups=2)
    two_groups, second = _revision(db), db.group(2)
    second.wait_whole()
    db.exec(1, "move", "--db", 0, "--to", 2, "--at", "localhost:6379")
    wait("the group is noted", lambda: get("configmap", db.name)["data"].get("groups") == "1 2")
    before = _uids(second)
    with pytest.raises(AssertionError, match="the cluster has shard 2"):
        run("helm", "rollback", db.name, one_group, "--wait")
    _run_remedy(kubectl("logs", f"job/{db.name}-rollback").stdout)
    assert _revision(db) == two_groups
    db.helm("upgrade")
    run("helm", "rollback", db.name, two_groups, "--wait")
    assert _uids(second) == before


def _run_remedy(error):
    commands = [line for line in str(error).splitlines() if line.startswith("  kubectl")]
    assert commands, error
    for command in commands:
        run("sh", "-c", command)


def _revision(db):
    return json.loads(run("helm", "status", db.name, "--output", "json").stdout)["version"]


def _uids(db):
    return [pod["metadata"]["uid"] for pod in db.pods().values()]


def larger_volumes(db, writer):
    """The lab's volumes are folders, so only the claims change."""
    before = _uids(db)
    with pytest.raises(AssertionError, match="cannot shrink"):
        db.helm("upgrade", storage={"size": "4Gi"})
    with pytest.raises(AssertionError, match="cannot expand volumes from 8Gi") as refusal:
        db.helm("upgrade", storage={"size": "20.5Gi"})
    _run_remedy(refusal.value)
    db.helm("upgrade", storage={"size": "20.5Gi"})
    db.helm("upgrade")  # the API server has changed the unit
    claims = get("pvc", f"--selector=app.kubernetes.io/instance={db.name}")["items"]
    assert {claim["spec"]["resources"]["requests"]["storage"] for claim in claims} == {"20992Mi"}
    db.wait_whole()
    assert _uids(db) == before


MAINTENANCE = (upgrade_from_release, forced_upgrade, changed_ca, changed_user, rollback, larger_volumes)
