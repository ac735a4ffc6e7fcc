"""The threads that work with a member's files, and the checks of its disk. `storage/` has the files.

Begin with `disk_thread.py`, which appends to the log.

    job_thread.py          writes and reads snapshot files
    disk_watch.py          measures the free space
    file_call_watch.py     notices a file call that blocks the event loop
    scrub.py               reads all files again, to find damage early
    log_repair.py          repairs a damaged log from the state in memory
"""
