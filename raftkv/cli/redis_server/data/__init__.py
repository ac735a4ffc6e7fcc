"""Takes over Redis's data at the start, keeps its files up to date, and gives it back at a clean stop.

persistence.py       Redis's settings for its files
takeover.py          locks `dir`, and acts on the decision of datadir/redis_files/rules.py
refusals.py          the errors and remedies for files that prevent a start
first_import.py      builds the member's directory from Redis's files
private_member.py    the temporary member into which they are imported
capacity.py          whether the data fits into memory and onto the disk
hooks.py             keeps the files while the member runs
guarding.py          writes and removes the guard
dumps.py             the file of the saves, and old dumps in set-aside/
headers.py           who has written a dump, and when
mixed_data.py        detects an archive that was unpacked over newer data
last_export.py       writes the file of a clean stop
export_trial.py      whether that file would fit in place of the dump
"""
