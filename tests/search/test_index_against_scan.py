"""The index against a brute-force scan, with tiny segments and slices, and with writes and compaction between slices.

A result must be right in every respect for one moment between the start and the end of its search.
"""

import inspect
import math
import sys
import textwrap
from random import Random
from typing import NamedTuple

import pytest

from raftkv.extensions.search.engine import (
    columns,
    index,
    key_order,
    loading,
    proximity,
    ranking,
    scoring,
    segment,
    terms,
)
from raftkv.extensions.search.language import pace, patterns, words
from tests.search.driver import Driver
from tests.support.search_oracle import World, blob, distance

SIZES = [
    (segment, "ROWS_MAX", [3, 11, 1000]),
    (key_order, "BATCH_ROWS", [2, 512]),
    (index, "DEAD_BYTES_MIN", [0, 2000]),
    (terms, "PAGE_POSITIONS", [7, 60, 10_000]),
    (terms, "BATCH_POSITIONS", [2, 1000]),
    (proximity, "WINDOW_POSITIONS", [17, 1000]),
    (columns, "BLOCK_BYTES", [30, 10_000]),
    (ranking, "STRINGS_PER_RUN", [2, 1000]),
    (ranking, "SURPLUS_ROWS_MIN", [0, 0, 100]),
    (scoring, "REMEMBERED_ROWS_MAX", [500, 10**6]),
    (words, "PIECE_BYTES", [13, 8192]),
    (pace, "SLICE_US", [20, 200, 1500]),
]


class Version(NamedTuple):
    document: dict
    stored: dict


def is_close(a, b):
    return math.isclose(a, b, abs_tol=1e-6) if isinstance(a, float) and b is not None else a == b


class Run:
    def __init__(self, random):
        self.random = random
        self.world = World(random)
        self.driver = Driver(self.world.definition)
        self.keys = [b"k%d" % number for number in range(random.choice([3, 12, 12, 30, 60]))]
        self.state = {}
        self.writes = 0

    def write(self):
        random, world = self.random, self.world
        self.writes += 1
        key = random.choice(self.keys)
        old = self.state.pop(key, None)
        document = world.document()
        new = Version(document, world.rendered(document))
        action = random.choice(["replace"] * 5 + ["touch", "touch", "delete", "invalid"])
        if old and (action == "touch" or {**new.stored, "stamp": old.stored["stamp"]} == old.stored):
            new = old
        stored = {**new.stored, "stamp": str(self.writes) if world.is_json else b"%d" % self.writes}
        if action == "invalid":
            field = random.choice(world.of_kind("NUMERIC", "GEO", "VECTOR"))
            stored[f"s{field.name[1:].decode()}"] = ["x"] if world.is_json else b"x"
        elif action != "delete":
            self.state[key] = new._replace(stored=stored)
        self.driver.write(key, None if action == "delete" else stored)
        for _ in range(random.choice([0, 1, 5])):
            self.driver.view.maintain()

    def search(self):
        random, world = self.random, self.world
        world.parameters.clear()
        self.clause = world.clause(random.randrange(4))
        self.sorted_field = random.choice([None, random.choice(world.of_kind("NUMERIC", "TAG", "TEXT"))])
        self.options = {
            "count": random.choice([0, 1, 5, None]),
            "scorer": random.choice(["TFIDF", "BM25STD"]),
            "with_scores": random.random() < 0.7,
            "sort_by": self.sorted_field and self.sorted_field.name,
            "descending": random.random() < 0.5,
            "in_keys": random.choice([None, None, None, self.keys[::2]]),
            "load": [(b"$.stamp" if world.is_json else b"stamp", b"stamp")],
        }
        text, self.nearest = self.clause.text, None
        if random.random() < 0.25:
            field = random.choice(world.of_kind("VECTOR"))
            self.nearest = _, target, k = field, world.value(field), random.choice([0, 1, 4, 500])
            text += f"=>[KNN {k} @{field.name.decode()} {world.parameter(blob(target, field.vector.element_type))}]"
        moments = [dict(self.state)]
        chance = random.choice([0, 0.1, 1])

        def between():
            if random.random() < chance and len(moments) < 10:
                self.write()
                self.write()
                moments.append(dict(self.state))

        result = self.driver.search(text, between, parameters=world.parameters, **self.options)
        assert any(self.explains(state, result) for state in moments), (text, self.options, result)

    def sort_value(self, version):
        field = self.sorted_field
        if field is None or field.name not in version.document:
            return None
        if field.kind == "NUMERIC":
            return version.document[field.name][0]
        stored = version.stored[f"s{field.name[1:].decode()}"]
        text = stored[0] if self.world.is_json else stored.decode()
        return (text.lower() if field.sortable and not field.case_sensitive else text).encode()

    def explains(self, state, result):
        options, hits = self.options, result.hits
        if any(
            hit.key not in state or int(hit.values.get(b"stamp", 0)) != int(state[hit.key].stored["stamp"])
            for hit in hits
        ):
            return False
        scores = self.world.scan(self.clause, {key: each.document for key, each in state.items()}, options["scorer"])
        keys = sorted(scores.keys() & (options["in_keys"] or self.keys), key=lambda key: (len(key), key))
        total, count = len(keys), options["count"]
        if len({hit.key for hit in hits}.intersection(keys)) != len(hits):
            return False
        if options["with_scores"] and not all(is_close(hit.score, scores[hit.key]) for hit in hits):
            return False
        if any(hit.sort_value != self.sort_value(state[hit.key]) for hit in hits):
            return False
        if self.nearest:
            field, target, count = self.nearest
            costs = {
                key: distance(field, state[key].document, target) for key in keys if field.name in state[key].document
            }
            total, reported = min(count, len(costs)), [hit.distance for hit in hits]
        elif self.sorted_field:
            values = {key: self.sort_value(state[key]) for key in keys}
            step = -1 if options["descending"] else 1
            order = sorted((key for key in keys if values[key] is not None), key=values.get)[::step]
            order += [key for key in keys if values[key] is None][::step]
            return (result.total, [hit.key for hit in hits]) == (total, order[:count])
        else:
            costs, reported = {key: -scores[key] for key in keys}, [-hit.score for hit in hits]
        # Rounding can swap near ties, so the costs are compared, and the order of exact ties.
        best = sorted(costs.values())[:count]
        ranks = [(cost, len(hit.key), hit.key) for cost, hit in zip(reported, hits, strict=True)]
        return (
            (result.total, len(hits)) == (total, len(best))
            and all(map(is_close, reported, best, strict=False))
            and all(map(is_close, reported, [costs.get(hit.key) for hit in hits], strict=False))
            and ranks == sorted(ranks)
        )


