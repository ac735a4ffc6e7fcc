"""What a member knows about its cluster before its log is open, and work on data directories while no member runs.

origin.py            with which members the cluster began
data_directory.py    marks in a data directory that forbid a start
secret.py            the secret that members share
backup.py            check a backup, and restore it as a new cluster
recovery.py          most members are lost: go on with one that survived
skip_entry.py        members crash at an entry of the log: skip it
skipped_entries.py   the entries that a member skips
redis_files/         the files of Redis that a member has imported or written
"""
