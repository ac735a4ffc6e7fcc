"""Goes back in time: executes the entries of an archive (`storage/archive.py`) again. No part of a member.

replay        the state at a moment: a backup, and the entries behind it
archives      which archives the groups of a cluster have
merging       the states of several groups as one
settling      finishes the transactions across groups that are open at that moment
search        the commands in entries, as their clients have sent them
transactions  the same for transactions across groups, which have entries in several archives
history       what has changed a key, or removed many keys
"""
