"""Documents in RDB. The payloads follow the description of the format: no packaged Redis has the module."""

import struct

import cbor2
import pytest

from raftkv.redis.extensions.defaults import default_extensions
from raftkv.redis.machine import with_extensions
from raftkv.redis.rdb.fields import encoded_string
from raftkv.redis.types.module.rdb import MODULE_ID
from tests.import_export.files import FOOTER_BYTES, key, rdb, store
from tests.integration.cluster import Cluster
from tests.redis_machine.rdb.made import length, payload
from tests.support.carrier import MachineCarrier, load
from tests.support.forked import run_raftkv
from tests.support.redis_server import RespConnection, encode_command

REJSON_RL = 0x45E25238DF912C00
TEXT = b'{"a":[1.5,-2.0],"b":null}'


def module_value(module_id, *fields):
    parts = (b"\x02" + length(each) if isinstance(each, int) else b"\x05" + encoded_string(each) for each in fields)
    return payload(7, b"\x81" + module_id.to_bytes(8) + b"".join(parts) + b"\0")


def in_cbor(numbers):
    return module_value(REJSON_RL + 4, cbor2.dumps({"a": numbers, "b": None}))


RESTORABLE = [
    module_value(REJSON_RL + 3, TEXT),
    module_value(REJSON_RL + 2, TEXT, 0),
    module_value(REJSON_RL + 2, TEXT, 1, b"index", b"key"),
]
ONLY_IN_FILES = [
    in_cbor([1.5, -2.0]),
    in_cbor(cbor2.CBORTag(84, struct.pack("<2e", 1.5, -2))),
    in_cbor(cbor2.CBORTag(85, struct.pack("<2f", 1.5, -2))),
    in_cbor(cbor2.CBORTag(82, struct.pack(">2d", 1.5, -2))),
    in_cbor(cbor2.CBORTag(0x10000, b"\xc0\x3f\x00\xc0")),
]
INVALID = [
    module_value(REJSON_RL + 3, b"{"),
    module_value(REJSON_RL + 3, b"[" * 129 + b"]" * 129),
    module_value(REJSON_RL + 3, 1),
    module_value(REJSON_RL + 5, TEXT),
    module_value(REJSON_RL + 4, b"\x82"),
    module_value(MODULE_ID, b"ReJSON-RL", b"1", b"\xc1"),
    in_cbor(float("nan")),
    in_cbor(b"bytes"),
    in_cbor(cbor2.CBORTag(85, b"odd")),
]


@pytest.fixture
def carrier():
    carrier = MachineCarrier()
    carrier.client.machine = with_extensions(default_extensions())
    return carrier


def test_restore_reads_versions_2_and_3_and_dump_writes_3(carrier):
    for number, each in enumerate(RESTORABLE):
        carrier.call(0, "RESTORE", number, 0, each)
        assert carrier.call(0, "DUMP", number) == RESTORABLE[0]
    for each in ONLY_IN_FILES + INVALID:
        assert str(carrier.call(0, "RESTORE", "k", 0, each)) == "ERR Bad data format"


def test_an_import_reads_all_versions_and_reports_invalid_documents(carrier, tmp_path):
    valid = RESTORABLE + ONLY_IN_FILES
    keys = [key(b"%d" % number, each) for number, each in enumerate(INVALID + valid)]
    report = load(carrier, store(tmp_path, rdb(12, *keys)))
    assert (report.loaded.total(), report.skipped.total()) == (len(valid), len(INVALID))
    assert carrier.call(0, "JSON.MGET", *range(len(keys)), ".") == [None] * len(INVALID) + [TEXT] * len(valid)


@pytest.mark.long
@pytest.mark.processes
def test_an_append_only_file_is_imported_and_exported(tmp_path):
    commands = (b"SELECT 0", b"JSON.NUMINCRBY k $.a[0] 1", b"JSON.MSET k $.b 2 other $ {}", b"JSON.DEL k $.a[1]")
    source, exported = tmp_path / "appendonly.aof", tmp_path / "exported.rdb"
    source.write_bytes(rdb(9, key(b"k", RESTORABLE[0])) + b"".join(encode_command(each.split()) for each in commands))
    with Cluster(tmp_path / "cluster", 1) as cluster, RespConnection(port := cluster.wait_leader().port) as client:
        code, output = run_raftkv("import", source, "--at", f":{port}")
        assert code == 0, output
        assert client.call(b"JSON.GET", b"other") == b"{}"
        code, output = run_raftkv("export", exported, "--at", f":{port}")
        assert code == 0, output
    assert module_value(REJSON_RL + 3, b'{"a":[2.5],"b":2}')[1:-FOOTER_BYTES] in exported.read_bytes()
