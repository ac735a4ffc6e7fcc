"""Commands and transactions that are atomic across groups, by two-phase commit.

entries.py       the protocol
apply.py         executes its entries
coordinator.py   the client's member drives a transaction
branches.py      what each group gets of it
locking.py       commands wait at the leader for locked keys
resolver.py      the leader finishes a transaction if its member does not
"""
