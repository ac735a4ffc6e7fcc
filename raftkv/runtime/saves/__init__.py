"""Copies of all data in Redis's RDB format.

Begin with `saves.py`, which has SAVE and BGSAVE of ``raftkv-server``.

    save_points.py         when an automatic save is due
    rdb_copy.py            the copy for ``redis-cli --rdb``
    current_snapshot.py    a snapshot with every acknowledged write
    rdb_export.py          has a child process convert it
"""
