"""Faults that an operator plans: restarts, upgrades and new shards."""

from raftkv.redis.engine.versions import NEWEST
from tests.faults.failures import continue_without, offer_leadership
from tests.faults.testbed import SLOW_S, Testbed
from tests.integration.cluster import Member
from tests.support.forked import run_raftkv

FIRST_SHARDED_VERSION = 12
"""The machine version of the first release that has shards."""


def transfer_leader(bed: Testbed) -> None:
    """Ask a member to take over the leadership."""
    offer_leadership(bed.random.choice(list(bed.cluster)))


def restart(bed: Testbed) -> None:
    """Stop and start all members, one after another."""
    for member in bed.cluster:
        _restart(bed, member)
        bed.wait_for_clients()
        bed.log(f"member {member.id} has restarted")


def restart_leader(bed: Testbed) -> None:
    """Stop and start the leader of each shard."""
    for shard in bed.shards:
        _restart(bed, shard.wait_leader())


def upgrade(bed: Testbed) -> bool:
    """Restart one member of --release with this checkout's code. The run lasts until all are upgraded."""
    if outdated := _outdated(bed):
        member = bed.random.choice(outdated)
        bed.count(f"members upgraded from machine version {member.status()['machine_version']}")
        member.checkout = None
        _restart(bed, member)
    if _outdated(bed):
        return True
    wait_until_finalized(bed)
    bed.wait("all members serve JSON", lambda: all(map(_serves_json, bed.cluster)))
    return False


def add_shard(bed: Testbed) -> bool:
    """Start one more shard. Once all members are upgraded, move database 1 there, and kill its leader."""
    cluster = bed.cluster
    if bed.joining in bed.shards:
        return False
    if bed.joining is None:
        bed.joining = cluster.next_group(bed.topology.members)
        bed.give_http_ports(bed.joining)
        bed.enter_context(bed.joining)
    if min(reported(bed, "machine_version")) < FIRST_SHARDED_VERSION:
        has_begun = any((member.data / "CLUSTER").exists() for member in bed.joining)
        assert not has_begun, "the new shard has not waited for the upgrade"
    if _outdated(bed):
        return True
    number = len(cluster.groups) + 1
    cluster.groups = cluster.groups | {number: bed.joining}  # a copy, because other threads iterate over it
    cluster.wait_whole()
    address = f":{cluster.members[1].port}"
    code, output = run_raftkv("move", "--db", 1, "--to", number, "--yes", "--at", address, timeout_s=SLOW_S)
    assert code == 0, output
    if bed.topology.members >= 3:
        continue_without(bed, bed.joining, bed.joining.wait_leader())
    return False


def _serves_json(member: Member) -> bool:
    with member.client() as client:
        return b"extension_json:loaded=1,active=1" in client("INFO", "modules")


def _outdated(bed: Testbed) -> list[Member]:
    return [member for member in bed.cluster if member.checkout]


def wait_until_finalized(bed: Testbed) -> None:
    bed.wait("all members use the new version", lambda: reported(bed, "machine_version_effective") == {NEWEST})
    bed.wait("nothing is pending", lambda: not any(member.status()["versions_pending"] for member in bed.cluster))


def reported(bed: Testbed, field: str) -> set[int]:
    return {member.status()[field] for member in bed.cluster}


def _restart(bed: Testbed, member: Member) -> None:
    bed.stop(member)
    if bed.topology.members >= 3:
        bed.wait_for_clients()
    start_until_ready(bed, member)


def start_until_ready(bed: Testbed, *members: Member) -> None:
    bed.start(*members)
    bed.wait("the started members are ready", lambda: all(map(Member.is_ready, members)), SLOW_S)
