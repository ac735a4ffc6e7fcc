"""Settings that differ between members and shards."""

import pytest

from raftkv import config
from raftkv.health.agreement import compared_values
from raftkv.health.problems import assess
from raftkv.settings import SETTINGS
from tests.support.problem_cases import INFO, report

COMMON = {"backup-directory": "/archive", "backup-encrypt-to": "age1a,age1b"}


def problems(members, flag, text):
    def info(member):
        flags = COMMON | ({flag: text} if member in members else {})
        return INFO | compared_values(config.load(None, {}, flags))

    return assess([report(member, info(member)) for member in range(1, 7)]).problems


@pytest.mark.parametrize(
    ("members", "flag", "text", "groups"),
    [
        ([4, 5, 6], "backup-encrypt-to", "", [2]),
        ([1], "backup-encrypt-to", "age1a", [1]),
        ([4, 5, 6], "backup-directory", "/elsewhere", [2]),
        ([4, 5, 6], "redis-notify-keyspace-events", "KEA", [2]),
        ([5], "raft-lease-drift-percent-max", "10", [2]),
        ([5], "redis-memory-bytes-max", "1000000000", [2]),
        ([4, 5, 6], "redis-memory-bytes-max", "1000000000", []),
        ([5], "backup-encrypt-to", "age1b age1a", []),
        ([5], "backup-directory", "/archive/", []),
        ([5], "backup-directory", "", []),
        ([5], "backup-every", "24h", []),
        ([5], "raft-election-timeout-ms-min", "500", []),
    ],
)
def test_which_group_has_the_problem(members, flag, text, groups):
    assert [each.group for each in problems(members, flag, text)] == groups


def test_the_problem_names_values_and_members_but_no_password():
    [problem] = problems([4, 6], "client-requirepass", "secret")
    assert problem.text.endswith("client.requirepass is '(hidden)' at members 4, 6 and '' at member 5")


def test_every_setting_that_config_set_replicates_is_compared():
    assert all(each.same_in for each in SETTINGS if each.set_for == "cluster")
