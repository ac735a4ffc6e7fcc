"""What the comparison with a scan does not reach: loaded values, failures, progress under writes, and resources."""

import gc
import itertools
import struct
import subprocess
import sys
import weakref

import pytest

from raftkv import Refused
from raftkv.extensions.search.engine import columns, index
from raftkv.extensions.search.language import pace
from raftkv.extensions.search.model import Field, IndexDefinition, VectorOptions
from tests.search.driver import Driver

DOCUMENTS = IndexDefinition(
    (
        Field(b"$.t", b"t", "TEXT"),
        Field(b"$.g", b"g", "TAG", index_missing=True),
        Field(b"$.n", b"n", "NUMERIC"),
        Field(b"$.v", b"v", "VECTOR", vector=VectorOptions(1, "BFLOAT16", "L2")),
    ),
    on="JSON",
)
ONE = {b"q": struct.pack("<f", 1)[2:]}


@pytest.fixture
def driver():
    return Driver(DOCUMENTS)


def test_values_of_a_json_hit(driver):
    driver.write(b"k", {"t": "x", "g": True, "n": [1, 2], "v": [3]})
    load = [(b"t", b"text"), (b"g", b"g"), (b"$.n[*]", b"n"), (b"$.absent", b"a"), (b"unknown", b"b")]
    assert driver.search("@g:{true}", load=load).hits[0].values == {b"text": b"x", b"g": b"1", b"n": b"1"}
    assert driver.search("*", load=load, dialect=3).hits[0].values == {
        b"text": b'["x"]',
        b"g": b"[true]",
        b"n": b"[1,2]",
    }
    (hit,) = driver.search("*=>[KNN 1 @v $q]", parameters=ONE, load_all=True, sort_by=b"t").hits
    assert list(hit.values.items()) == [
        (b"__v_score", b"4"),
        (b"t", b"x"),
        (b"$", b'{"t":"x","g":true,"n":[1,2],"v":[3]}'),
    ]


def test_a_range_reports_distances_within_its_radius(driver):
    for number in (9, 1.001, 2):  # bfloat16 rounds 1.001 to 1
        driver.write(b"%d" % number, {"v": [number], "g": None})
    query = "@v:[VECTOR_RANGE 1 $q]=>{$yield_distance_as: d} | ismissing(@g)"
    hits = driver.search(query, parameters=ONE, sort_by=b"d", descending=True, count=None).hits
    assert [(hit.key, hit.values) for hit in hits] == [(b"2", {b"d": b"1"}), (b"1", {b"d": b"0"}), (b"9", {})]


@pytest.mark.parametrize(
    "document",
    [{"t": 1}, {"g": {}}, {"g": ["x", 1]}, {"n": "1"}, {"n": True}, {"v": [1, 2]}, {"v": [True]}, {"v": [1e300]}],
)
def test_a_wrong_value_keeps_the_key_out(driver, document):
    driver.write(b"k", {})
    driver.write(b"k", {"t": "x", **document})
    statistics = driver.statistics()
    assert (driver.found("*"), statistics.documents, statistics.failures, statistics.last_failed_key) == (
        "",
        0,
        1,
        b"k",
    )


def test_limits_of_one_document(monkeypatch):
    monkeypatch.setattr(columns, "ROW_BYTES_MAX", 1 << 20)
    driver = Driver(IndexDefinition(tuple(Field(b"$.a", b"f%d" % n, "TAG") for n in range(1024)), on="JSON"))
    driver.write(b"k", {"a": ["x"] * 1000})
    assert b"at most 500000 indexed values" in driver.statistics().last_failure
    driver.write(b"k", {"a": "x" * 4000})
    assert b"at most 1 MiB" in driver.statistics().last_failure


def test_a_huge_result_is_refused(driver):
    driver.write(b"k", {"large": "x" * (1 << 20)})
    with pytest.raises(Refused, match="32 MiB"):
        driver.search("*", load=[(b"$.large", b"%d" % n) for n in range(10_000)])


@pytest.mark.parametrize("count", [1, None])
@pytest.mark.parametrize("descending", [False, True])
def test_a_long_search_ends_although_its_best_hit_changes_in_every_pause(driver, count, descending):
    clock = itertools.count()

    def write():
        now = next(clock)
        assert now < 2000
        driver.write(b"%d" % (now % 200), {"t": "x", "n": now})

    for _ in range(200):
        write()
    result = driver.search("x " * 500, write, sort_by=b"n", descending=descending, count=count, load=[(b"n", b"n")])
    assert result.total == 200
    assert [float(hit.values[b"n"]) for hit in result.hits] == [hit.sort_value for hit in result.hits]


def test_compaction_discards_a_value_that_was_reverted_before_the_index_heard_of_it(driver, monkeypatch):
    monkeypatch.setattr(index, "DEAD_BYTES_MIN", 0)
    monkeypatch.setattr(pace, "SLICE_US", 1)
    driver.write(b"k", {"g": "kept"})
    for number in range(9):
        driver.write(b"other", {"n": number})
    driver.store(b"k", {"g": "reverted"})
    assert driver.view.maintain()
    driver.write(b"k", {"g": "kept"})
    driver.compact()
    assert driver.found("@g:{kept}") == "k"


def test_rewrites_do_not_grow_the_index(driver):
    for number in range(3000):
        driver.write(b"%d" % (number % 10), {"g": f"{number:0200}"})
        driver.view.maintain()
    assert driver.statistics().total_bytes < 2 * index.DEAD_BYTES_MIN


def test_a_change_of_other_values_adds_no_row_once_searches_have_ended(driver):
    driver.write(b"k", {"t": "x"})
    abandoned = driver.start("x " * 50)
    next(abandoned)
    abandoned.close()
    driver.write(b"k", {"t": "x", "other": 1})
    assert driver.statistics().rows == 1


def test_an_index_has_no_reference_cycles():
    gc.disable()
    try:
        driver = Driver(DOCUMENTS)
        driver.write(b"k", {"t": "x y"})
        assert driver.found('"x y"', load_all=True) == "k"
        segment = weakref.ref(driver.view._index.segments[0])
        del driver
        assert segment() is None
    finally:
        gc.enable()


@pytest.mark.long
def test_only_the_engine_imports_its_libraries_and_starts_no_threads():
    program = """if True:
        import os, sys
        os.environ.pop("OPENBLAS_NUM_THREADS", None)
        import raftkv.extensions.search.model
        assert not {"numpy", "lark", "Stemmer"} & sys.modules.keys()
        import raftkv.extensions.search.engine.view
        assert len(os.listdir("/proc/self/task")) == 1
        assert "OPENBLAS_NUM_THREADS" not in os.environ
    """
    subprocess.run([sys.executable, "-c", program], check=True)


def test_a_hit_has_the_values_of_one_version():
    driver = Driver(IndexDefinition((Field(b"$.n", b"n", "NUMERIC"),), on="JSON"))
    padding, numbers = "x" * 200_000, [2]
    driver.write(b"k", {"n": 1, "padding": padding})

    def write_once():
        if numbers:
            driver.write(b"k", {"n": numbers.pop(), "padding": padding})

    [hit] = driver.search("*", write_once, load_all=True, sort_by=b"n").hits
    assert not numbers
    assert hit.values[b"$"].startswith(b'{"n":%b,' % hit.values[b"n"])
