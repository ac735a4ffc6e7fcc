"""All members look like one server. Members 1 to 3 are shard 1, which has {b}. Members 4 and 5 have {a}."""

import pytest

from raftkv.commands.failures import DECLINED
from raftkv.commands.replies import OK, Encoded
from raftkv.frontend import peer_call_server, procedures
from raftkv.wire.peer import PeerCall, PeerCallReply
from raftkv.wire.resp_values import error_in
from tests.support.moving import SPREAD
from tests.support.replies import says
from tests.support.search import allow_builds, index_info, lose_indexes
from tests.support.views import use_shortest_slices, views_at

pytestmark = pytest.mark.long

MEMBERS = range(1, 6)
KEYS = [b"d:{a}0", b"d:{a}1", b"d:{a}2", b"d:{b}3", b"d:{b}4", b"d:{b}5"]
ALL = "FT.SEARCH i * NOCONTENT"
OPEN = "FT.AGGREGATE i * LOAD 1 n WITHCURSOR COUNT 1"
ALTER = "FT.ALTER i SCHEMA ADD extra NUMERIC"


@pytest.fixture
def cluster(make_cluster, monkeypatch):
    use_shortest_slices(monkeypatch)
    cluster = make_cluster(voters=3)
    cluster.add_group(2, [4, 5])
    for member in MEMBERS:
        cluster.open(member)
    writes = [f"HSET {key.decode()} n {n} extra 1" for n, key in enumerate(KEYS)]
    cluster.connect().pipeline(SPREAD, *writes, "FT.CREATE i PREFIX 1 d: SCHEMA n NUMERIC")
    cluster.advance(1500, 100)
    return cluster


def at(cluster, member, line):
    return cluster.connect(at=member).ask(line)


# ---- cursors


@pytest.mark.parametrize("tags", [procedures.OWNER_TAGS, 1], ids=["own tags", "one tag for all members"])
def test_a_cursor_is_read_and_deleted_at_any_member(cluster, monkeypatch, tags):
    monkeypatch.setattr(peer_call_server, "PIECE_BYTES", 5)
    monkeypatch.setattr(procedures, "OWNER_TAGS", tags)
    _, cursor = at(cluster, 2, OPEN)
    assert 0 < cursor < 2**53
    read = f"FT.CURSOR READ i {cursor}"
    for n, member in enumerate((1, 5, 2), 1):
        assert at(cluster, member, read) == [[6, [b"n", b"%d" % n]], cursor]
    assert cluster.connect(at=3, resp3=True).ask(read)[0][b"results"][0][b"extra_attributes"] == {b"n": b"4"}
    assert at(cluster, 4, f"FT.CURSOR DEL i {cursor}") == OK
    assert {at(cluster, member, read).text for member in MEMBERS} == {"Cursor not found"}
    assert at(cluster, 4, f"FT.CURSOR DEL i {cursor}").text == "Cursor does not exist"


def test_a_cursor_needs_its_user_and_that_users_permissions(cluster, client):
    client.ask("ACL SETUSER ann on nopass +@all ~d:*")
    _, (_, cursor) = cluster.connect(at=2).pipeline("AUTH ann x", OPEN)
    read, ann = f"FT.CURSOR READ i {cursor}", cluster.connect(at=4)
    assert client.ask(read).text == "Cursor not found"
    assert client.ask(f"FT.CURSOR DEL i {cursor}").text == "Cursor does not exist"
    assert ann.pipeline("AUTH ann x", read)[1][1] == cursor
    client.ask("ACL SETUSER ann resetkeys")
    assert says(ann.ask(read), "NOPERM")


def test_a_cursor_ends_with_its_member(cluster, client):
    _, cursor = at(cluster, 2, OPEN)
    read = f"FT.CURSOR READ i {cursor}"
    client.connection.frontend.procedures.peers.on_message = lambda *_: None  # the reply is lost
    client.send(read.encode().split())
    cluster.kill(2)
    for reply in (client.wait(), at(cluster, 4, read)):
        assert says(reply, "Cursor not found", "member 2", "unreachable")
    del client.connection.frontend.procedures.peers.on_message  # member 2 may ask it while its index is loading
    cluster.cut_off.clear()
    cluster.restart(2)
    assert at(cluster, 2, OPEN)[1] != cursor
    assert at(cluster, 4, read).text == "Cursor not found"


def test_a_member_declines_calls_that_write_or_are_unknown(cluster):
    replies: list[Encoded] = []
    for purpose in ("query", "procedure", "transaction"):
        for line in (b"SET a b", b"FT.DROPINDEX i", b"CLIENT ID", b"FT.SEARCH", b"NOSUCH"):
            call = PeerCall(purpose, [line.split()], b"default", 0, resp3=False)
            cluster.frontend.procedures.peers.call(2, call, replies.append)
    cluster.frontend.procedures.peers.call(
        2, PeerCall("procedure", [[b"FT._LIST"]], b"nobody", 0, False), replies.append
    )
    cluster.run()
    assert list(map(error_in, replies)) == [DECLINED] * 16


def test_replies_wait_for_a_congested_link_and_count_towards_the_budget(cluster, client, monkeypatch):
    lose_indexes(cluster, 1)
    monkeypatch.setattr(peer_call_server, "UNSENT_BYTES_MAX", -1)
    client.send(ALL.encode().split())
    cluster.advance(100)
    peers = cluster.frontend.procedures.peers
    [((member, request_id), call)] = peers._pending.items()
    assert not call.pieces
    del call
    peers.on_message(member, PeerCallReply(request_id, bytes(5000)))
    here, there = (cluster.connect(at=each).connection.frontend.query_memory for each in (1, member))
    assert here.reserved_bytes >= 5000
    assert there.reserved_bytes
    client.connection.close("closed by client")
    cluster.link(1, member)
    cluster.advance(6000, 200)
    assert here.reserved_bytes == there.reserved_bytes == 0


