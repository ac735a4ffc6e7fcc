"""What a member says at its start about files that others can use, or that it cannot use."""

import os
from pathlib import Path

import pytest

import raftkv
from raftkv.errors import ConfigError, StorageFailed
from tests.integration.cluster import Cluster
from tests.support.certificates import CertificateAuthority

SMALL = {"storage.fsync": "off", "storage.segment_bytes": 65536}


async def start(data: Path, **settings: object) -> None:
    async with raftkv.open_server(data=data, settings=SMALL | settings):
        pass


@pytest.mark.slow
async def test_exposed_files_are_a_warning(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    data, users, audit = tmp_path / "data", tmp_path / "users.acl", tmp_path / "audit.log"
    settings = {name.replace("_", ".", 1): value for name, value in CertificateAuthority(tmp_path).flags().items()}
    settings |= {"client.users_file": str(users), "audit.file": str(audit)}
    data.mkdir()
    users.write_text("user default on nopass\n")
    audit.touch()
    modes = {data: 0o777, users: 0o644, audit: 0o666, Path(settings["tls.cert_file"]): 0o604}
    for path, mode in modes.items():
        os.chmod(path, mode)
    await start(data, **settings)
    for path, mode in modes.items():
        assert f"{path} (mode {mode:o})" in caplog.text
        os.chmod(path, 0o755 if path == data else 0o640)
    caplog.clear()
    await start(data, **settings)
    assert "file_exposed" not in caplog.text


@pytest.mark.long
def test_an_exposed_settings_file_is_a_warning(tmp_path: Path) -> None:
    file = tmp_path / "raftkv.toml"
    file.touch()
    file.chmod(0o666)
    with Cluster(tmp_path, 1, "--config", str(file)) as cluster:
        assert f"can change {file} (mode 666)" in cluster.members[1].log_text()


async def test_an_audit_trail_that_cannot_be_written_stops_the_start(tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "pipe")
    for path in (tmp_path / "missing" / "audit.log", tmp_path, tmp_path / "pipe"):
        with pytest.raises(ConfigError, match=r"audit\.file = .*cannot be written"):
            await start(tmp_path / "data", **{"audit.file": str(path)})


async def test_the_audit_trail_may_be_in_a_new_data_directory(tmp_path: Path) -> None:
    file = tmp_path / "data" / "audit.log"
    await start(file.parent, **{"audit.file": str(file)})
    assert file.stat().st_mode & 0o777 == 0o600


async def test_a_member_does_not_write_through_links(tmp_path: Path) -> None:
    data, other = tmp_path / "data", tmp_path / "other"
    data.mkdir()
    other.write_text("precious")
    (data / "APPLYING").symlink_to(other)
    await start(data)
    (data / "LOCK").unlink()
    (data / "LOCK").symlink_to(other)
    with pytest.raises(StorageFailed, match="LOCK is a symbolic link"):
        await start(data)
    assert other.read_text() == "precious"
