"""Renamed fields at real members and in restores, and `raftkv check-code` on their files."""

import re
import shutil
from pathlib import Path
from typing import NamedTuple

import pytest

from raftkv.errors import InvalidRequest
from raftkv.testing import check_code
from tests.integration.cluster import Cluster
from tests.support.archives import restored, wait_archived
from tests.support.edited_schemas import (
    JOBS,
    MIGRATING_JOBS,
    MIGRATING_WALLET,
    ONE_ACCOUNT,
    RENAMES,
    TWO_JOBS,
    edited,
    imported,
)
from tests.support.forked import run_raftkv

pytestmark = pytest.mark.long

RENAMED_FIELDS = ["new version", "same version", "plain field", "nested field"]
SOURCES = ["killed", "stopped", "archive", "backup"]


class Written(NamedTuple):
    """`directory` has the `SOURCES`. `cluster` is stopped."""

    directory: Path
    cluster: Cluster


@pytest.fixture(scope="module")
def code(tmp_path_factory):
    """Saves source text as a module, and returns the flags that load it."""
    directory = tmp_path_factory.mktemp("code")

    def save(source):
        module = f"user_code_{len(list(directory.iterdir()))}"
        (directory / f"{module}.py").write_text(source)
        return ("--machine", f"{module}:Jobs") if "class Jobs" in source else ("--extension", f"{module}:wallet")

    with pytest.MonkeyPatch.context() as patch:
        patch.chdir(directory)
        yield save


def write(directory, workload, flags):
    cluster = Cluster(directory, 1, "--snapshot-idle-bytes-max", "0")
    member = cluster.members[1]
    options = [f"--{name}={value}" for name, value in workload.settings.items()]
    try:
        member.start(*flags, *options, "--backup-directory", str(directory / "archive"), "--backup-log-every", "1s")
        wait_archived(cluster.wait_leader())
        with member.client() as client:
            for line in workload.writes:
                client(*line.split())
        wait_archived(member)
        member.kill()
        shutil.copytree(member.data, directory / "killed")
        member.start(*flags)
        cluster.wait_leader()
        status, output = run_raftkv("backup", f":{member.port}", directory / "backup")
        assert status == 0, output
        assert member.terminate() == 0
        shutil.copytree(member.data, directory / "stopped")
    finally:
        member.kill()
    return Written(directory, cluster)


@pytest.fixture(scope="module")
def written(tmp_path_factory, code):
    """By the source of the workload."""
    return {
        each.source: write(tmp_path_factory.mktemp("data"), each, code(each.source)) for each in (TWO_JOBS, ONE_ACCOUNT)
    }


@pytest.mark.parametrize("source", ["killed", "stopped"])
@pytest.mark.parametrize("name", RENAMED_FIELDS)
def test_a_member_refuses_a_rename_and_its_remedy_keeps_the_data(written, code, name, source):
    rename = RENAMES[name]
    directory, cluster = written[rename.workload.source]
    member = cluster.members[1]
    shutil.rmtree(member.data)
    shutil.copytree(directory / source, member.data)
    try:
        member.start(*code(rename.undeclared))
        assert member.wait_exit() == 3
        assert rename.remedy in member.log_text().replace("\\", "")[-1500:]
        member.start(*code(rename.declared))
        with cluster.wait_leader().client() as client:
            assert client(*rename.workload.read.split()) == rename.workload.expected
    finally:
        member.kill()


@pytest.mark.parametrize("source", ["archive", "backup"])
@pytest.mark.parametrize("name", RENAMED_FIELDS)
def test_a_restore_refuses_a_rename_and_its_remedy_keeps_the_data(tmp_path, written, code, name, source):
    rename = RENAMES[name]
    path = written[rename.workload.source].directory / source
    status, output = run_raftkv("restore", path, "--data", tmp_path / "refused", *code(rename.undeclared))
    assert status != 0
    assert rename.remedy in output
    flags = code(rename.declared)
    with restored(tmp_path / "new", path, *flags, serve=flags) as client:
        assert client(*rename.workload.read.split()) == rename.workload.expected


# ---- check-code


def checked(written, name, source):
    module = imported(source)
    if "class Jobs" in source:
        return check_code(written[JOBS].directory / name, module.Jobs)
    return check_code(written[ONE_ACCOUNT.source].directory / name, extensions=[module.wallet])


def files_of(written):
    paths = (path for each in written.values() for path in each.directory.rglob("*"))
    return {path: (path.stat().st_mtime_ns, path.stat().st_size) for path in paths}


@pytest.mark.parametrize("name", SOURCES)
def test_the_check_tells_safe_from_unsafe_code_and_changes_nothing(written, name):
    before = files_of(written)
    for source in (MIGRATING_JOBS, MIGRATING_WALLET, *(each.declared for each in RENAMES.values())):
        lacks_entries_to_compare = name == "backup" and "class Jobs" not in source
        assert len(checked(written, name, source)) == lacks_entries_to_compare
    unsafe = {each.undeclared: each.remedy for each in RENAMES.values()}
    unsafe[edited(MIGRATING_JOBS, {"+= 100": "//= 0"})] = "ZeroDivisionError"
    unsafe[edited(MIGRATING_WALLET, {"* 10": "// 0"})] = "'ann' raises ZeroDivisionError"
    for source, reason in unsafe.items():
        with pytest.raises(AssertionError, match=re.escape(reason)):
            checked(written, name, source)
    assert files_of(written) == before


@pytest.mark.parametrize("name", SOURCES)
def test_changed_logic_of_a_machine_is_safe(written, name):
    assert not checked(written, name, edited(JOBS, {'"done"': '"finished"'}))


def test_the_check_finds_changed_logic_of_an_extension_even_before_the_last_snapshot(written):
    source = edited(ONE_ACCOUNT.source, {"+= amount": "+= 2 * amount"})
    for name in ("killed", "archive"):
        with pytest.raises(AssertionError, match=r"changes the result of wallet\.add"):
            checked(written, name, source)
    [warning] = checked(written, "stopped", source)
    assert "changes the result of wallet.add" in warning


def test_the_check_refuses_other_data(written):
    with pytest.raises(InvalidRequest, match="neither an archive nor"):
        check_code(written[JOBS].directory / "stopped/snapshots")
    with pytest.raises(InvalidRequest, match="--machine"):
        check_code(written[JOBS].directory / "stopped")


def test_the_command_prints_its_verdict(written, code):
    archive = written[JOBS].directory / "archive"
    for source, expected, verdict in ((MIGRATING_JOBS, 0, "Safe:"), (RENAMES["option"].undeclared, 1, "NOT SAFE")):
        status, output = run_raftkv("check-code", archive, *code(source))
        assert (status, verdict in output) == (expected, True), output
