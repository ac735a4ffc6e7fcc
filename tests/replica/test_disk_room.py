"""Members with full disks: who still gets entries, and which commands go on."""

import pytest

from raftkv.commands.replies import OK, Error
from tests.support.cluster import Cluster


@pytest.mark.slow
def test_a_full_member_takes_entries_when_another_one_is_dead() -> None:
    """Once, the leader counted the dead member, and no entry was ever committed."""
    three = Cluster(voters=3)
    client = three.connect()
    three.replicas[3].disk_room.on_measured(is_enough=False)
    three.advance(1000)
    assert client.ask("SET a 1") == OK
    three.cut_off = {2}
    three.advance(3000)
    refusal = client.ask("SET a 2")
    assert isinstance(refusal, Error)
    assert refusal.text.startswith("MISCONF The disks of too many members are full")
    assert client.ask("DEL a") == 1
    three.cut_off.clear()
    three.advance(1000)
    assert client.ask("SET a 2") == OK
    three.close()
