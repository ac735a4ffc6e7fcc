"""Sockets, for clients and members alike.

Begin with `event_loop.py`, which waits for all of them. `listeners.py` accepts connections, `dialling.py` opens them,
`tls.py` encrypts them, and `lingering.py` closes them without losing their last bytes.
`threads.py` runs blocking calls, such as DNS look-ups.
"""
