"""Queries, aggregations and errors mean what they mean in Redis, unless the database was upgraded with indexes."""

import contextlib
import shlex

import pytest

from raftkv.errors import CommandError
from raftkv.extensions.search.commands import catalog
from raftkv.testing import Harness
from tests.search.commands.shop import connect, send
from tests.support.cluster import Cluster

CREATE = "FT.CREATE i SCHEMA owner TAG title TEXT note TEXT s TAG SORTABLE n NUMERIC SORTABLE p GEO SORTABLE"
DATA = f"""{CREATE}
HSET a owner x title "red running shoes" note new s Pear n 1 p 3,3
HSET b owner y title "red boots" note shoes s pear n 2 p 1,1
HSET c owner y title hat note boots s apple n 3 p 2,2
HSET d owner no-reply@example.org title gpt s Fig n 4
FT.CREATE j ON JSON SCHEMA $.tags[*] AS tags TAG $.o AS o TAG INDEXMISSING
JSON.SET e $ '{{"p":9,"sale":true,"tags":["x","Y"],"o":null}}'
JSON.SET f $ '{{"p":100,"sale":false,"o":"1"}}'
JSON.SET g $ '{{"p":20}}'""".splitlines()
AMBIGUOUS = "i '@owner:{x} shoes|boots'"


def call(harness, line):
    return harness.call(*shlex.split(line))


def filled(harness):
    for line in DATA:
        call(harness, line)
    return harness


def found(harness, arguments):
    return "".join(each[b"id"].decode() for each in call(harness, f"FT.SEARCH {arguments}")[b"results"])


@pytest.fixture(scope="module")
def harness():
    return filled(Harness())


@pytest.mark.parametrize(
    ("query", "in_dialect_1", "in_dialect_2"),
    [
        ("@owner:{x} shoes|boots", "a", "abc"),
        ("@title:red shoes", "a", "ab"),
        ("@title:red sho*", "ab", "ab"),
        ("@title:shoes|boots", "ab", "abc"),
        ("red new|hat", "ac", "ac"),
        ("-red new", "bcd", ""),
        ("-red -hat", "d", "d"),
        ("(-red) boots", "c", "c"),
        ("~red hat", "abcd", "c"),
        ("@title:'shoe'", "a", ""),
        ("@title:'red shoes'", "a", ""),
        ("'red (boots'", "b", "b"),
        ("red new=>{$weight: 2} | hat", "ac", "ac"),
        ("@n==1 shoes|boots", "abc", "abc"),
        ("@owner:{$p}", "d", "d"),
        ('@owner:{*"@example.org"}', "d", "d"),
        ('@owner:{"no-reply"*}', "d", "d"),
        ("gpt-4", "", ""),
        ("@s:{w'P*a?'} | w'?at'", "abc", "abc"),
        (r"w'h\?t' | w'[h]at'", "", ""),
    ],
)
def test_queries(harness, query, in_dialect_1, in_dialect_2):
    arguments = rf"i {shlex.quote(query)} SORTBY n PARAMS 2 p 'no\-reply\@example\.org'"
    assert found(harness, arguments) == in_dialect_1
    assert found(harness, f"{arguments} DIALECT 2") == in_dialect_2


def test_a_database_that_was_upgraded_with_indexes_keeps_dialect_2(monkeypatch):
    harness = Harness()
    with monkeypatch.context() as old:
        old.setattr(catalog, "revised", lambda _, definition: definition)  # the defaults are those of release 0.5.0
        filled(harness)
    assert found(harness, f"{AMBIGUOUS} DIALECT 1") == "a"
    assert sorted(found(harness, "j ismissing(@o)")) == ["e", "g"]
    for line in ("FT.DROPINDEX i", "FT.DROPINDEX j", CREATE):
        call(harness, line)
    assert found(harness, f"{AMBIGUOUS} SORTBY n") == "abc"


@pytest.mark.parametrize(("setting", "total"), [("0", 1), ("2", 3)])
def test_the_default_dialect_is_a_setting(setting, total):
    cluster = Cluster(redis_search_default_dialect=setting)
    with contextlib.closing(cluster), connect(cluster) as client:
        for line in DATA:
            send(client, line)
        assert send(client, f"FT.SEARCH {AMBIGUOUS}")[0] == send(client, f"FT.AGGREGATE {AMBIGUOUS}")[0] == total


