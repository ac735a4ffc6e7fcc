"""SYNC and its relatives, as far as no file is needed. tests/integration/test_migration.py makes real copies."""

from collections.abc import Callable

from raftkv.commands.replies import OK, Error
from tests.support.cluster import Cluster


def test_a_redis_cannot_be_a_replica(make_cluster: Callable[..., Cluster]) -> None:
    """It is told so, and its connection ends. Otherwise it would ask for a copy again and again."""
    cluster = make_cluster()
    for command in ("REPLCONF listening-port 6379", "PSYNC ? -1"):
        client = cluster.connect()
        reply = client.ask(command)
        assert isinstance(reply, Error)
        assert "cannot be a replica" in reply.text
        assert client.is_closed


def test_the_keys_of_one_group_are_not_given_as_all(make_cluster: Callable[..., Cluster]) -> None:
    cluster = make_cluster(voters=1, client_routing="redirect")
    cluster.add_group(2, [2])
    for member in (1, 2):
        assert "use raftkv export" in cluster.connect(at=member).ask("SYNC").text
    assert cluster.connect(at=1).ask("SET b 1") == OK
    # A node of Redis Cluster answers for its own slots, too.
    for command, none in (("COUNTKEYSINSLOT 3300", 0), ("GETKEYSINSLOT 3300 1", []), ("SLOT-STATS SLOTSRANGE 1 1", [])):
        assert cluster.connect(at=2).ask(f"CLUSTER {command}") == none
    assert cluster.connect(at=1).ask("CLUSTER COUNTKEYSINSLOT 3300") == 1


def test_what_redis_cli_says_before_sync(make_cluster: Callable[..., Cluster]) -> None:
    client = make_cluster().connect()
    assert client.ask("REPLCONF capa eof") == OK
    assert client.ask("REPLCONF rdb-only 1") == OK
    assert client.ask("REPLCONF rdb-filter-only functions") == OK
    assert isinstance(client.ask("REPLCONF rdb-filter-only keys"), Error)
