"""The index of patterns finds what comparing a name with each pattern finds."""

from random import Random

from raftkv.commands.glob import glob_matcher
from raftkv.commands.pattern_index import PatternIndex


def test_random_patterns():
    random, index, patterns = Random(0), PatternIndex(), set()
    for _ in range(1500):
        pattern = bytes(random.choices(b"aab*?[]\\", k=random.randrange(4)))
        (index.remove if pattern in patterns else index.add)(pattern)
        patterns ^= {pattern}
        name = bytes(random.choices(b"aab*", k=random.randrange(4)))
        assert sorted(index.matching(name)) == sorted(each for each in patterns if glob_matcher(each)(name))
    for pattern in patterns:
        index.remove(pattern)
    assert (index.slow, index.cost(b"a" * 10_000)) == (0, 0)
