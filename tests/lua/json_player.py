"""Run `cjson` of whichever raftkv is on the path, for `test_json_against_release.py`. Reads and writes a pickle."""

import pickle
import sys

import raftkv
from raftkv.lua.engine import Engine
from raftkv.lua.values import Runtime

SCRIPT = b"""
local is_valid, value = pcall(cjson.decode, ARGV[1])
local _, again = pcall(cjson.encode, value)
return tostring(is_valid) .. again .. cjson.encode({[ARGV[1]] = ARGV[1]})
"""


def play(texts):
    """Return the script's result for each text, and the steps that are left."""
    runtime = Runtime()
    engine = Engine({}, runtime)
    program = engine.load(SCRIPT, b"user_script")
    return [(engine.run(program, [], [text], 100_000, 1), runtime.steps_left()) for text in texts]


if __name__ == "__main__":
    pickle.dump((raftkv.__file__, play(*pickle.load(sys.stdin.buffer))), sys.stdout.buffer)
