"""The outcomes of a `Machine` (`machine/outcomes/`) in the log.

executing.py   the leader executes the next entry, and appends it
encoding.py    an outcome as bytes, and the commands beside it
applying.py    every member applies an outcome, with its sessions and the results of effects

The leader executes an entry on its applied state with the changes of its entries in flight. Raft commits the entry
only after exactly these, and no member skips an outcome. So an outcome always meets the state from which it was
computed.
"""
