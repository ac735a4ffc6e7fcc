"""Each reason of /readyz tells a proxy either to drain the member's connections, or to close them."""

import inspect
import re
from contextlib import closing
from itertools import combinations
from pathlib import Path
from types import SimpleNamespace

import msgspec
import pytest

import raftkv
from raftkv.health.problems import STALLED_MS
from raftkv.runtime.joining.cluster_setup import ClusterSetup
from raftkv.web import readiness
from raftkv.web.readiness import why_unready
from tests.support.cluster import Cluster

REASONS = [
    ("drain", "this member is stopping", {"is_stopping": True}),
    ("close", "this member belongs to no cluster yet", {"cluster_id": ""}),
    ("close", "this member is fenced", {"fenced": "its shard was removed"}),
    ("close", "this member knows no leader", {"leader_id": None}),
    ("drain", "this member has not caught up with the leader yet", {"has_caught_up": False}),
    ("drain", "this member has not compared its data with the other members yet", {"has_compared": False}),
    ("close", "the data of this member differs from that of a majority", {"is_outvoted": True}),
    ("drain", "this member is still joining", {"is_joining": True}),
    ("close", "this member does not belong to the cluster", {"member_id": 9}),
    ("close", "this member's shard has not got the users and settings from shard 1 yet", {"are_several": True}),
    ("drain", "the disk of this member is full", {"has_disk_room": False}),
    ("drain", "the disk of this member is stalled", {"disk_stalled_ms": STALLED_MS}),
    ("drain", "this member is 10001 entries behind", {"commit": 10_002, "applied": 1}),
    ("drain", "this member applies entries too slowly", {"stays_behind": True}),
    ("drain", "this member lacks the newest ACL change", {"has_outdated_users": True}),
    ("drain", "this member is still building its indexes", {"has_loaded_views": lambda: False}),
]
"""The header, the text, and the cause. The first text that applies is shown."""


@pytest.fixture(scope="module")
def follower_with():
    """Makes one object that stands for the front end of a healthy follower and for its parts, with some changes."""
    with closing(Cluster(voters=3)) as cluster:
        healthy = msgspec.structs.asdict(cluster.replicas[2].status())
    healthy |= {"is_stopping": False, "is_joining": False, "cluster_id": "id", "cluster_setup": ClusterSetup}
    healthy |= {"fenced": "", "are_several": False, "table": None, "has_loaded_views": lambda: True}

    def make(changes):
        member = SimpleNamespace(**healthy | changes, status=lambda: member)
        member.replica = member.groups = member.procedures = member
        return member

    return make


def test_each_reason_is_classified(follower_with):
    assert why_unready(follower_with({})) is None
    for connections, text, cause in REASONS:
        assert why_unready(follower_with(cause)) == (connections, text)
    assert len(re.findall(r'Unready\("\w+", (?!reasons)', inspect.getsource(readiness))) == len(REASONS)


def test_any_reason_to_close_wins(follower_with):
    for (first, text, cause), (second, _, other_cause) in combinations(REASONS, 2):
        connections = "close" if "close" in (first, second) else "drain"
        assert why_unready(follower_with(cause | other_cause)) == (connections, text)


def test_indexes_count_as_built_only_after_catching_up(follower_with):
    assert why_unready(follower_with({"has_caught_up": False, "has_loaded_views": pytest.fail}))


def test_health_checks_is_used_only_while_no_client_is_served():
    """It always says "close"."""
    source = "".join(path.read_text("utf-8") for path in Path(raftkv.__file__).parent.rglob("*.py"))
    assert set(re.findall(r'with health_checks\([^"]*"(.*?)"', source)) == {
        "this pod waits before its member starts: see its log",
        "this member is looking for its cluster",
        "a command works on the data of this member",
        "this member is loading its data",
        "this member is replaying its log",
        "this member is loading the leader's snapshot",
    }
