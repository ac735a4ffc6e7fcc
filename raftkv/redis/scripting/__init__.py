"""Scripts: EVAL, FCALL and their relatives run Lua programs on the Redis machine.

A script is one command in the log, and every member runs it. So a script must have the same result everywhere. The
folder `raftkv/lua` has the language. This folder connects it with Redis's commands::

    handlers/scripting.py ──> host.py ──> raftkv/lua ──redis.call──> calls.py ──> the handlers of all other commands
    EVAL, SCRIPT, FUNCTION    runs one    the program

    host.py            the scripts of a machine, translated
    runner.py          runs them, and words their errors
    limits.py          which limit a script gets; old_limits.py has those of old log entries
    allowance.py       the automatic limit, which grows with arguments and data
    earnings.py        what stored data adds to it
    library.py         the table `redis` that scripts see
    calls.py           `redis.call`: which commands scripts may call, and how
    conversions.py     replies <-> Lua values
    shebang.py         the first line of a script: `#!lua name=... flags=...`
    growth.py          which scripts may run while the memory is full
    libraries.py       function libraries: FUNCTION LOAD, RESTORE, DUMP
"""