def check(seeds):
    for seed in seeds:
        random = Random(seed)
        with pytest.MonkeyPatch.context() as patch:
            for module, name, sizes in SIZES:
                patch.setattr(module, name, random.choice(sizes))
            run = Run(random)
            try:
                for _ in range(2 * len(run.keys)):
                    run.write()
                for _ in range(15):
                    run.write()
                    run.search()
                run.driver.compact()
                assert run.driver.statistics().documents == len(run.state)
            except Exception as error:
                error.add_note(f"seed {seed}")
                raise


@pytest.mark.long
def test_results_equal_those_of_a_scan():
    check(range(40))


BUGS = {
    "changed values are loaded": (loading.HitLoader, "values", "elif segment.alive[row]:", "elif True:"),
    "searches miss other fields' changes": (index.SearchIndex, "_is_observed", "self.open_searches > 0 or ", ""),
    "compaction revives a key": (index.SearchIndex, "update", "compacts and self.locate(key) != old", "False"),
    "longer keys come first": (key_order.KeyOrder, "ranks", "sorted(self._rows_by_length)", "self._rows_by_length"),
    "dead rows count for the length": (segment.IndexSegment, "kill", "self.scaled_length -=", "_ ="),
    "a segment is freed under a search": (index.SearchIndex, "compact", " if not each.readers", ""),
    "an invalid document stays": (index.SearchIndex, "_add", "is_valid = False", "pass"),
    "dead rows count for the IDF": (scoring.Scoring, "count", "segment, alive, word", "segment, alive | True, word"),
    "slop spans rows": (proximity._Finder, "rows_starting_in", "== column.owners_of(ends)", ">= 0"),
    "phrases end with a window": (proximity._Finder, "_next", "found[-1] != _NOWHERE", "True"),
    "a stem has one word": (terms.Page, "learn", "*self.words_by_stem.get(stem, ()), term", "term,"),
    "fuzzy terms lose candidates": (patterns.TermPattern, "fragments", ", parts[-1] + BOUNDARY", ""),
    "the farthest vector counts": (columns.PointColumn, "lowest", "np.fmin", "np.fmax"),
    "selection drops ties": (ranking.Ranking, "_best", "costs <=", "costs <"),
}


@pytest.mark.long
@pytest.mark.deep
@pytest.mark.parametrize("bug", BUGS)
def test_the_comparison_finds(bug, monkeypatch):
    cls, name, right, wrong = BUGS[bug]
    source = textwrap.dedent(inspect.getsource(getattr(cls, name)))
    assert source.count(right) == 1
    defined = {}
    exec(source.replace(right, wrong), vars(sys.modules[cls.__module__]), defined)
    monkeypatch.setattr(cls, name, defined[name])
    with pytest.raises((AssertionError, LookupError, TypeError, ValueError)):
        check(range(300))


if __name__ == "__main__":
    count, first_seed = map(int, sys.argv[1:])
    check(range(first_seed, first_seed + count))
