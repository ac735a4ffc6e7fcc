"""Search on real members, of which one in each shard runs the last release."""

import contextlib
import json
import shlex
import struct

import pytest

from tests.faults.topology import check_out
from tests.integration.cluster import ReplyError, wait_until
from tests.integration.groups import GroupedCluster, named
from tests.support.releases import LAST_RELEASE, use_release

pytestmark = [pytest.mark.processes, pytest.mark.long, pytest.mark.deep]

DOCUMENTS = 100
SCHEMA = (
    "$.n AS n NUMERIC $.tag AS tag TAG $.text AS text TEXT $.v AS v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2"
)
QUERIES = """
FT.SEARCH % * SORTBY n LIMIT 0 100
FT.SEARCH % * SORTBY n DESC LIMIT 70 5
FT.SEARCH % '@tag:{t1} shoe|boot' SORTBY n RETURN 1 tag
FT.SEARCH % '@n:[3 9] -@tag:{t1}' SORTBY n RETURN 1 n DIALECT 3
FT.SEARCH % w7 WITHSCORES SCORER BM25STD NOCONTENT
FT.SEARCH % '@tag:{t2}=>[KNN 3 @v $v AS d]' PARAMS 2 v aaaA RETURN 1 d DIALECT 2
FT.AGGREGATE % * GROUPBY 1 @tag REDUCE SUM 1 @n AS sum SORTBY 1 @tag
FT.AGGREGATE % * LOAD 2 @n @text FILTER @n<5 APPLY @n*2 AS double SORTBY 1 @n
FT.AGGREGATE % * LOAD * SORTBY 2 @n DESC LIMIT 50 3
"""


def ask(member, line):
    with member.client(60) as client:
        return client(*shlex.split(line))


def fill(member):
    ask(member, f"FT.CREATE j ON JSON SCHEMA {SCHEMA}")
    ask(member, f"FT.CREATE h SCHEMA {SCHEMA.replace('$.', '')}")
    with member.client() as client:
        for n in range(DOCUMENTS):
            fields = {"n": n, "tag": f"t{n % 3}", "text": f"{'shoes' if n % 2 else 'boots'} w{n}", "pad": "x" * 30_000}
            client("JSON.SET", f"j:{n}", "$", json.dumps({**fields, "v": [n]}))
            client("HSET", f"h:{n}", *(word for pair in fields.items() for word in pair), "v", struct.pack("<f", n))


def replies(member):
    lines = [line for index in "hj" for line in QUERIES.replace("%", index).strip().splitlines()]
    return {line: ask(member, f"{line} TIMEOUT 50000") for line in lines}


def check_paging(member, cursor_reader):
    pages = [ask(member, f"FT.SEARCH h * RETURN 1 n LIMIT {offset} 20") for offset in range(0, DOCUMENTS, 20)]
    assert sorted(int(n) for page in pages for _, n in page[2::2]) == list(range(DOCUMENTS))
    (_, *rows), cursor = ask(member, "FT.AGGREGATE h * LOAD * WITHCURSOR COUNT 40")
    while cursor:
        page, cursor = ask(cursor_reader, f"FT.CURSOR READ h {cursor}")
        rows += page[1:]
    assert sorted(int(named(row)["n"]) for row in rows) == list(range(DOCUMENTS))


def check_transaction(member):
    with member.client() as client:
        for line in ("MULTI", "FT.SEARCH h w7 NOCONTENT", "HGET h:7 n"):
            client(*line.split())
        assert client("EXEC") == [[1, b"h:7"], b"7"]


def make_leader(group, member):
    def leads():
        with contextlib.suppress(ReplyError):
            ask(member, f"RAFT.TRANSFER_LEADER {member.id}")
        return group.wait_leader() is member

    wait_until(f"member {member.id} leads", leads)


@pytest.mark.parametrize("shards", [1, 2])
def test_old_and_new_members_give_the_replies_of_the_release(tmp_path, shards):
    cluster = GroupedCluster(tmp_path, (2,) * shards)
    checkout = check_out(LAST_RELEASE)
    for member in cluster:
        use_release(member, checkout)
    old, new = zip(*cluster.groups.values(), strict=True)
    with cluster:
        if shards == 2:
            cluster.move_slots(2, 0, 8191)
        fill(old[0])
        expected = replies(old[0])
        for member in new:
            member.kill()
            use_release(member, None)
            member.start()
        cluster.wait_whole()
        for leaders in (old, new):
            for group, leader in zip(cluster.groups.values(), leaders, strict=True):
                make_leader(group, leader)
            cluster.wait_whole()
            for member in cluster:
                assert [line for line, reply in replies(member).items() if reply != expected[line]] == []
                assert named(ask(member, "FT.INFO j"))["num_docs"] == DOCUMENTS
                check_paging(member, new[-1])
            assert sorted(ask(new[0], "FT.TAGVALS j tag")) == [b"t0", b"t1", b"t2"]
            if shards == 1:
                check_transaction(new[0])
        for owner, other in ((old[0], new[0]), (new[0], old[0])):
            ask(owner, f"FT.ALTER h SCHEMA ADD n AS n{owner.id} NUMERIC")
            assert ask(other, f"FT.SEARCH h '@n{owner.id}:[1 5]' LIMIT 0 0") == [5]
