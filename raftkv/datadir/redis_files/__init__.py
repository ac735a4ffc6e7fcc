"""Redis's RDB and append-only files beside a member's directory (docs/decisions/reads-and-writes.md#replacing-redis).

rules.py      what a start does with each file. No I/O
record.py     the files that the member has imported or written, with their checksums
cleanup.py    deletes them or sets them aside, before the member's first write
guard.py      the file that keeps Redis from starting without the member's data

Only `raftkv-server` imports and writes such files (cli/redis_server/data/).
"""
