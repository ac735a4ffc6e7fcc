"""Compares random JSON commands with a naive model, and fuzzes the parsers of paths and documents.

    python -m tests.documents.model ROUNDS [SEED]

It prints a digest of all replies, states and costs, which `.ci/try-pythons` compares between versions of Python.
"""

import hashlib
import json
import operator
import struct
import sys
from functools import reduce
from random import Random

from raftkv.errors import CommandError
from raftkv.extensions.json.text import count_values
from raftkv.testing import Harness

NAMES = ["a", "b", "1a", "é"]
SCALARS = [0, 1, -7, 1.0, 2.5, True, False, None, None, None, "", "a", 'é"[,{\\', "\n\U0001f600"]
SIGNS = {"<": operator.lt, ">=": operator.ge, "==": operator.eq}
TOKENS = [*(bytes([each]) for each in b"$@.*[]{}()?,:'\"\\ -09e<=&|\xff\0"), b"..", b"[?(", b"\\ud800", b"9" * 19]


def random_value(chance, depth):
    if not depth or chance.random() < 0.2:
        return chance.choice(SCALARS)
    items = [random_value(chance, depth - 1) for _ in range(chance.randrange(5))]
    return items if chance.random() < 0.5 else dict(zip(chance.sample(NAMES, 4), items, strict=False))


def keys_of(value):
    return [*value] if isinstance(value, dict) else indexes_of(value)


def indexes_of(value):
    return [*range(len(value))] if isinstance(value, list) else []


def at(root, place):
    return reduce(operator.getitem, place, root)


def places_in(root, place):
    yield place
    for key in keys_of(at(root, place)):
        yield from places_in(root, (*place, key))


def random_selector(chance):
    """Return its text, and a function from a value to the selected keys."""
    name, sign = chance.choice(NAMES), chance.choice([*SIGNS])
    first, last, step = chance.randint(-3, 3), chance.randint(-3, 5), chance.randint(1, 2)

    def passes(item):
        return item == "a" or (type(item) in (int, float) and SIGNS[sign](item, first))

    return chance.choice(
        [
            (chance.choice([name, f"[{json.dumps(name)}]"]), lambda value: [name] * (name in keys_of(value))),
            ("*", keys_of),
            ("[*]", keys_of),
            ("[-1, 0]", lambda value: indexes_of(value)[-1:] + indexes_of(value)[:1]),
            (f"[{first}:{last}:{step}]", lambda value: indexes_of(value)[first:last:step]),
            (f"[?(@ {sign} {first} || @ == 'a')]", lambda value: [key for key in keys_of(value) if passes(value[key])]),
            (f"[?(@.{name})]", lambda value: [key for key in keys_of(value) if name in keys_of(value[key])]),
        ]
    )


def random_path(chance, root):
    """Return its text, and the places of its matches as tuples of keys."""
    path, places = "$", [()]
    for _ in range(chance.randint(1, 2)):
        (text, select), dots = random_selector(chance), chance.choice([".", ".."])
        if dots == "..":
            places = [inner for place in places for inner in places_in(root, place)]
        path += dots + text
        places = [(*place, key) for place in places for key in select(at(root, place))]
    return path, places


def merged(target, patch):
    if not isinstance(patch, dict):
        return patch
    old = target if isinstance(target, dict) else {}
    new = old | {name: merged(old.get(name), item) for name, item in patch.items()}
    return {name: item for name, item in new.items() if patch.get(name, 0) is not None}


def random_edit(chance):
    """Return (command, arguments, what becomes of a match, the reply for the changed match). `...` deletes it."""
    new = random_value(chance, 2)
    patch = {chance.choice(NAMES): new}
    return chance.choice(
        [
            ("SET", [json.dumps(new), "XX"], lambda _: new, None),
            ("MERGE", [json.dumps(patch)], lambda old: merged(old, patch), None),
            *[("DEL", [], lambda _: ..., None)] * 3,
            ("CLEAR", [], lambda old: {dict: {}, list: [], int: 0, float: old and 0}.get(type(old), old), None),
            ("TOGGLE", [], lambda old: not old, {bool: int}),
            ("NUMINCRBY", ["2"], lambda old: old + 2, {int: int, float: float}),
            ("NUMMULTBY", ["0.5"], lambda old: old * 0.5, {int: float, float: float}),
            ("STRAPPEND", ['"é"'], lambda old: old + "é", {str: lambda string: len(string.encode())}),
            ("ARRAPPEND", [json.dumps(new)], lambda old: [*old, new], {list: len}),
            ("ARRINSERT", [0, json.dumps(new)], lambda old: [new, *old], {list: len}),
            ("ARRTRIM", [1, 2], lambda old: old[1:3], {list: len}),
        ]
    )


