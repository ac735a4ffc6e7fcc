"""The Redis state machine: its commands, its data types and its keyspace.

Begin with `machine.py`.

    engine/            the keyspace, and what all types share
    types/             one folder for each data type, with its commands
    handlers/          the commands for keys of any type, and for scripts
    transactions.py    EXEC. `admission/` refuses one that is too much work
    scripting/         runs scripts with `lua/`
    extensions/        commands and types that users add
    copies/            cross-shard commands, on copies of their keys
    snapshot.py        the snapshot. `rdb/` has Redis's own format
    math/              numbers as Redis computes them
"""
