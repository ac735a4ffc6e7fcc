"""Redis's access control lists. No I/O.

Begin with `rules.py`, which has the users and their rules. `rights.py` decides whether they allow a command.
`frontend/parts/users.py` enforces that.
"""
