"""The query language by example, its errors and limits, and a fuzzer: any input gets a result or a refusal."""

import struct
import sys
from random import Random

import pytest

from raftkv import Refused
from raftkv.extensions.search.language.stems import stem_of
from raftkv.extensions.search.model import (
    LANGUAGES,
    Field,
    GeoFilter,
    IndexDefinition,
    NumericFilter,
    VectorOptions,
)
from tests.search.driver import Driver
from tests.support.allocations import traced_memory

FIELDS = (
    Field(b"t", b"t", "TEXT", index_empty=True),
    Field(b"u", b"u", "TEXT", no_stem=True),
    Field(b"g", b"g", "TAG", separator=b",", index_empty=True, index_missing=True),
    Field(b"n", b"n", "NUMERIC"),
    Field(b"n", b"hidden", "NUMERIC", no_index=True),
    Field(b"n", b"$.n", "NUMERIC"),
    Field(b"p", b"p", "GEO"),
    Field(b"v", b"v", "VECTOR", vector=VectorOptions(1, metric="L2")),
)
PARAMETERS = {
    b"q": struct.pack("<f", 0),
    b"nan": b"\xff" * 4,
    b"two": b"2",
    b"syntax": b"c d|a-b",
    b"star": b"*",
    b"stop": b"the",
    b"long": b"x" * 4096,
}


def filled():
    driver = Driver(IndexDefinition(FIELDS))
    driver.write(b"1", {"t": b"Red foxes don't run", "g": b"a-b, C D", "n": b"1", "v": struct.pack("<f", 1)})
    driver.write(b"2", {"t": b"the fox is red", "u": b"dogs", "g": b"x.y@z,", "n": b"2", "v": struct.pack("<f", 2)})
    driver.write(b"3", {"t": b"", "u": rb"users\.7 blue " + b"\xff", "n": b"-.5", "p": b"13.4,52.5"})
    return driver


MATCHES = {
    "*": "1 2 3",
    "": "",
    "the": "",
    "red AND fox": "1 2",
    "red dogs|blue": "2 3",
    "red -dogs": "1",
    "Red, fox?": "1 2",
    "don't run, don't": "1",
    "dog": "",
    "w'r?d'": "1 2",
    '"fox red"': "2",
    "'red foxes'": "1",
    "@t:red dogs": "2",
    "@t:(red dogs)": "",
    "@t|u:(red dogs)": "2",
    "@t:''": "3",
    r"@u:users\.*": "3",
    b"\xff": "3",
    "%blu% | %%dugz%%": "2 3",
    "@unknown:red | @unknown:{x} | @unknown:[1 2] | @hidden:[1 2] | @g:red": "",
    r"@g:{a\-b}@g:{c d}": "1",
    "@g:{x.y@z}": "2",
    "@g:{*.y*}": "2",
    '@g:{""}': "2",
    "-ismissing(@g)": "1 2",
    "@n!=1": "2 3",
    "@n==$two": "2",
    "@n:[-$two .5]": "3",
    r"@\$\.n:[1 1]": "1",
    "@p:[13.4 52.6 12 KM]": "3",
    "@p:[13.4 52.6 11 km]": "",
    "@g:{$syntax} | $syntax | @g:{$star} | $star": "",
    "red @t:$stop": "",
    "(@n>1)=>[KNN $two @v $q EF_RUNTIME 10 HYBRID_POLICY BATCHES BATCH_SIZE 5 AS d]": "2",
    "(* => [ knn 1 @v $q ]=>{$yield_distance_as: d})": "1",
    "(@v:[VECTOR_RANGE $two $q]=>{$YIELD_DISTANCE_AS: d; $EPSILON: 0.1} red)": "1",
    "((red=>{$weight: 1e308})=>{$weight: 1e308}) dogs": "2",
    "(" * 1000 + "blue" + " | @g:{c d})" * 1000: "1 3",
    "(red (blue|" * 64 + "dogs" + "))" * 64: "2",
}

REFUSALS = {
    "(red": "Syntax error",
    "red )": "Syntax error at offset 4 near",
    '"red': "Syntax error",
    "@g:{}": "Syntax error",
    "{x}": "one @field",
    "%red%%": "as many %",
    "@n:[nan 1]": "a number",
    "@n:[$syntax 1]": "a number",
    "@p:[200 0 1 km]": "a longitude",
    "$absent": "No such parameter `absent`",
    f"w'{'?' * 129}'": "128 bytes in a wildcard",
    "red=>{$phonetic: true}": "not supported",
    "ismissing(@n)": "INDEXMISSING",
    "*=>[KNN 1 @v $two]": "blob size",
    "*=>[KNN 1 @v $nan]": "finite",
    "*=>[KNN 1 @n $q]": "a vector field",
    "*=>[KNN 1 @v $q AS n]": "already exists",
    "red (*=>[KNN 1 @v $q])": "whole query",
}

