"""Code that leaves its loop to numpy, msgspec or a built-in gives the results of the plain definition."""

from decimal import Decimal
from itertools import chain, product
from math import isfinite
from random import Random

import pytest

from raftkv.commands.numbers import shortest_text
from raftkv.portable.numpy_import import OPTIONAL_NUMPY, import_numpy
from raftkv.redis.math.double import SHORT, parse_double, parse_limit, plain_doubles
from tests.redis_machine.bulk_results import doubles, results
from tests.redis_machine.casework import MachineClient


@pytest.mark.parametrize("seed", range(10))
def test_results_are_equal_with_and_without_numpy(seed, monkeypatch):
    monkeypatch.setattr(OPTIONAL_NUMPY, "get", lambda: None)
    plain = repr(results(seed))
    monkeypatch.setattr(OPTIONAL_NUMPY, "get", import_numpy)
    assert repr(results(seed)) == plain


@pytest.mark.parametrize("get_numpy", [lambda: None, import_numpy], ids=["plain", "numpy"])
@pytest.mark.parametrize("seed", range(6))
def test_long_bitmaps_are_counted_and_searched_like_a_text_of_bits(seed, get_numpy, monkeypatch):
    monkeypatch.setattr(OPTIONAL_NUMPY, "get", get_numpy)
    chance, client = Random(seed), MachineClient()
    patterns = [b"\0", b"\xff", b"\0", chance.randbytes(3)]
    data = b"".join(chance.choice(patterns) * chance.randrange(50_000) for _ in range(6))
    bits = f"{int.from_bytes(data):0{8 * len(data)}b}"
    client.call(b"SET", b"bytes", data)
    client.call(b"SETRANGE", b"rope", b"0", data)
    for key, bit, _ in product((b"bytes", b"rope"), "01", range(2)):
        first, last = sorted(chance.sample(range(len(bits)), 2))
        limits = b"%d" % first, b"%d" % last, b"BIT"
        assert client.call(b"BITCOUNT", key, *limits) == bits.count("1", first, last + 1)
        assert client.call(b"BITPOS", key, bit.encode(), *limits) == bits.find(bit, first, last + 1)


@pytest.mark.parametrize(("place", "units"), [(0, 1), (1023, 1), (1024, 2), (32_767, 32), (40_000, 40), (99_999, 97)])
def test_bitpos_costs_the_whole_kilobytes_up_to_its_result(place, units):
    client = MachineClient()
    client.call(b"SET", b"bits", (bytes(place) + b"\x80").ljust(100_000, b"\0"))
    assert client.call(b"BITPOS", b"bits", b"1") == 8 * place
    assert client.machine.keyspace.budget.units == 8 + units


@pytest.mark.parametrize("last", ["180 85.05112878", "-180 -85.05112878", "1e1 0", "-180.1 0", "0 -86", "1.2.3 0"])
def test_places_are_added_together_as_they_are_one_by_one(last):
    chance, client = Random(last), MachineClient()
    texts = [f"{chance.uniform(-180, 180):f} {chance.uniform(-85, 85):f}" for _ in range(50)] + [last]
    places = [f"{text} p{number}".encode().split() for number, text in enumerate(texts)]
    last_reply = [client.call(b"GEOADD", b"singly", *place) for place in places][-1]
    reply = client.call(b"GEOADD", b"together", *chain(*places))
    expected = (len(places), client.call(b"DUMP", b"singly")) if last_reply == 1 else (last_reply, None)
    assert (reply, client.call(b"DUMP", b"together")) == expected


def text_from_repr(number):
    if number.is_integer() and abs(number) <= 2**62:
        return f"{number:.0f}"
    if 0.001 <= abs(number) < 10_000 or not isfinite(number):
        return repr(number)
    exact = Decimal(repr(number)).normalize()
    return format(exact, "f" if -7 < exact.as_tuple().exponent < 8 else "e")


def test_the_shortest_text_has_the_digits_of_repr():
    for seed in range(50):
        for number in doubles(Random(seed)):
            assert shortest_text(number).decode() == text_from_repr(number)


def test_plain_numbers_are_parsed_like_those_with_an_exponent():
    short = [bytes(each) for length in range(1, 5) for each in product(b"-+._07", repeat=length)]
    long = [text for count in (SHORT - 3, 400) for text in (b"9" * count + b".5", b"." + b"0" * count + b"1")]
    for text in short + long:
        expected = parse_double(text + b"e0")
        assert repr(parse_double(text)) == repr(expected)
        assert repr(parse_limit(text)) == repr(parse_limit(text + b"e0"))
        assert repr(plain_doubles([b"1", text])) in ("None", repr([1.0, expected]))
    assert plain_doubles([b"-1.5", b".25", b"3"]) == [-1.5, 0.25, 3]
