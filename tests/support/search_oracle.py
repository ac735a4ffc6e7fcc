"""Random schemas, documents and queries, and a brute-force scan that shares no code with the search engine.

A document is a dict from field names to lists of plain values: lists of words, tags, numbers, points or vectors. It is
rendered as a hash or as JSON with random case and punctuation. A clause is a query's text together with a function that
scores one document, so the oracle needs neither a tokenizer nor a parser.
"""

import itertools
import math
import re
import struct
from collections import Counter
from collections.abc import Callable
from functools import cache
from typing import NamedTuple

from raftkv.extensions.search.model import Field, IndexDefinition, VectorOptions

WORDS = ["run", "runs", "running", "ran", "cat", "cats", "cart", "é", "été", "x-y", "a_1", "42"]
TAGS = ["red", "Red", "reddish", "dark red", "a-b", "x|y}", "$p", "ü*", "a\0b"]
STEMS = {word: word for word in WORDS} | {"runs": "run", "running": "run", "cats": "cat"}


class Clause(NamedTuple):
    """`score(document, corpus)` is None without a match. `accepts(field, word)` exists for words."""

    text: str
    score: Callable
    accepts: Callable | None = None


def escaped(term):
    return re.sub(r"(\W)", r"\\\1", term)


@cache
def levenshtein(a, b):
    if not a or not b:
        return len(a) + len(b)
    return min(levenshtein(a[1:], b) + 1, levenshtein(a, b[1:]) + 1, levenshtein(a[1:], b[1:]) + (a[0] != b[0]))


def kilometers(a, b):
    def on_sphere(point):
        longitude, latitude = map(math.radians, point)
        return math.cos(latitude) * math.cos(longitude), math.cos(latitude) * math.sin(longitude), math.sin(latitude)

    return 2 * 6372.797560856 * math.asin(min(1, math.dist(on_sphere(a), on_sphere(b)) / 2))


def blob(vector, element_type):
    if element_type == "BFLOAT16":
        return b"".join(struct.pack("<f", number)[2:] for number in vector)
    code = {"FLOAT16": "e", "FLOAT32": "f", "FLOAT64": "d"}[element_type]
    return struct.pack(f"<{len(vector)}{code}", *vector)


def distance(field, document, target):
    def to(vector):
        if field.vector.metric == "L2":
            return sum((a - b) ** 2 for a, b in zip(vector, target, strict=True))
        lengths = math.hypot(*vector) * math.hypot(*target) if field.vector.metric == "COSINE" else 1
        return 1 - sum(a * b for a, b in zip(vector, target, strict=True)) / (lengths or 1)

    return min(map(to, document.get(field.name, [])), default=None)


def words_in(document, field):
    """Values are one position apart."""
    return [word for value in document.get(field.name, []) for word in (*value, None)]


class Corpus:
    def __init__(self, world, documents, scorer):
        self.fields = world.of_kind("TEXT")
        self.documents = list(documents)
        self.scorer = scorer
        self.factor = world.definition.score
        self.total_length = sum(self.frequency(each, lambda *_: True) for each in self.documents)
        self.containing = cache(lambda accepts: sum(self.frequency(each, accepts) > 0 for each in self.documents))

    def frequency(self, document, accepts):
        return sum(f.weight for f in self.fields for word in words_in(document, f) if word and accepts(f, word))

    def of_word(self, document, accepts):
        frequency = self.frequency(document, accepts)
        if not frequency:
            return None
        total, containing = len(self.documents), self.containing(accepts)
        if self.scorer == "TFIDF":
            return self.of_frequency(document, frequency) * int(math.log2(1 + total / containing))
        return self.of_frequency(document, frequency) * math.log((total + 1) / (containing + 0.5))

    def of_frequency(self, document, frequency):
        if self.scorer == "TFIDF":
            counts = Counter((f.name, f.weight, word) for f in self.fields for word in words_in(document, f) if word)
            return self.factor * frequency / max((key[1] * count for key, count in counts.items()), default=1)
        relative_length = self.frequency(document, lambda *_: True) * len(self.documents) / (self.total_length or 1)
        return self.factor * frequency * 2.2 / (frequency + 0.3 + 0.9 * relative_length)