PAST_LIMITS = {
    "x " * 10_001: "10000 tokens",
    "(" * 500_000: "10000 tokens",
    '"' + "x " * 500_000 + '"': "10000 tokens",
    "-" * 129 + "x": "128 levels",
    "~" * 9000 + "x": "128 levels",
    "y" * 1_048_577: "1048576 bytes",
    "$long " * 300: "1048576 bytes",
    "z" * 4097: "4096 bytes in a term",
    r"\." * 500_000: "4096 bytes in a term",
    "*=>[KNN 1000001 @v $q]": "1000000 nearest",
    "".join(f"@v:[VECTOR_RANGE 1 $q]=>{{$yield_distance_as: d{n}}}" for n in range(17)): "16 named distances",
}


def short(query):
    return query[:40]


@pytest.mark.parametrize("query", MATCHES, ids=short)
def test_matches(query):
    assert filled().found(query, parameters=PARAMETERS, grammar=2) == MATCHES[query]


@pytest.mark.parametrize("query", REFUSALS)
def test_refusals(query):
    with pytest.raises(Refused, match=REFUSALS[query]):
        filled().found(query, parameters=PARAMETERS)


@pytest.mark.long
@pytest.mark.parametrize("query", PAST_LIMITS, ids=short)
def test_a_query_past_a_limit_is_refused_with_little_memory(query):
    with traced_memory() as traced:
        with pytest.raises(Refused, match=f"limit of {PAST_LIMITS[query]}"):
            filled().found(query, parameters=PARAMETERS)
        assert traced()[1] < 16 << 20


@pytest.mark.parametrize(
    ("query", "options", "keys"),
    [
        ("fox", {"verbatim": True}, "2"),
        ("running", {"language": "german"}, ""),
        ("red fox", {"in_order": True}, "1"),
        ("run red", {"slop": 2}, ""),
        ("run red", {"slop": 3}, "1"),
        ("run red", {"slop": -1}, "1"),
        ("red|blue", {"in_fields": [b"u"]}, "3"),
        ("red", {"numeric_filters": [NumericFilter(b"n", 1, 2, excludes_low=True)]}, "2"),
        ("*", {"geo_filters": [GeoFilter(b"p", 13.4, 52.5, 1)]}, "3"),
    ],
)
def test_options(query, options, keys):
    assert filled().found(query, **options) == keys


def test_every_language_has_a_stemmer():
    assert all(stem_of(b"running", language) for language in LANGUAGES)


def fuzz(count, seed):
    """Splice valid queries and stray bytes. Return how many were accepted."""
    random = Random(seed)
    driver = filled()
    samples = [query.encode() for query in (*MATCHES, *REFUSALS) if isinstance(query, str) and len(query) < 100]
    accepted = 0
    for _ in range(count):
        query = random.choice(samples)
        for _ in range(random.randint(1, 3)):
            other = random.choice(samples)
            stray = bytes([random.choice(b"\\\"'$%*@|-~:;,(){}[] \n\0")])
            number = random.choice([b"inf", b"1e999", b"-1", b"9" * 30, b"$nan"])
            inserted = random.choice(
                [b"", other, other[random.randint(0, 9) :][:9], stray, number, random.randbytes(1)]
            )
            at = random.randint(0, len(query))
            query = query[:at] + inserted + query[at + random.randrange(3) :]
        try:
            slop, grammar = random.choice([None, 1]), random.randrange(3)
            driver.search(query, parameters=PARAMETERS, load_all=True, slop=slop, grammar=grammar)
            accepted += 1
        except Refused as refusal:
            assert refusal.reply.text.isprintable(), query  # noqa: PT017
        except Exception as error:
            error.add_note(repr(query))
            raise
    return accepted


@pytest.mark.long
def test_any_input_gets_a_result_or_a_refusal():
    assert 300 < fuzz(3000, seed=1) < 2700


if __name__ == "__main__":
    print(fuzz(*map(int, sys.argv[1:])), "queries were valid")
