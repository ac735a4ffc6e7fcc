"""The quantized scan finds exactly what the plain scan finds, and a distance depends only on the two vectors."""

import numpy as np
import pytest

from raftkv import Refused
from raftkv.extensions.search.engine import columns, neighbors, quantization, segment, vectors
from raftkv.extensions.search.model import Field, IndexDefinition, VectorOptions
from tests.search.driver import Driver

METRICS = ["L2", "IP", "COSINE"]
EXPONENTS = {
    "FLOAT16": [-7, -4, 3],
    "BFLOAT16": [-39, -22, 14, 19, 37],
    "FLOAT32": [-44, -23, -16, -8, 14, 19, 37],
    "FLOAT64": [-320, -160, -23, 14, 39, 154, 306],
}
"""Magnitudes at which the elements or their products underflow or overflow."""


def random_vectors(random, count, dimensions, element_type):
    shape = (count, dimensions)
    match random.integers(6):
        case 0:
            matrix = random.normal(size=shape)
        case 1:  # ties, and the largest sums of codes
            matrix = random.integers(-1, 2, (count, 1)) * (random.random(shape) < 0.99)
        case 2:  # closer together than the codes can tell
            matrix = random.normal(size=dimensions) + random.normal(size=shape) * 10.0 ** random.integers(-8, -1)
        case 3:  # all elements have the largest quantization error, in the same direction
            matrix = (random.integers(100, 102, shape) + random.choice([0.4999, 0.5, 0.5001], (count, 1))) / 127
            matrix[:, 0] = 1
        case 4:  # one element dominates
            matrix = random.random(shape) * 10.0 ** random.integers(-6, -1, (count, 1))
            matrix[:, 0] = 1
        case _:
            matrix = random.normal(size=shape) * (random.random(shape) < 0.05)
    exponents = random.choice(EXPONENTS[element_type], (random.choice([1, count]), 1))
    is_extreme = random.random((count, 1)) < random.choice([0, 0.1, 1])
    return (matrix * 10.0 ** (exponents * is_extreme))[random.integers(count, size=count)]  # with duplicates


def blob(vector, element_type):
    if element_type == "BFLOAT16":
        return vector.astype("<f4").view("<u2")[1::2].tobytes()
    return vector.astype(element_type.lower()).tobytes()


def vector_options(element_type, dimensions, metric):
    return VectorOptions(algorithm="FLAT", element_type=element_type, dimensions=dimensions, metric=metric)


def index_of(options, writes, on="HASH", is_compiled=True):
    vector, group = (b"$.v[*]", b"$.g") if on == "JSON" else (b"v", b"g")
    fields = (
        Field(identifier=vector, name=b"v", kind="VECTOR", vector=options),
        Field(identifier=group, name=b"g", kind="NUMERIC"),
    )
    index = Driver(IndexDefinition(on=on, prefixes=(b"",), fields=fields))
    with pytest.MonkeyPatch.context() as patch:
        if not is_compiled:
            patch.setattr(quantization, "_kernel", None)
        for key, value in writes:
            index.write(key, value)
    return index


def hashes_of(matrix):
    return [(b"%d" % number, {"v": blob(vector, "FLOAT32")}) for number, vector in enumerate(matrix)]


def check_bounds(seed):
    random = np.random.default_rng(seed)
    element_type = str(random.choice(list(EXPONENTS)))
    dimensions = 32_768 if seed % 25 == 0 else int(random.choice([64, 67, 768]))
    options = vector_options(element_type, dimensions, METRICS[seed % 3])
    given = [each for _ in range(2) for each in random_vectors(random, 6, dimensions, element_type)]
    matrix = np.array([vectors.from_blob(blob(each, element_type), options) for each in given])
    records = np.frombuffer(b"".join(map(quantization.quantized, matrix)), quantization.record_type(options))
    for target in matrix[::2]:
        bounds = quantization.QuantizedQuery(target, options.metric).lower_bounds(records)
        assert (bounds <= vectors.distances(matrix, target, options.metric)).all(), f"seed {seed}"


def random_writes(random, matrix, element_type, on):
    for vector in matrix:
        group = int(random.integers(10))
        if random.random() < 0.1:
            value = random.choice([None, {"g": b"1" if on == "HASH" else 1}])
        elif on == "JSON":
            value = {"g": group, "v": random.choice(matrix, random.integers(4)).tolist()}
        else:
            damage = random.choice([0, np.nan, np.inf], p=[0.96, 0.02, 0.02])
            value = {"g": b"%d" % group, "v": blob(vector + damage, element_type)}
        yield b"%d" % random.integers(2 * len(matrix)), value


