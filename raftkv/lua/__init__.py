"""Lua 5.1, as redis-server runs it, for scripts that every member executes.

Each member executes each script, and again after a restart. So a script must have the same result everywhere, must stop
at the same step everywhere, and must never reach Python or the operating system. No Lua in C can promise this: a single
call of `string.find` may run for hours, and the point where memory runs out differs (docs/decisions).

    text --parser.py--> tree.py --compiler.py--> a Python function --called with a Runtime--> replies

`values.py` says how Lua values look in Python. To read this folder, begin there.

    tree.py          the syntax tree
    parser.py        text -> tree, with the error texts of Lua
    scopes.py        which variable a name means, and which variables are always numbers
    compiler.py      tree -> Python function
    operations.py    what operators do when the fast path does not fit: coercion, metatables, errors
    chunks.py        a translated text, and the steps for translating while a script runs
    tail_calls.py    long chains of `return f()`
    engine.py        puts everything together: load a script, run it
    numbers.py       numbers <-> text, as C's printf and strtod do it
    patterns.py      string.find, match, gmatch and gsub, with counted steps
    base.py, loading.py, coroutines.py, strings.py, tables.py, maths.py, bits.py, packing.py, json.py, msgpack.py
                     the libraries
    arguments.py     how library functions check what they get
    elementary.py    sine, logarithm, powers ... with the same last digit on every machine
"""
