"""The replica's side of blocking commands. `frontend/parts/blocking/` has the client's side.

Begin with `clients.py`, at the client's member. `queue.py` is the leader's queue of all blocked clients, and
`written_keys.py` finds those that an entry may serve.
"""