def check_hits(seed, patch):
    random = np.random.default_rng(seed)
    element_type = str(random.choice(list(EXPONENTS)))
    options = vector_options(element_type, int(random.choice([64, 67, 130])), METRICS[seed % 3])
    on = str(random.choice(["HASH", "JSON"]))
    matrix = random_vectors(random, 90, options.dimensions, element_type)
    writes = list(random_writes(random, matrix[:80], element_type, on))
    patch.setattr(neighbors, "ELEMENTS_MIN", 0)
    patch.setattr(neighbors, "SPARE_ROWS", int(random.integers(3)))
    patch.setattr(columns, "GATHERED_ROWS_MAX", int(random.choice([0, 10])))
    indexes = []
    for is_compiled in (False, True):
        patch.setattr(segment, "ROWS_MAX", int(random.choice([37, 1000])))
        patch.setattr(columns, "BLOCK_BYTES", int(random.choice([2000, 1 << 20])))
        indexes.append(index_of(options, writes, on, is_compiled))

    def same_hits(query, **params):
        encoded = {name.encode(): value for name, value in params.items()}
        request = {"parameters": encoded, "dialect": 2, "count": None, "sort_by": b"d"}
        fast = indexes[1].search(query, **request)
        with patch.context() as plainly:
            plainly.setattr(neighbors, "_NARROWING_COUNT_MAX", 0)
            plainly.setattr(columns, "GATHERED_ROWS_MAX", 0)
            plain = indexes[0].search(query, **request)
        assert (fast.total, fast.hits) == (plain.total, plain.hits), f"seed {seed}"
        return plain.hits

    for vector in matrix[-3:]:
        target = blob(vector, element_type)
        group = f"@g:[{random.choice([0, 0, 4, 8])} 9]"
        hits = same_hits(f"{group}=>[KNN {random.choice([0, 1, 1, 2, 5, 100])} @v $q AS d]", q=target)
        radius = b"%r" % max([0.0, *(hit.distance for hit in hits if hit.distance < np.inf)])
        in_range = "@v:[VECTOR_RANGE $r $q]=>{$YIELD_DISTANCE_AS: d}"
        same_hits(f"{group} {random.choice(['', '|'])} {in_range}", q=target, r=radius)


SEEDS = [pytest.param(range(12), marks=pytest.mark.slow), pytest.param(range(12, 150), marks=pytest.mark.long)]


@pytest.mark.parametrize("seeds", SEEDS)
def test_no_bound_exceeds_its_distance(seeds):
    for seed in range(5 * seeds.start, 5 * seeds.stop):
        check_bounds(seed)


@pytest.mark.parametrize("seeds", SEEDS)
def test_the_quantized_scan_has_the_hits_of_the_plain_scan(seeds, monkeypatch):
    for seed in seeds:
        check_hits(seed, monkeypatch)


@pytest.mark.long
@pytest.mark.parametrize(("constant", "wrong"), [("_QUANTIZATION_ERROR", 0.45), ("_EPSILON", 0), ("_UNDERFLOW_MAX", 0)])
def test_a_bound_that_is_too_tight_is_caught(constant, wrong, monkeypatch):
    monkeypatch.setattr(quantization, constant, wrong)
    with pytest.raises(AssertionError, match="seed"):
        test_no_bound_exceeds_its_distance(range(150))


@pytest.mark.long
def test_a_lost_neighbor_is_caught(monkeypatch):
    monkeypatch.setattr(quantization, "_QUANTIZATION_ERROR", 0.4)
    with pytest.raises(AssertionError, match="seed"):
        test_the_quantized_scan_has_the_hits_of_the_plain_scan(range(150), monkeypatch)


@pytest.mark.long
@pytest.mark.parametrize("metric", METRICS)
def test_few_vectors_are_reranked(metric, monkeypatch):
    matrix = np.random.default_rng(1).normal(size=(1400, 768))
    index = index_of(vector_options("FLOAT32", 768, metric), hashes_of(matrix))
    exact = vectors.distances
    counts = []

    def counted(block, **arguments):
        counts.append(len(block))
        return exact(block, **arguments)

    monkeypatch.setattr(vectors, "distances", counted)
    for query in ("*=>[KNN 1 @v $q]", "@v:[VECTOR_RANGE 0.1 $q]")[: 1 if metric == "IP" else 2]:
        assert index.found(query, parameters={b"q": blob(matrix[7], "FLOAT32")}, dialect=2) == "7"
    assert sum(counts) < 50
    with pytest.raises(Refused, match="finite"):
        index.search("*=>[KNN 1 @v $q]", parameters={b"q": blob(matrix[7] * np.inf, "FLOAT32")}, dialect=2)


@pytest.mark.parametrize("dimensions", [quantization.DIMENSIONS_MIN, 768])
def test_quantized_vectors_count_as_memory_but_not_towards_the_limit_of_a_document(dimensions, monkeypatch):
    monkeypatch.setattr(columns, "ROW_BYTES_MAX", 4 * dimensions + 10)
    options, writes = vector_options("FLOAT32", dimensions, "L2"), hashes_of(np.ones((1, dimensions)))
    plain, fast = index_of(options, writes, is_compiled=False), index_of(options, writes)
    assert plain.found("*") == fast.found("*") == "0"
    assert 1.25 < fast.statistics().vector_bytes / plain.statistics().vector_bytes < 1.3
    assert fast.view.size_bytes() > plain.view.size_bytes() + dimensions


@pytest.mark.parametrize("metric", ["L2", "IP"])
@pytest.mark.parametrize("dimensions", [1, 3, 17, 768, 8192, 8193, 8195, 20_000, 32_768])
def test_a_distance_does_not_depend_on_the_other_vectors_of_its_block(dimensions, metric):
    for element_type in (np.float32, np.float64):
        matrix = np.random.default_rng(1).normal(size=(11, dimensions)).astype(element_type)
        alone = [vectors.distances(np.array([row]), matrix[0], metric).item() for row in matrix]
        assert vectors.distances(matrix, matrix[0], metric).tolist() == alone