def rebuilt(value, place, places, change):
    items = {key: rebuilt(value[key], (*place, key), places, change) for key in keys_of(value)}
    kept = {key: item for key, item in items.items() if item is not ...}
    value = {dict: kept, list: [*kept.values()]}.get(type(value), value)
    return change(value) if place in places else value


def random_number(chance):
    digits = str(chance.getrandbits(chance.choice([10, 63, 64, 65, 66, 67, 100])))
    double = struct.unpack("d", struct.pack("Q", chance.randrange(0x7FF << 52)))[0]
    return chance.choice(["", "-"]) + chance.choice([digits, repr(double), f"0.{digits}e{chance.randint(-30, 30)}"])


def mutated(chance, text):
    data = bytearray(text.encode())
    for _ in range(chance.randint(1, 3)):
        start = chance.randint(0, len(data))
        data[start : start + chance.randrange(3)] = chance.choice([b"", *TOKENS])
    return bytes(data)


class Run:
    def __init__(self, seed):
        self.chance = Random(seed)
        self.harness = Harness()
        self.digest = hashlib.sha256()

    def call(self, name, *arguments):
        """An exception other than a refusal fails the run."""
        try:
            reply = self.harness.call(f"JSON.{name}", "k", *arguments)
        except CommandError as error:
            reply = str(error)
        keyspace = self.harness._machine.keyspace
        stored = [value.pieces() for value in keyspace.databases[0].values.values()]
        self.digest.update(ascii((reply, stored, keyspace.budget.units)).encode())
        return reply

    def check(self, path, expected, *context):
        assert repr(json.loads(self.call("GET", path))) == repr(expected), (path, expected, *context)

    def compare_edits(self):
        root = random_value(self.chance, 4)
        self.call("SET", "$", json.dumps(root))
        assert count_values(json.dumps(root, indent=1).encode()) == len([*places_in(root, ())]), root
        for _ in range(5):
            path, places = random_path(self.chance, root)
            self.check(path, [at(root, place) for place in places], root)
            if places:
                root = self.edit(root, path, {place: at(root, place) for place in places})

    def edit(self, root, path, matches):
        name, arguments, change, results = random_edit(self.chance)
        reply = self.call(name, path, *arguments)
        if results is not None:
            expected = [results[type(old)](change(old)) if type(old) in results else None for old in matches.values()]
            assert reply == expected, (root, name, path)
            matches = [place for place, old in matches.items() if type(old) in results]
        edited = rebuilt(root, (), matches, change)
        self.check(".", edited, root, name, path, arguments)
        return edited

    def compare_numbers(self):
        text = f"[{','.join(random_number(self.chance) for _ in range(self.chance.choice([1, 10])))}]"
        self.call("SET", "$", text)
        self.check(".", [each if -(2**63) <= each < 2**64 else float(each) for each in json.loads(text)], text)

    def fuzz(self):
        for command, *arguments in (["GET"], ["TYPE"], ["ARRPOP"], ["ARRINDEX", "[]"], ["SET", 1], ["MERGE", "null"]):
            self.call(command, mutated(self.chance, random_path(self.chance, None)[0]), *arguments)
        text = mutated(self.chance, json.dumps(random_value(self.chance, 2)))
        if "ERR" not in str(self.call("SET", "$", text)):
            assert json.loads(self.call("GET"), parse_int=float) == json.loads(text, parse_int=float), text


def run(rounds, seed=1):
    each = Run(seed)
    for _ in range(rounds):
        each.compare_edits()
        each.fuzz()
        each.compare_numbers()
    return each.digest.hexdigest()


if __name__ == "__main__":
    print("JSON", run(*map(int, sys.argv[1:])))
