"""Mutated commands and random expressions get a reply or a refusal, and never raise another exception.

For a longer run: ``python -m tests.search.commands.test_fuzz COUNT SEED``.
"""

import random
import shlex
import sys
from collections import Counter

import pytest

from raftkv.errors import CommandError
from raftkv.extensions.search.aggregation.functions import FUNCTIONS, OPERATORS
from raftkv.testing import Harness
from tests.search.commands import test_queries as tables
from tests.search.commands.shop import shop_commands

PARAMETERS = ["PARAMS", 6, *(word for pair in tables.PARAMETERS.items() for word in pair)]
COMMANDS = [
    *map(shlex.split, [*tables.RESP2_REPLIES, *tables.ERRORS, *tables.LEFT_OUT]),
    *(["FT.SEARCH", index, *query.get_args(), *PARAMETERS] for query, *_ in tables.SEARCHES for index in "hj"),
    *(["FT.AGGREGATE", "h", *request.build_args(), *PARAMETERS] for request, _ in tables.AGGREGATIONS),
    *(["FT.CREATE", "x", *command[2:]] for command in shop_commands() if command[0] == "FT.CREATE"),
]
ODD_WORDS = ["", "-1", "0", "1e400", "nan", "-inf", "9" * 30, b"\xff\0", "\r\n", "@", "$", "$..*", "(", "v", "place"]
WORDS = [word for command in COMMANDS for word in command[1:]]
OPERANDS = ["0", "-1", ".5", "1e308", "inf", "NULL", "''", "'1,2'", "@price", "@price", "@title", "@place", "@v"]
USES = ["", "SORTBY 2 @x DESC", "GROUPBY 1 @x", "GROUPBY 0 REDUCE STDDEV 1 x REDUCE QUANTILE 2 x 1 REDUCE TOLIST 1 x"]


def expression(chance, depth):
    match chance.randrange(4) if depth else 0:
        case 0:
            return chance.choice(OPERANDS)
        case 1:
            return f"{chance.choice('-! ')}({expression(chance, depth - 1)})"
        case 2:
            symbol = chance.choice([*OPERATORS, b"&&", b"||"]).decode()
            return expression(chance, depth - 1) + symbol + expression(chance, depth - 1)
    name, function = chance.choice(list(FUNCTIONS.items()))
    arguments = [expression(chance, depth - 1) for _ in range(chance.choice(function.arities))]
    return f"{name.decode()}({','.join(arguments)})"


def mutated(chance, items, additions):
    items = list(items)
    for _ in range(chance.randrange(3)):
        place = chance.randint(0, len(items))
        items[place : place + chance.randrange(2)] = chance.choices(additions, k=chance.randrange(2))
    return items


def random_command(chance):
    if chance.randrange(2):
        name, *words = chance.choice(COMMANDS)
        return [name, *mutated(chance, words, chance.choice([WORDS, ODD_WORDS]))]
    text = "".join(mutated(chance, expression(chance, 3), "()'\"\\@,.e9 é"))
    return ["FT.AGGREGATE", chance.choice("hj"), "*", "APPLY", text, "AS", "x", *chance.choice(USES).split()]


def fuzz(count, seed):
    chance, harness, outcomes = random.Random(seed), Harness(), Counter()
    for number in range(count):
        if number % 200 == 0:
            for command in [["FLUSHDB"], *shop_commands()]:
                harness.call(*command)
        command = random_command(chance)
        try:
            harness.call(*command)
            outcomes["answered"] += 1
        except CommandError:
            outcomes["refused"] += 1
        except Exception as error:
            error.add_note(f"seed {seed}: {command}")
            raise
    return outcomes


@pytest.mark.long
def test_no_command_raises():
    outcomes = fuzz(2000, 1)
    assert min(outcomes["answered"], outcomes["refused"]) > 500


if __name__ == "__main__":
    print(dict(fuzz(int(sys.argv[1]), int(sys.argv[2]))))
