"""Real members of which only some have `backup.encrypt_to`."""

import pytest

from tests.integration.cluster import wait_until
from tests.integration.groups import PATIENCE_S, GroupedCluster
from tests.support.archives import flags, persistence, raftkv, wait_archived
from tests.support.forked import run_raftkv
from tests.support.keys import new_key

pytestmark = [pytest.mark.processes, pytest.mark.long]


def test_members_without_the_key_write_no_plaintext(tmp_path):
    archive = tmp_path / "archive"
    cluster = GroupedCluster(tmp_path, (2, 1), *flags(archive))
    _, encrypting, other_shard = cluster
    encrypting.env["RAFTKV_BACKUP_ENCRYPT_TO"] = new_key(tmp_path / "key")

    def plaintext():
        return [*archive.rglob("*.backup"), *archive.rglob("*.log")]

    with cluster:
        wait_archived(encrypting)
        wait_until("shard 2 tries", lambda: plaintext() or persistence(other_shard).get("backup_problem"), PATIENCE_S)
        assert not plaintext()
        at = f":{encrypting.port}"
        assert "backup.encrypt_to" in raftkv("spread", "--db", 0, "--watch-seconds", 0, "--at", at, code=2)
        _, output = run_raftkv("status", "--json", at)
        assert '"kind": "settings_differ"' in output
