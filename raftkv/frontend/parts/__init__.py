"""The capabilities for clients beyond plain reads and writes, such as tracking, pub/sub and blocking commands.

Begin with `frontend/part.py`, the interface, and `monitors.py`, a small example. `Frontend` lists all parts.
"""
