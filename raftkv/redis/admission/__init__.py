"""Decides before the first write of a transaction whether it is too much work. If it is admitted, all its commands run.

calls.py     the commands of a transaction, with their specs and keys
bound.py     bounds their cost from the sizes of arguments and values. This admits nearly all transactions
dry_run.py   measures the cost of the others, on a copy-on-write view of the keyspace
check.py     the decision

Every member decides for itself, so any change here needs a new version of the machine.
"""
