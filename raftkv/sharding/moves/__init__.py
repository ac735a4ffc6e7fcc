"""Resharding: a database or some of its slots move to another group while clients use them.

entries.py         the protocol
apply.py           executes its entries, at the source and at the target
hidden_keys.py     the keys that have left, or have not arrived completely
mover.py           the source's leader drives a move
portions.py        which keys it has to send
room.py            whether they fit into the target's memory
events.py          the start and end of a move, for the log
sent_sessions.py   which sequence numbers of sessions it has to send
"""
