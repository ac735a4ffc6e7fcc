"""Definitions, aliases, cursors and permissions, in a database with two shards."""

import pytest
import redis
from redis.commands.search.field import TagField, TextField

from raftkv.extensions.search.aggregation import cursors
from raftkv.extensions.search.commands import catalog, searching
from raftkv.extensions.search.model import Field, IndexDefinition, VectorOptions
from tests.search.commands.shop import connect, send

OPEN_CURSOR = "FT.AGGREGATE h * SORTBY 1 @price WITHCURSOR COUNT 1"


def refusal(client, line):
    with pytest.raises(redis.ResponseError) as caught:
        send(client, line)
    return caught.value


def test_an_added_field_covers_existing_documents_at_every_member(shop, client):
    client.ft("h").alter_schema_add([TagField("colors")])
    with connect(shop, at=2) as other:
        assert other.ft("h").search("@colors:{black}").total == 2


def test_stop_words_and_failures_are_reported(client):
    client.ft("x").create_index([TextField("title")], stopwords=["tea"])
    assert client.ft("x").info()["stopwords_list"] == ["tea"]
    client.hset("h:a", "price", "free")
    assert client.ft("h").search("*").total == 4
    assert client.ft("h").info()["hash_indexing_failures"] == 1


def test_an_alias_moves_and_goes_with_its_index(client):
    client.ft("h").aliasadd("live")
    assert "Alias already exists" in str(refusal(client, "FT.ALIASADD live j"))
    assert "Unknown index name" in str(refusal(client, "FT.ALIASUPDATE live none"))
    assert client.ft("live").search("shoes").docs[0].id == "h:c"
    client.ft("j").aliasupdate("live")
    assert client.ft("live").info()["index_name"] == "j"
    client.ft("live").dropindex()
    assert (send(client, "FT._LIST"), client.dbsize()) == (["h"], 10)
    client.ft("h").aliasadd("live")
    client.ft("h").aliasdel("live")
    assert "No such index" in str(refusal(client, "FT.SEARCH live *"))


def test_dd_deletes_only_the_indexed_keys(client, monkeypatch):
    monkeypatch.setattr(searching, "_KEYS_PER_UNLINK", 2)
    client.set("h:string", 1)
    client.ft("h").dropindex(delete_documents=True)
    assert (client.keys("h:*"), client.dbsize(), send(client, "FT._LIST")) == (["h:string"], 6, ["j"])


def test_each_database_has_its_own_indexes_until_it_is_flushed(shop, client):
    with connect(shop, db=1) as other:
        send(other, "FT.CREATE h SCHEMA title TEXT")
        assert send(other, "FT.SEARCH h *") == [0]
        client.flushdb()
        assert (send(client, "FT._LIST"), send(other, "FT._LIST")) == ([], ["h"])


def test_a_user_needs_all_keys_of_an_index(shop, client):
    send(client, "ACL SETUSER clerk on >secret +@all %R~j:* ~h:a")
    send(client, "FT.ALIASADD live h")
    _, cursor = send(client, OPEN_CURSOR)
    with connect(shop, username="clerk", password="secret") as clerk:
        for line in [
            "FT.SEARCH live *",
            "FT.AGGREGATE h *",
            "FT.INFO h",
            f"FT.CURSOR READ h {cursor}",
            "FT.CREATE all SCHEMA title TEXT",
            "FT.ALTER h SCHEMA ADD x TAG",
            "FT.DROPINDEX h",
            "FT.DROPINDEX j DD",
            "FT.ALIASADD mine h",
            "FT.ALIASUPDATE live j",
            "FT.ALIASDEL live",
        ]:
            assert isinstance(refusal(clerk, line), redis.exceptions.NoPermissionError), line
        assert "Cursor not found" in str(refusal(clerk, f"FT.CURSOR READ j {cursor}"))
        assert clerk.ft("j").search("*").total == 5
        send(client, "ACL SETUSER clerk -@search")
        assert isinstance(refusal(clerk, "FT.SEARCH j *"), redis.exceptions.NoPermissionError)


def test_a_cursor_keeps_its_rows_until_it_is_idle(shop, client):
    _, cursor = send(client, f"{OPEN_CURSOR} MAXIDLE 500")
    client.delete("h:d")
    for price in ("9", "10"):
        shop.advance(300)
        assert send(client, f"FT.CURSOR READ h {cursor}") == [[5, ["price", price]], cursor]
    shop.advance(600)
    assert "Cursor not found" in str(refusal(client, f"FT.CURSOR READ h {cursor}"))


@pytest.mark.parametrize(("limit", "value"), [("CURSORS_MAX", 1), ("CURSORS_BYTES_MAX", 600)])
def test_open_cursors_are_limited(client, monkeypatch, limit, value):
    monkeypatch.setattr(cursors, limit, value)
    _, cursor = send(client, OPEN_CURSOR)
    assert "at most" in str(refusal(client, OPEN_CURSOR))
    assert send(client, f"FT.CURSOR DEL h {cursor}") == "OK"
    assert send(client, OPEN_CURSOR)[1]


def test_the_number_of_indexes_is_limited(client, monkeypatch):
    monkeypatch.setattr(catalog, "INDEXES_MAX", 2)
    assert "at most 2 indexes" in str(refusal(client, "FT.CREATE x SCHEMA a TAG"))


def test_clients_find_the_module_and_its_documentation(client):
    assert ["name", "search", "ver", 21032] in [module[:4] for module in send(client, "MODULE LIST")]
    assert "'token', 'WITHSCORES'" in str(send(client, "COMMAND DOCS FT.SEARCH"))


def test_the_stored_form_of_a_definition_does_not_change():
    entries = {}
    catalog.add_index(entries, b"i", IndexDefinition((Field(b"$.v", b"v", "VECTOR", vector=VectorOptions(2)),), "JSON"))
    assert entries == {
        b"index:i": b"\x82\xa6fields\x91\x84\xaaidentifier\xc4\x03$.v\xa4name\xc4\x01v\xa4kind\xa6VECTOR"
        b"\xa6vector\x81\xaadimensions\x02\xa2on\xa4JSON"
    }
