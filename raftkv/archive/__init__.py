"""Backups and point-in-time recovery: reads the archive that members write (`storage/archive.py`).

It is no part of a member, and prints nothing: progress and warnings go to a `Reporter`.

What the commands do:

backup        copies the snapshots of a running cluster into one file
partial       merges the surviving groups for a partial backup
lost_keys     restores the keys of a lost group into memory
refill        gives its slots, and these keys, to other groups
plan          decides where a restore cuts the log of each group
restore       carries out this plan, and merges the groups
present       waits until the archive has what a running cluster has committed
take_back     selects restored keys for a running cluster
listing       lists the changes in the archives of all groups

What they build on:

archives      which archives the groups of a cluster have
reader        loads backups, and looks up entries
replay        the state at a moment: a backup, and the entries behind it
merging       the states of several groups as one
settling      finishes the transactions across groups that are open at that moment
search        the commands in entries, as their clients have sent them
transactions  the same for transactions across groups, which have entries in several archives
last_match    the last command that matches a pattern, in any group
history       what has changed a key, or removed many keys
moments       parses and formats times and log indexes
descriptions  archives and commands in messages
"""
