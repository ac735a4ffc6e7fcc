"""Absurd input within the limits: no slice takes 100 ms of CPU time. Garbage is collected as in a member."""

import gc
import itertools
import time
from random import Random

import pytest

from raftkv import Refused
from raftkv.extensions.search.model import Field, IndexDefinition, VectorOptions
from raftkv.server.collector import Collector
from tests.search.driver import Driver
from tests.search.test_query_language import FIELDS, PARAMETERS, PAST_LIMITS

pytestmark = [pytest.mark.long, pytest.mark.deep]

TEXT = Field(b"t", b"t", "TEXT")
TAG = Field(b"g", b"g", "TAG", separator=b",")


@pytest.fixture
def timed():
    thresholds = gc.get_threshold()
    collector = Collector(freezes=True)
    longest_s = 0

    class Timed(Driver):
        slice_s_max = 0.1

        def finish(self, steps, between=None):
            began_s = time.thread_time()

            def lap():
                nonlocal began_s, longest_s
                collector.collect_if_due()
                longest_s = max(longest_s, time.thread_time() - began_s)
                assert longest_s < self.slice_s_max
                began_s = time.thread_time()

            try:
                return super().finish(steps, lap)
            finally:
                lap()

        def begin(self, query, **options):
            """Run the first slices of a search that may reach its timeout."""
            self.finish(itertools.islice(self.start(query, **options), 500))

    yield Timed
    print(f"longest slice: {longest_s * 1000:.0f} ms")
    gc.set_threshold(*thresholds)
    gc.unfreeze()


@pytest.mark.parametrize("unit", [b"x ", b"x", b",", rb"\.x ", "É".encode()])
def test_a_huge_repetitive_value(timed, unit):
    driver = timed(IndexDefinition((TEXT, TAG)))
    value = unit * (8_000_000 // len(unit)) + b",last word"
    driver.write(b"k", {"t": value, "g": value})
    assert driver.found('"last word" @g:{last word}') == "k"
    for query in ("x", "*x*", '"x x x"', "(x x last)=>{$slop: 99999999}", "%%%" + "x" * 4000 + "%%%"):
        driver.begin(query)
    driver.finish(driver.view.close())


def test_a_million_distinct_words(timed):
    driver = timed(IndexDefinition((TEXT, TAG)))
    value = Random(1).randbytes(4_000_000).hex(",", 4).encode()
    driver.write(b"k", {"t": value, "g": value})
    for query in ("*a*", "@g:{*a*}", "%%%abc%%%", "%%%abcdef12%%%", "*a* " * 10_000):
        driver.begin(query)
    driver.write(b"k", None)
    driver.compact()
    assert driver.statistics().total_bytes == 0


def test_most_fields_and_tokens(timed):
    fields = tuple(Field(b"t", b"f%d" % number, "TEXT") for number in range(1024))
    driver = timed(IndexDefinition(fields))
    for number in range(10):
        driver.write(b"%d" % number, {"t": b"x y z"})
    assert driver.search('"x y"', load=[(field.name, field.name) for field in fields]).total == 10
    for query in (" ".join(f"~w{n}" for n in range(5000)), '"' + "x " * 10_000 + '"', "* " * 10_000):
        driver.begin(query, slop=1)
    driver.finish(driver.view.close())


def test_most_dimensions(timed):
    driver = timed(IndexDefinition((Field(b"v", b"v", "VECTOR", vector=VectorOptions(32_768, "FLOAT64", "L2")),)))
    vector = b"?" * 8 * 32_768
    for number in range(1000):
        driver.write(b"%d" % number, {"v": vector})
    assert driver.search("*=>[KNN 1000000 @v $q]", parameters={b"q": vector}).total == 1000
    driver.begin("@v:[VECTOR_RANGE 1 $q]" * 1600, parameters={b"q": vector})
    driver.finish(driver.view.close())


def test_most_values_of_a_document(timed):
    """A document is decoded in one step, as by any JSON command. On a slow machine, this alone takes 100 ms."""
    driver = timed(IndexDefinition((Field(b"$.a", b"a", "TAG"),), on="JSON"))
    value = {"a": [f"{number:030}" for number in range(499_000)]}
    driver.store(b"k", value)
    began_s = time.thread_time()
    driver.keys[b"k"].text()
    driver.slice_s_max = max(driver.slice_s_max, 1.25 * (time.thread_time() - began_s))
    driver.write(b"k", value)
    assert driver.found("@a:{*498999}", load=[(b"a", b"a")]) == driver.found("*", load_all=True) == "k"


def test_a_million_hits(timed):
    driver = timed(IndexDefinition((TAG, Field(b"v", b"v", "VECTOR", vector=VectorOptions(1, metric="L2")))))
    random = Random(1)
    for number in range(1_000_000):
        driver.write(b"%x" % number, {"v": random.randbytes(3) + b"?", "g": b"%d" % random.getrandbits(40)})
    assert len(driver.search("*=>[KNN 1000000 @v $q]", parameters=PARAMETERS).hits) == 1_000_000
    with pytest.raises(Refused, match="32 MiB"):
        driver.search("*", count=None, sort_by=b"g", load_all=True)
    driver.finish(driver.view.close())


def test_queries_past_the_limits(timed):
    driver = timed(IndexDefinition(FIELDS))
    for query in PAST_LIMITS:
        with pytest.raises(Refused, match="limit"):
            driver.search(query, parameters=PARAMETERS)
    for unit in (". ", "'", "x'", "@", "@x|", "%", "=> ", "w'", '"\\', "{x ", "[( "):
        with pytest.raises(Refused):
            driver.search(unit * 300_000 + ")")
