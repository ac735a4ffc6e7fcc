"""The operator =~ agrees with Python's `re`, and has the same result and a bounded cost on every member."""

import random
import re
import zlib

import pytest

from raftkv import Refused
from raftkv.extensions.json import compile_path
from raftkv.extensions.json.limits import Allowance
from raftkv.extensions.json.regex_syntax import _CLASSES, _case_variants

PATH = compile_path(b"$.strings[?(@ =~ $.pattern)]", is_revised=True)
ATOMS = r"a b B é 1 . \. \n \x61 \d \w \W \s [ab] [^a] [A-Z] [^\d\s] [a-] []a]".split()  # noqa: SIM905
QUANTIFIERS = ["", "", "", "*", "+", "?", "*?", "{2}", "{1,}", "{0,2}"]


def matching(pattern, *strings, allowance=None):
    return PATH.values({"pattern": pattern, "strings": list(strings)}, allowance)


def random_pattern(rng, depth):
    def piece():
        if rng.random() < 0.25:
            return rng.choice(["^", r"\A", r"\b", r"\B", "(?m:$)", "|"])
        if depth and rng.random() < 0.4:
            opening = rng.choice(["(", "(?:", "(?i:", "(?-i:", "(?s:", "(?m:"])
            return f"{opening}{random_pattern(rng, depth - 1)}){rng.choice(QUANTIFIERS)}"
        return rng.choice(ATOMS) + rng.choice(QUANTIFIERS)

    return "".join(piece() for _ in range(rng.randint(1, 4)))


def test_random_patterns_match_as_in_python():
    rng = random.Random(1)
    for _ in range(600):
        pattern = rng.choice(["", "(?i)"]) + random_pattern(rng, 2)
        strings = ["".join(rng.choices("aabAB1 .\néÉ", k=rng.randint(1, 5))) for _ in range(12)]
        assert matching(pattern, *strings) == list(filter(re.compile(pattern).search, strings)), pattern


def test_only_strings_match_and_a_dollar_is_their_very_end():
    assert matching("^1?$", "1", "", "1\n", 1, None, ["1"]) == ["1", ""]
    assert matching(1, "1") == []


@pytest.mark.parametrize(
    "pattern", ["(", ")", "[a", "\\", "*", "a{2,1}", "[b-a]", r"(a)\1", "(?=a)", r"\p{L}", "[[:alpha:]]", "(" * 999]
)
def test_invalid_and_unsupported_patterns_are_refused(pattern):
    with pytest.raises(Refused, match="regular expression"):
        matching(pattern, "a")


@pytest.mark.parametrize(("pattern", "length"), [("((){999999}){999999}", 1), ("a.{999}b", 999), ("b", 2_000_000)])
def test_work_is_limited(pattern, length):
    with pytest.raises(Refused, match="steps"):
        matching(pattern, "a" * length)


def test_the_cost_is_linear_and_does_not_depend_on_earlier_commands():
    costs = []
    for _ in range(2):
        assert matching("^(a+)+$", "a" * 8000 + "b", allowance=Allowance(charge=costs.append)) == []
    assert costs == [1137, 1137]


@pytest.mark.long
def test_characters_have_the_same_properties_in_every_python():
    properties = [
        (_case_variants(each), [test(each) for test in _CLASSES.values()]) for each in map(chr, range(1 << 17))
    ]
    assert zlib.crc32(ascii(properties).encode()) == 3917993849