@pytest.mark.parametrize(
    ("arguments", "rows"),
    [
        ("i * GROUPBY 1 @s REDUCE COUNT 0 SORTBY 1 @s", "apple,1 fig,1 pear,2"),
        ("i * LOAD 1 @s SORTBY 1 @s", "Fig Pear apple pear"),
        ("i * LIMIT 0 2 SORTBY 2 @n DESC", "4 3"),
        ("i * SORTBY 2 @n ASC MAX 2 LIMIT 2 2", "3 4"),
        ("j * LOAD 3 $.p AS p SORTBY 2 @p DESC", "100 20 9"),
        ("j * LOAD 3 $.sale AS s FILTER @s", "1"),
        ("j @tags:{x} LOAD 1 @tags", "x"),
        ("j @tags:{x} LOAD 1 @tags DIALECT 3", '["x","Y"]'),
        ("""i hat APPLY 'parsetime("1970-01-02","%F")'""", "86400"),
        ("i hat APPLY substr(@s,0,2) APPLY substr(@s,-3,-1) APPLY substr(@s,0,1e300)", "apple,ap,ple,apple"),
        ("""i hat APPLY 'format("%s-%s%%","a",3)' APPLY timefmt(3)""", "a-3%,1970-01-01T00:00:03Z"),
    ],
)
def test_aggregations(harness, arguments, rows):
    results = call(harness, f"FT.AGGREGATE {arguments}")[b"results"]
    assert [b",".join(each[b"extra_attributes"].values()).decode() for each in results] == rows.split()


@pytest.mark.parametrize(
    ("line", "text"),
    [
        ("FT.DROPINDEX none", "Unknown Index name"),
        ("FT.INFO none", "Unknown index name"),
        (CREATE, "Index already exists"),
        ("FT.SEARCH i * SORTBY none", "Property `none` not loaded nor in schema"),
        ("FT.CURSOR READ i 1", "Cursor not found"),
        ("FT.CURSOR DEL i 1", "Cursor does not exist"),
        ("FT.TAGVALS i none", "No such field"),
        ("FT.AGGREGATE i * GROUPBY 0 LOAD *", "ERR LOAD must precede GROUPBY"),
    ],
)
def test_error_lines(harness, line, text):
    with pytest.raises(CommandError) as caught:
        call(harness, line)
    assert str(caught.value) == text


def test_a_dot_in_the_name_of_a_field_needs_no_escape():
    harness = Harness()
    call(harness, "FT.CREATE i SCHEMA metadata.topic TAG")
    call(harness, "HSET a metadata.topic tea")
    assert found(harness, "i @metadata.topic:{tea}") == found(harness, r"i '@metadata\.topic:{tea}'") == "a"


@pytest.mark.parametrize(
    ("definition", "keys"),
    [
        ("FILTER @n>2 SCHEMA s TAG", "cd"),
        ("FILTER '@size<\"10\" && !exists(@note)' SCHEMA n AS size NUMERIC", "d"),
        ("""FILTER '@s=="Pear" || startswith(@__key, "c")' SCHEMA s TAG SORTABLE""", "ac"),
        ("FILTER @s*2 SCHEMA s TAG", ""),
        ("ON JSON FILTER '@sale || @p==20' SCHEMA $.p AS p NUMERIC $.sale AS sale TAG", "eg"),
        ("""ON JSON FILTER exists(@t) SCHEMA '$.tags[?(@=~"[A-Z]")]' AS t TAG""", "e"),
    ],
)
def test_a_filter_selects_the_keys_of_an_index(definition, keys):
    harness = filled(Harness())
    call(harness, f"FT.CREATE x {definition}")
    assert found(harness, "x *") == keys


def test_a_key_enters_and_leaves_a_filtered_index():
    harness = filled(Harness())
    call(harness, "FT.CREATE x FILTER @n>2 SCHEMA s TAG")
    for line, keys in [("HSET a n 9", "acd"), ("HSET c n 0", "ad"), ("HDEL d n", "a")]:
        call(harness, line)
        assert found(harness, "x *") == keys


def test_null_is_not_missing(harness):
    assert found(harness, "j ismissing(@o)") == "g"


def test_a_sortable_geo_field_sorts(harness):
    assert found(harness, "i * SORTBY p") == "bcad"


def test_the_distinct_tags_are_listed(harness):
    assert sorted(call(harness, "FT.TAGVALS i s")) == [b"apple", b"fig", b"pear"]
    assert sorted(call(harness, "FT.TAGVALS j tags")) == [b"x", b"y"]


def test_an_alias_takes_over_the_name_of_an_index():
    harness = filled(Harness())
    call(harness, "FT.CREATE w NOOFFSETS SCHEMA name TEXT SORTABLE weight NUMERIC")
    call(harness, "FT.ALIASADD i w")
    assert call(harness, "FT.INFO i")[b"index_name"] == b"i"
    call(harness, "FT.DROPINDEX i")
    assert call(harness, "FT.INFO i")[b"index_name"] == b"w"


def test_clients_recognize_the_module(client):
    assert ("search", 21032) in [(each["name"], each["ver"]) for each in client.info("modules")["modules"]]
    names = send(client, "FT.INFO h")[::2]
    assert (names.index("hash_indexing_failures"), names[-1]) == (23, "field statistics")


def test_the_indexes_are_a_set_in_resp3(shop):
    client = shop.connect()
    client.send([b"HELLO", b"3"], [b"FT._LIST"])
    shop.advance(100)
    assert client._socket.recv(4096).endswith(b"~2\r\n$1\r\nh\r\n$1\r\nj\r\n")