# ---- rebuilds


@pytest.mark.parametrize("rebuilding", [(2,), (1, 2, 4)], ids=["a follower", "both leaders"])
def test_another_member_answers_during_a_rebuild(cluster, client, rebuilding):
    lose_indexes(cluster, *rebuilding)
    for member in MEMBERS:
        assert client.ask(f"DEL {KEYS[member - 1].decode()}") == 1
        assert at(cluster, member, ALL) == [6 - member, *KEYS[member:]]
        assert index_info(cluster.connect(at=member), "i", "num_docs", "indexing") == [6 - member, 0]


def test_a_member_that_lags_gives_no_stale_answer(cluster, client, monkeypatch):
    lose_indexes(cluster, 1, 2)
    with monkeypatch.context() as patch:
        patch.setattr(cluster.replicas[3], "on_message", lambda *_: None)
        client.ask("DEL d:{b}5")
        client.send(ALL.encode().split())
        cluster.advance(100)
        assert client.is_silent
    cluster.relink(1, 3)
    assert client.wait() == [5, *KEYS[:5]]


def test_a_search_waits_for_the_first_member_that_has_the_index(cluster, client):
    lose_indexes(cluster, *MEMBERS)
    assert says(client.ask(f"{ALL} TIMEOUT 50"), "LOADING")
    client.send(ALL.encode().split())
    allow_builds(cluster, 3, 5)
    assert client.wait() == [6, *KEYS]
    assert says(client.ask("FT.SEARCH i (("), "Syntax error")


def test_another_member_answers_if_the_index_does_not_fit(cluster, client):
    def stop_builds(*members):
        for member in members:
            cluster.replicas[member].machine_info.extensions.views.memory.room_for_views = lambda: -1
        lose_indexes(cluster, *members)
        allow_builds(cluster, *members)
        cluster.advance(1000, 100)

    stop_builds(1, 2, 4)
    assert [at(cluster, member, ALL) for member in MEMBERS] == [[6, *KEYS]] * 5
    assert "OOM" in str(client.ask("FT.INFO i"))
    stop_builds(3)
    assert says(client.ask(ALL), "OOM", "does not fit")


# ---- FT.ALTER


def test_the_old_index_answers_what_needs_no_new_field(cluster, client):
    allow_builds(cluster, *MEMBERS, allowed=False)
    assert client.pipeline(ALTER, "FT.ALTER i SCHEMA ADD $.a-b TAG") == [OK, OK]
    cluster.advance(6000, 200)
    client.ask("DEL d:{a}0")
    lose_indexes(cluster, 2)
    assert [at(cluster, member, ALL) for member in MEMBERS] == [[5, *KEYS[1:]]] * 5
    assert index_info(client, "i", "num_docs", "indexing") == [5, 1]
    for search in ("-@extra>0", "* SORTBY extra", "* FILTER extra 0 1", "* RETURN 1 extra", r"@\$\.a\-b:{x}"):
        assert says(client.ask(f"FT.SEARCH i {search} TIMEOUT 20"), "LOADING")
    allow_builds(cluster, *MEMBERS)
    assert client.ask("FT.SEARCH i @extra>0")[0] == 5
    cluster.advance(2000, 100)
    assert [len(views_at(cluster, member)) for member in MEMBERS] == [1] * 5


def test_a_word_is_not_searched_without_a_new_text_field(cluster, client):
    allow_builds(cluster, *MEMBERS, allowed=False)
    assert client.pipeline("FT.ALTER i SCHEMA ADD body TEXT", "HSET d:{a}new body zebra") == [OK, 1]
    for search in ("FT.SEARCH i zebra", "FT.SEARCH i -zebra", "FT.AGGREGATE i zeb*"):
        assert all(says(at(cluster, member, f"{search} TIMEOUT 20"), "LOADING") for member in MEMBERS)
    assert index_info(client, "i", "indexing") == [1]
    allow_builds(cluster, *MEMBERS)
    assert client.ask("FT.SEARCH i zebra NOCONTENT") == [1, b"d:{a}new"]


def test_a_small_index_is_complete_when_the_command_returns(cluster, client):
    assert client.ask("FT.ALTER i SCHEMA ADD extra TEXT") == OK
    assert [at(cluster, member, "FT.SEARCH i 1")[0] for member in MEMBERS] == [6] * 5


def test_a_dropped_index_does_not_answer_for_a_new_one(cluster, client):
    allow_builds(cluster, *MEMBERS, allowed=False)
    client.pipeline("FT.DROPINDEX i", "FT.CREATE i PREFIX 1 d: SCHEMA n NUMERIC extra TEXT")
    assert says(client.ask("FT.SEARCH i 1 TIMEOUT 20"), "LOADING")


def test_the_old_index_goes_if_only_one_fits(cluster, client, monkeypatch):
    views = cluster.replicas[1].machine_info.extensions.views
    monkeypatch.setattr(views.memory, "room_for_views", lambda: 1 - len(views_at(cluster, 1)))
    assert client.ask(ALTER) == OK
    assert [(slot.failures, slot.live.is_filled) for slot in views._slots()] == [(0, True)]
