"""What all commands have in common. Nothing here executes one.

Begin with `command.py`, the spec of a command, and `replies.py`, the values that it may return.

    specs.py           makes the specs of the built-in commands
    documentation.py   reads their documentation from `docs/`
    refusals.py        how a handler refuses a command
    failures.py        raftkv's own errors, which say whether a command was executed
    keys.py            the keys of a command, and their slots. `slots.py` says which group has them
"""
