"""Search indexes in imports and exports. No packaged Redis has the module, so a member answers FT.INFO."""

import pytest
import trio

from raftkv.cli.import_export import _show
from raftkv.client.connection import background_tasks
from raftkv.import_export.applying import ImportWriter
from raftkv.import_export.carrier import Carrier, Position
from raftkv.import_export.indexes import SYNONYMS, _report_synonyms, copy_indexes, create_command
from raftkv.import_export.loading import INDEXES, Report
from raftkv.import_export.source import SourceAddress
from raftkv.redis.types.module.rdb import module_id
from raftkv.testing import EmbeddedCluster
from tests.import_export.files import key, rdb, store
from tests.import_export.test_loading import WORD
from tests.support.carrier import MachineCarrier, load
from tests.support.forked import run_raftkv
from tests.support.redis_server import encode_command

NAMES = [b"shop-%d" % number for number in range(5)]
DEFINITIONS = {
    "hashes": "PREFIX 2 a: b: FILTER @n>1 LANGUAGE german SCORE 0.5 STOPWORDS 0 SCHEMA t TEXT WEIGHT 2 NOSTEM SORTABLE"
    " g TAG SEPARATOR ; CASESENSITIVE INDEXEMPTY n NUMERIC SORTABLE p GEO",
    "documents": "ON JSON SCHEMA $.g[*] AS g TAG $.v AS v VECTOR HNSW 8 TYPE FLOAT16 DIM 4 DISTANCE_METRIC IP M 8"
    " INDEXMISSING",
}


@pytest.mark.parametrize("indexes", [0, 1])
def test_an_import_says_that_the_indexes_of_a_file_are_left_out(tmp_path, indexes):
    module_data = b"\xf7\x81" + module_id("ft_index0", 24).to_bytes(8) + bytes([2, 1, 2, indexes, 0])
    report = load(MachineCarrier(), store(tmp_path, rdb(12, module_data, key(b"k", WORD))))
    assert (report.loaded, report.skipped[INDEXES]) == ({"string": 1}, indexes)


async def test_index_commands_are_left_out_of_a_stream():
    carrier = MachineCarrier()
    writer = ImportWriter(carrier, Position())
    lines = (b"FT._CREATEIFNX i SCHEMA t TEXT", b"HSET k t a")
    await writer.apply(b"".join(encode_command(each.split()) for each in lines), "history")
    assert ([each.args[0] for each in carrier.steps], writer.report.skipped) == ([b"HSET"], {INDEXES: 1})


@pytest.mark.parametrize(
    ("reply", "skipped"), [(b"*0\r\n", {}), (b"*2\r\n+sofa\r\n*1\r\n+g1\r\n", {SYNONYMS: NAMES})], ids=["none", "some"]
)
async def test_synonyms_are_reported(reply, skipped):
    async def answer(stream):
        async for request in stream:
            await stream.send_all(reply if b"FT.SYNDUMP" in request else b"+PONG\r\n")

    report = Report()
    listeners = await trio.open_tcp_listeners(0, host="127.0.0.1")
    source = SourceAddress.parse(f"redis://127.0.0.1:{listeners[0].socket.getsockname()[1]}")
    async with background_tasks() as nursery:
        nursery.start_soon(trio.serve_listeners, answer, listeners)
        for name in NAMES:
            await _report_synonyms(source, name, report)
    assert report.samples == skipped


def test_every_report_with_an_index_says_what_redis_does_not_tell(capsys):
    report = Report()
    report.loaded["search index"] = 1
    _show(report, None)
    assert "aliases, PHONETIC, TEMPORARY" in capsys.readouterr().out


def test_a_filter_is_not_dropped_silently():
    definition = [b"filter", b"@n>1", b"score_field", b"__score"]
    info = [b"index_options", [], b"index_definition", definition, b"attributes", []]
    assert create_command(b"i", info) == [b"FT.CREATE", b"i", b"FILTER", b"@n>1", b"SCHEMA"]


@pytest.mark.long
@pytest.mark.processes
def test_indexes_are_copied_from_a_server_and_exported_only_for_raftkv(tmp_path):
    async def copy():
        async with background_tasks() as nursery:
            carrier = Carrier(target.addresses, "", nursery)
            await carrier.open()
            await carrier.finish()
            await copy_indexes(SourceAddress.parse(f"redis://{source.addresses[0]}"), carrier, report)

    def definition(cluster, name):
        info = cluster.client.call("FT.INFO", name)
        return info[b"index_definition"], info[b"attributes"], info.get(b"stopwords_list")

    report = Report()
    report.skip(INDEXES, b"")
    with EmbeddedCluster(size=1) as source, EmbeddedCluster(size=1) as target:
        for name, words in DEFINITIONS.items():
            source.client.call("FT.CREATE", name, *words.split())
        trio.run(copy)
        assert (report.loaded, report.skipped) == ({"search index": 2}, {})
        for name in DEFINITIONS:
            assert definition(target, name) == definition(source, name)
        code, output = run_raftkv("export", tmp_path / "exported.rdb", "--at", target.addresses[0])
        assert code == 0
        assert "only raftkv-server loads the index definitions" in output
