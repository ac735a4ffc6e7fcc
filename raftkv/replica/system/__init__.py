"""raftkv's own replicated state, beside that of the state machine.

Begin with `machine.py`, which executes the commands that change it, and `state.py`, which holds it.

    sessions.py        exactly-once sessions
    users.py           the users
    outbox.py          durable effects that may not have run yet
    machine_record.py  which state machine has written the log, and with which options
    formats.py         the versions of what raftkv writes. `levels.py` compares what the members support
"""
