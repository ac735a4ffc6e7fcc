"""Decides before the first write of a transaction whether it is too much work.

calls.py       the commands of a transaction, with their specs and keys
allowance.py   how much work its writes may do
bound.py       bounds their cost from the sizes of arguments and values. This admits nearly all transactions
dry_run.py     measures the cost of the others, on the keyspace of keyspace_copy.py, unless certain_work.py knows it
check.py       the decision
version_14.py  the rules for older entries

Every member decides for itself, so any change here needs a new version of the machine.
"""
