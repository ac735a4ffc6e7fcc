"""Detects user code that gives an entry another result: after an edit, or because it is nondeterministic.

The log holds commands and not their results. So each member records *change digests*: checksums of what each command
of user code has changed (`Context.record_change`).

    chain.py        checks an entry's digests against the recorded ones, and chains them
    recorder.py     keeps a member's digests (`storage/digest_log.py`) for its next start and for the archive
    comparison.py   compares the chains of the members
"""
