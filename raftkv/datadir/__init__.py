"""What a member knows about its cluster before its log is open, and work on data directories while no member runs.

What a member reads at its start:

origin.py            with which members the cluster began
data_directory.py    marks in a data directory that forbid a start
secret.py            the secret that members share
auto_id.py           the member's number, if `node.id` is "auto"
token.py             the random number that tells this directory from others of the same member
given.py             what the member's settings and users file said last time, so that it notices edits
landmarks.py         checksums of some committed entries, by which members compare their logs after compaction
other_histories.py   the members whose history differs from this directory's
skipped_entries.py   the entries that a member skips
source.py            the hash of a `StateMachine`'s code, so that the member notices edits before a replay
initial.py           the fingerprint of a low-level machine's state after `init`
redis_files/         the files of Redis that a member has imported or written

Work on a directory:

hold.py              makes a running member close its files, so that a command can work on them
backup.py            check a backup, and restore it as a new cluster
recovery.py          most members are lost: continue with one that survived
skip_entry.py        members crash at an entry of the log: skip it
"""
