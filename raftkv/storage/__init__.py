"""Everything that a member keeps on disk: the log, the snapshots, and a few small files.

To understand the folder, begin with `interface.py`, then `wal.py`, then `snapshots.py`.

    interface.py          what a log store and a snapshot store must do
    memory.py             both stores in memory, for tests and the simulator

    wal.py                the log on disk
      log_format.py       its bytes, and where each entry lies
      log_scan.py         reads all of it when a member starts, and tells an unfinished write from damage
      spare_files.py      prepares the next file of the log
      directory.py        the files LOCK and IDENTITY
      inspect.py          `raftkv wal dump` and `raftkv wal verify`

    snapshots.py          the snapshots on disk
      snapshot_format.py  their bytes
      unfinished_file.py  a large file under a temporary name, until it is complete

    archive.py            backups, and the log entries between them, in a directory of their own

    files.py              the only module that calls the file system; error texts that say what to do
    scrub.py              reads old files again, to find damage in time
    disk_space.py         how much space is left
    applying.py           the file APPLYING: at which entry a process has died
    digest_log.py         the files *.digests: what user code changed in each entry
"""
