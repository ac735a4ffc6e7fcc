"""Invalid JSON is refused with the position of its first error."""

from random import Random

import pytest

import raftkv
from raftkv.errors import CommandError
from raftkv.extensions.json.limits import Allowance
from raftkv.extensions.json.syntax_errors import first_error
from raftkv.extensions.json.text import parse
from raftkv.testing import Harness
from tests.support.extensions import reply_at_version


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (b"", "a value at offset 0"),
        (b"[1,]", "a value at offset 3"),
        (b'{"a": 1, }', "a key in double quotes at offset 9"),
        (b'{"a" 1}', "':' at offset 5"),
        (b"[1 // one\n]", "',' or ']' at offset 3"),
        (b'{"a": NaN}', "a value at offset 6"),
        (b"[1e999]", "a number that fits a double at offset 1"),
        (b'"a\nb"', "a closing quote at offset 2"),
        (rb'"a\ud800"', "a valid escape or surrogate pair at offset 2"),
        (b'"a\xff"', "UTF-8 at offset 2"),
        (200 * b"[]", "the end of the text at offset 2"),
    ],
)
def test_the_error_has_a_position(text, expected):
    with pytest.raises(CommandError, match=f"invalid JSON: expected {expected}$"):
        Harness().call("JSON.SET", "key", "$", text)


def test_old_entries_keep_their_error():
    assert reply_at_version(13, "JSON.SET key $ [1,]").text.endswith("no lone surrogates")


def test_an_error_is_found_exactly_if_the_parser_refuses_the_text():
    random = Random(1)
    for _ in range(3000):
        text = bytearray(rb'{"a": [1, -0.5e+30, true, null, {}], "b\n\ud83d\ude00": {"c": [[], false]}}')
        at = random.randrange(len(text))
        text[at : at + random.randrange(3)] = random.choices(b'[]{},:"\\ 0e.-d\n\xc3', k=random.randrange(3))
        try:
            parse(bytes(text), Allowance())
        except raftkv.Refused:
            assert first_error(bytes(text)), text
        else:
            assert first_error(bytes(text)) is None, text
