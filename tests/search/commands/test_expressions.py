"""The expressions of APPLY and FILTER, and the order of SORTBY."""

import time
from itertools import product

import pytest

from raftkv import Refused
from raftkv.extensions.search.aggregation.expressions import compile_expression
from raftkv.extensions.search.aggregation.values import as_reply, loaded_number
from raftkv.extensions.search.commands.batches import sort_key

ROW = {b"n": 10.0, b"text": "Café".encode(), b"digits": b"9", b"a-b": 1.0, b"time": loaded_number(b"1709210096.789123")}

RESULTS = {
    "1 + 2 * 3 - 4 / 8": "6.5",
    "10-3-2": "5",
    "2 ^ 3 ^ 2": "512",
    "-2 ^ 2 + 2 ^ -1": "-3.5",
    "(1 + 2) * 3 % 5": "4",
    "1 / 3": "0.333333333333",
    "1e15 + 1": "1000000000000001",
    "1 / 0": "nan",
    "sqrt(-1)": "nan",
    "@digits < @n": "1",
    "@digits < '10'": "0",
    "@text != 1": "1",
    "1 || 0 && 0": "1",
    "0 && @text + 1": "0",
    "!(@n >= 10) || @n <= 9": "0",
    "@none == NULL && @none != 0 && !(@none < 1) && !exists(@none + 1)": "1",
    r"@a\-b": "1",
    r"'it\'s'": "it's",
    "UPPER(@text)": "CAFÉ",
    "strlen(lower(@text))": "5",
    'startswith(@text, "Ca") + contains("banana", "an")': "3",
    "floor(2.5) + ceil(2.5) + abs(-1) + log2(8) + log(exp(1))": "10",
    "to_str(@n) < @digits && to_number(@digits) < '10'": "1",
    "@time": "1709210096.789123",
    "year(@time) * 10000 + monthofyear(@time) * 100 + dayofmonth(@time)": "20240129",
    "dayofyear(@time) * 10 + dayofweek(@time)": "594",
    "(day(@time) - month(@time)) / 86400": "28",
    "(minute(@time) - hour(@time)) / 60": "34",
    "year(1e300)": "nan",
    "geodistance('0,0', 1, 0)": "111226.3",
}
ERRORS = {
    **dict.fromkeys(["", "1 +", "(1", "1 2", "'open", "n", "abs(1,)", "abs(", "1 = 1"], "Syntax error at offset"),
    "abs()": "Wrong number of arguments",
    "geodistance(1, 2)": "two points",
    "split('a') + 1": "A list can only",
}


def evaluate(text):
    return as_reply(compile_expression(text.encode()).evaluate(ROW)).decode()


def test_results():
    assert {text: evaluate(text) for text in RESULTS} == RESULTS


@pytest.mark.parametrize("text", ERRORS)
def test_errors(text):
    with pytest.raises(Refused, match=ERRORS[text]):
        evaluate(text)


def test_dates_match_the_calendar():
    date = compile_expression(
        b"((year(@t) * 100 + monthofyear(@t) + 1) * 100 + dayofmonth(@t)) * 1000 + dayofyear(@t) + 1"
    )
    for seconds in range(-(2**32), 2**33, 10**7):
        assert date.evaluate({b"t": float(seconds)}) == int(time.strftime("%Y%m%d%j", time.gmtime(seconds)))


def test_the_longest_and_the_deepest_expression_fit_on_the_stack():
    assert evaluate("+".join("1" * 5000)) == "5000"
    assert evaluate("abs(" * 128 + "1" + ")" * 128) == "1"


def test_descending_order_reverses_all_strings_and_keeps_null_last():
    strings = [bytes(each) for length in range(4) for each in product([0, 1, 255], repeat=length)]
    assert sorted([None, *strings], key=lambda each: sort_key(each, True)) == [*sorted(strings, reverse=True), None]
