"""Users of raftkv 0.5.0 keep FT.DROPINDEX and FT._LIST, and nobody else gains them."""

import pytest

from raftkv.acl.old_categories import with_grants
from raftkv.acl.rules import user_of
from tests.faults.topology import check_out
from tests.integration.cluster import wait_until
from tests.integration.groups import GroupedCluster
from tests.integration.old_data import answer
from tests.support.forked import run_raftkv
from tests.support.releases import restart_all_with, use_release


@pytest.mark.parametrize(
    ("rules", "granted"),
    [
        (b"+@all", b"+@all"),
        (b"+@all -@dangerous", b"+@all -@dangerous +ft.dropindex"),
        (b"+@read -@admin -@dangerous", b"+@read -@admin -@dangerous +ft._list"),
        (b"+@all -ft.dropindex -@dangerous", b"+@all -ft.dropindex -@dangerous"),
        (b"+@all -@search -@admin", b"+@all -@search -@admin"),
        (b"+ft.dropindex|i -@dangerous", b"-@dangerous +ft.dropindex|i"),
        (b"~* +get (~a* +@write -@dangerous)", b"~* +get (~a* +@write -@dangerous +ft.dropindex)"),
        (b"+@admin", b"+@admin"),
    ],
)
def test_a_selector_is_granted_only_what_it_allowed(rules, granted):
    assert with_grants(user_of(rules)) == user_of(granted)


def may_use(member, user):
    with member.client() as client:
        client("AUTH", user, "any")
        return {not answer(client, line.split()).startswith("NOPERM") for line in ("FT._LIST", "FT.DROPINDEX i")}


@pytest.mark.processes
@pytest.mark.long
@pytest.mark.parametrize(("release", "may"), [("0.5.0", True), pytest.param("0.6.0", False, marks=pytest.mark.deep)])
def test_an_upgrade_changes_no_permissions(tmp_path, release, may):
    def add_user(name):
        with first.client() as client:
            client("ACL", "SETUSER", name, *["on", "nopass", "~*", "+@all", "-@admin", "-@dangerous"])

    def restart_and_check():
        restart_all_with(cluster, None, holds=True)
        cluster.wait_whole()
        wait_until("both shards have the grants", lambda: may_use(first, "old") == may_use(second, "old") == {may})

    cluster, checkout = GroupedCluster(tmp_path, (1, 1)), check_out(release)
    first, second = cluster
    for member in cluster:
        use_release(member, checkout)
    with cluster:
        add_user("old")
        wait_until("the release has the user", lambda: may_use(second, "old") == {may})
        restart_and_check()
        assert run_raftkv("upgrade", "finalize", "--yes", "--at", f":{first.port}")[0] == 0
        add_user("new")
        wait_until("new users have the new categories", lambda: may_use(second, "new") == {False})
        restart_and_check()
