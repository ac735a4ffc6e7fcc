"""The contract for replicated state machines, and ways to write one.

Begin with `interface.py`.

    register.py        the smallest example
    waiting.py         an optional part of the contract, as are `changes.py` and `eviction.py`
    batch.py           the format of a log entry with commands
    envelope.py        a command with its context, such as its session or its transaction
    options.py         the options of a machine

    declared/          `raftkv.Machine`
    determinism/       refuses user code that would make members differ
    schemas/           what user code stores, and which edits keep it
"""
