"""The rule for learned addresses. `tests/integration/test_single_address.py` tries it with real members."""

import pytest

from raftkv.client.identity import AddressBook, WrongCluster, require_same_cluster
from raftkv.client.status import read_status
from raftkv.errors import CommandError


def reply(cluster_id="one", history="ours", *, shards=None, names=(), **more):
    fields = {"id": 2, "cluster_id": cluster_id, "peers": [{"id": 9, "client_address": each} for each in names], **more}
    fields["history"] = history
    if shards is not None:
        fields["groups"] = [{"group": number, "cluster_id": each} for number, each in enumerate(shards, 1)]
    return fields


def status(*arguments, **options):
    return read_status(reply(*arguments, **options))


FIRST = reply(shards=["one", "two"])
SECOND = reply("two", "second", group=2, shards=["one", "two"])
REFUSES = reply(link_failures=[{"id": 2, "reason": "", "refused": 1}])
MISSES = reply(link_failures=[{"id": 2, "reason": "", "refused": 0}])

PAIRS = {
    "the same shard": (reply(), reply(), "commands"),
    "another ID": (reply(), reply("other"), "nothing"),
    "another history": (reply(), reply(history="twin"), "nothing"),
    "no cluster": (reply(), reply("", ""), "nothing"),
    "no data there": (reply(), reply(history=""), "status"),
    "no data here": (reply(history=""), reply(), "status"),
    "no data anywhere": (reply(history=""), reply(history=""), "status"),
    "shard 2": (FIRST, SECOND, "commands"),
    "shard 1": (SECOND, FIRST, "commands"),
    "shard 1 of a twin": (SECOND, reply(shards=["one", "twin"]), "nothing"),
    "shard 2 of a twin": (FIRST, reply("twin", group=2, shards=["one", "twin"]), "nothing"),
    "an unlisted shard": (reply(), SECOND, "nothing"),
    "a member that knows one shard": (SECOND, reply(), "status"),
    "a member that knows no shards": (FIRST, reply("two", group=2, shards=[]), "status"),
    "a refused history": (REFUSES, reply(history="other"), "status"),
    "a refused ID": (REFUSES, reply("other"), "status"),
    "a twin in place of a stopped member": (MISSES, reply(history="twin"), "nothing"),
    "another kind of server": (reply(), CommandError("ERR unknown command"), "nothing"),
}


def passes(known, found, **options):
    try:
        return require_same_cluster("there:1", known, found, **options) == read_status(found)
    except WrongCluster:
        return False


@pytest.mark.parametrize(("known", "found", "allowed"), PAIRS.values(), ids=PAIRS)
def test_what_a_learned_address_may_be_used_for(known, found, allowed):
    assert passes(read_status(known), found) == (allowed == "commands")
    assert passes(read_status(known), found, only_status=True) == (allowed != "nothing")


@pytest.fixture
def book():
    book = AddressBook(["given:1"])
    book.note("given:1", status(names=["learned:1", "given:1"]))
    return book


def test_only_given_and_named_addresses_can_be_dialled(book):
    assert book.named_by("given:1") is None
    assert book.named_by("learned:1").history == "ours"
    with pytest.raises(WrongCluster):
        book.named_by("other:1")


@pytest.mark.parametrize("other", [("restored", "ours"), ("restored", ""), ("one", "anew")])
def test_another_cluster_at_a_given_address_replaces_the_learned_ones(book, other):
    book.note("given:1", status(*other, names=["new:1"]))
    book.note("learned:1", status(names=["late:1"]))
    assert [each for each in ("learned:1", "late:1", "new:1") if each in book] == ["new:1"]


@pytest.mark.parametrize("cluster_id", ["one", ""])
def test_an_emptied_member_at_a_given_address_changes_nothing(book, cluster_id):
    book.note("given:1", status(cluster_id, "", names=["learned:1"]))
    assert passes(book.named_by("learned:1"), reply())
    book.note("given:1", status(history="anew"))
    assert "learned:1" not in book


def test_a_member_of_another_cluster_vouches_for_nobody(book):
    book.note("learned:1", status(history="twin", names=["learned:1", "further:1"]))
    assert not any(passes(book.named_by(each), reply(history="twin")) for each in ("learned:1", "further:1"))
