"""The commands that concern a connection or the cluster. Most files have the name of their command.

Begin with `basic.py`. Each file declares its commands with `frontend/specs.py`, and `frontend/local_commands.py` finds
them.
"""
