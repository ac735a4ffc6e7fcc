"""`cjson` gives the results of 0.9.0 in the same number of steps, for random documents and damaged ones."""

import json
from random import Random
from uuid import UUID

import pytest

from tests.faults.topology import check_out
from tests.lua import json_player
from tests.support.releases import played_by

NUMBERS = [
    "-0",
    "-0",
    "-0.0",
    "-0e0",
    "-0E+5",
    "-0e-400",
    "-0e",
    "-0x1",
    "-00",
    "-0b",
    "0",
    "1e-0",
    "-1e-400",
    "1e400",
    "2.5",
    "19933857383232313123",
    "nan",
]
PIECES = [*map(chr, range(128)), *'\\"/' * 10, *NUMBERS, "é", "😀", "\ud800", "\\u0041", "x" * 100]


def document(chance, depth):
    def string():
        if chance.random() < 0.5:
            return f'"{UUID(int=chance.getrandbits(128))}"'
        return json.dumps("".join(chance.choices(PIECES, k=chance.randrange(12))), ensure_ascii=chance.random() < 0.5)

    if not depth:
        return chance.choice([string(), chance.choice(NUMBERS)]) + chance.choice(["", "", *" \t\r\n"])
    values = [document(chance, chance.randrange(depth)) for _ in range(chance.randrange(4))]
    if chance.random() < 0.5:
        return "[" + ",".join(values) + "]"
    return "{" + ",".join(f"{string()}:{value}" for value in values) + "}"


def text_of(seed):
    chance = Random(seed)
    text = bytearray(document(chance, seed % 4).encode(errors="surrogatepass"))
    if chance.random() < 0.2:
        text.insert(chance.randint(0, len(text)), chance.randrange(256))
    return bytes(text)


@pytest.mark.long
def test_results_and_steps_are_those_of_0_9_0():
    texts = [text_of(seed) for seed in range(5000)]
    released = played_by(json_player, check_out("0.9.0"), texts)
    assert sum(result.startswith(b"true") for result, _ in released) > len(texts) / 2
    assert len({steps for _, steps in released}) > 100
    for text, old, new in zip(texts, released, json_player.play(texts), strict=True):
        assert new == old, text