class World:
    """One random schema. `parameters` collects those of the generated clauses."""

    def __init__(self, random):
        self.random = random
        self.is_json = random.random() < 0.5
        self.parameters = {}
        kinds = ["TEXT", "TAG", "NUMERIC", "GEO", "VECTOR"]
        kinds += random.choices([*kinds, "TEXT", "TEXT"], k=random.randrange(4))
        random.shuffle(kinds)
        self.fields = tuple(self._field(number, kind) for number, kind in enumerate(kinds))
        self.definition = IndexDefinition(
            self.fields, "JSON" if self.is_json else "HASH", score=random.choice([1, 0.5])
        )

    def _field(self, number, kind):
        choice = self.random.choice
        identifier = b"s%d" % number
        if self.is_json:
            identifier = b"$." + identifier + (b"[*]" if kind == "VECTOR" else choice([b"", b"[*]"]))
        element_type = choice(["FLOAT16", "BFLOAT16", "FLOAT32", "FLOAT64"])
        options = {
            "TEXT": {"weight": choice([1.0, 0.5, 3.0]), "no_stem": choice([False, False, True])},
            "TAG": {
                "separator": b"" if self.is_json else choice([b",", b";"]),
                "case_sensitive": choice([False, True]),
            },
            "VECTOR": {"vector": VectorOptions(choice([1, 3, 9]), element_type, choice(["L2", "IP", "COSINE"]))},
        }.get(kind, {})
        return Field(identifier, b"f%d" % number, kind, index_missing=True, sortable=choice([False, True]), **options)

    def of_kind(self, *kinds):
        return [field for field in self.fields if field.kind in kinds]

    def value(self, field):
        random = self.random
        if field.kind == "TEXT":
            return random.choices(WORDS, k=random.choice([0, 1, 3, 6, 12]))
        if field.kind == "GEO":
            return random.uniform(-180, 180), random.uniform(-85, 85)
        if field.kind == "VECTOR":
            return [random.randint(-4, 4) / 2 for _ in range(field.vector.dimensions)]
        return random.choice(TAGS) if field.kind == "TAG" else random.randint(-6, 6) / 2

    def document(self):
        document = {}
        for field in self.fields:
            count = self.random.choice([0, 1, 1, 1, 2, 3] if self.is_json or field.kind == "TAG" else [0, 1, 1, 1])
            if count:
                document[field.name] = [self.value(field) for _ in range(count)]
        return document

    def rendered(self, document):
        """Return the fields of a hash, or the members of a JSON object."""
        stored = {}
        for field in self.fields:
            if values := [self._rendered(field, value) for value in document.get(field.name, [])]:
                stored[f"s{field.name[1:].decode()}"] = values if self.is_json else field.separator.join(values)
        return stored

    def _rendered(self, field, value):
        choice = self.random.choice
        if field.kind == "VECTOR":
            return value if self.is_json else blob(value, field.vector.element_type)
        if field.kind == "TEXT":
            value = "".join(escaped(choice([w, w.upper()])) + choice([" ", ", ", "-", " The\n"]) for w in value)
        elif field.kind == "GEO":
            value = f"{value[0]},{value[1]}"
        elif field.kind == "TAG":
            value = choice(["", " "]) + value + choice(["", " "])
        return value if self.is_json else str(value).encode()

    def parameter(self, value):
        name = f"p{len(self.parameters)}"
        self.parameters[name.encode()] = value if isinstance(value, bytes) else str(value).encode()
        return f"${name}"

    def clause(self, depth=3):
        if depth and self.random.random() < 0.6:
            return self._compound(self.clause(depth - 1), self.clause(depth - 1))
        makers = [self._word, self._word, self._phrase, self._near, self._filter, self._filter, self._filter]
        return self.random.choice([*makers, lambda: Clause("*", lambda d, corpus: corpus.of_frequency(d, 1))])()

    def _compound(self, a, b):
        text, join = self.random.choice(
            [
                ("({} {})", lambda x, y: None if None in (x, y) else x + y),
                ("({} | the {})", lambda x, y: None if x is y is None else (x or 0) + (y or 0)),
                ("(-{1} {0})", lambda x, y: x if y is None else None),
                ("({} ~{})", lambda x, y: None if x is None else x + (y or 0)),
                ("({0} {1}|-{1})", lambda x, y: 0 if y is None else None if x is None else x + y),
                ("(({})=>{{$weight: 2.5;}})", lambda x, _: None if x is None else 2.5 * x),
            ]
        )
        return Clause(text.format(a.text, b.text), lambda *context: join(a.score(*context), b.score(*context)))

    def _pattern(self, term, normal):
        part, text, test = self.random.choice(
            [
                (term, "{}", str.__eq__),
                (term[:2], "{}*", str.startswith),
                (term[-2:], "*{}", str.endswith),
                (term[1:3] or term, "*{}*", str.__contains__),
            ]
        )
        spelled = self.parameter(part) if self.random.random() < 0.3 else escaped(part)
        return text.format(spelled), text == "{}", lambda other: test(normal(other), normal(part))

    def _word(self):
        random = self.random
        word = random.choice(WORDS)
        text, is_stemmed, test = self._pattern(word.upper(), str.lower)
        if random.random() < 0.25:
            edits = random.randint(1, 3)
            text = "%" * edits + escaped(word) + "%" * edits
            is_stemmed, test = False, lambda other: levenshtein(word, other) <= edits
        fields = self.of_kind("TEXT")
        if random.random() < 0.5:
            fields = random.choices(fields, k=random.randint(1, 2))
            text = f"@{'|'.join(field.name.decode() for field in fields)}:{text}"

        @cache
        def accepts(field, other):
            return field in fields and (
                test(other) or (is_stemmed and not field.no_stem and STEMS[other] == STEMS[word])
            )

        return Clause(text, lambda document, corpus: corpus.of_word(document, accepts), accepts)

    def _phrase(self):
        words = self.random.choices(WORDS, k=self.random.choice([1, 2, 2, 3]))
        tests = [lambda _, other, word=word: other == word for word in words]
        return self._proximity('"' + " of ".join(map(escaped, words)) + '"', tests, 0, True)

    def _near(self):
        words = [self._word() for _ in range(self.random.randint(2, 3))]
        slop, in_order = self.random.choice([0, 1, 3, 100]), self.random.random() < 0.5
        text = f"(({' '.join(word.text for word in words)})=>{{$slop: {slop}; $inorder: {in_order}}})"
        return self._proximity(text, [word.accepts for word in words], slop, in_order)

    def _proximity(self, text, tests, slop, in_order):
        def score(document, corpus):
            for field in corpus.fields:
                words = list(enumerate(words_in(document, field)))
                for places in itertools.product(*([at for at, w in words if w and test(field, w)] for test in tests)):
                    is_ordered = all(a < b for a, b in itertools.pairwise(places))
                    if max(places) - min(places) < len(tests) + slop and (is_ordered or not in_order):
                        return sum(corpus.of_word(document, test) for test in tests)
            return None

        return Clause(text, score)

    def _filter(self):
        random = self.random
        if random.random() < 0.1:
            name = random.choice(self.fields).name
            return Clause(f"ismissing(@{name.decode()})", lambda document, _: None if name in document else 0)
        field = random.choice(self.of_kind("TAG", "NUMERIC", "GEO", "VECTOR"))
        text, test = self._condition(field, self.value(field), self.value(field))
        return Clause(
            f"@{field.name.decode()}{text}", lambda d, _: 0 if any(map(test, d.get(field.name, []))) else None
        )

    def _condition(self, field, a, b):
        if field.kind == "TAG":
            normal = str if field.case_sensitive else str.lower
            text, _, test = self._pattern(a, normal)
            return f':{{ {text} | "{b}"}}', lambda tag: test(tag) or normal(tag) == normal(b)
        if field.kind == "GEO":
            radius = self.random.uniform(0, 15_000)
            return f":[{a[0]} {a[1]} {radius} km]", lambda point: kilometers(point, a) <= radius
        if field.kind == "VECTOR":
            radius = self.random.choice([0.3137, 1.1371, 9.1])
            text = f":[VECTOR_RANGE {radius} {self.parameter(blob(a, field.vector.element_type))}]"
            return text, lambda vector: distance(field, {field.name: [vector]}, a) <= radius
        return self.random.choice(
            [
                (f":[{a} {b}]", lambda n: a <= n <= b),
                (f":[({a} +inf]", lambda n: a < n),
                (f":[-inf, ({self.parameter(b)}]", lambda n: n < b),
                (f":[{a}]", lambda n: n == a),
                (f">={a}", lambda n: n >= a),
                (f" < {a}", lambda n: n < a),
            ]
        )

    def scan(self, clause, documents, scorer="TFIDF"):
        """Return the score of each key whose document matches."""
        corpus = Corpus(self, documents.values(), scorer)
        scores = {key: clause.score(document, corpus) for key, document in documents.items()}
        return {key: score for key, score in scores.items() if score is not None}
