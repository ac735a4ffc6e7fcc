"""Goes back in time: executes the entries of an archive (`storage/archive.py`) again. No part of a member.

replay    the state at a moment: a backup, and the entries behind it
archives  which archives the groups of a cluster have
merging   the states of several groups as one
search    the commands in entries, as their clients have sent them
history   what has changed a key, or removed many keys
"""
