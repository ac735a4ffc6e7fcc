"""Commands and transactions that are atomic across groups, by two-phase commit in rounds.

    entries.py     the protocol
    limits.py      its time and size limits

At the client's member:

    branches.py    what each group gets of a transaction
    splitting.py   one client's request: its branches, and its answer
    batches.py     gathers the requests of all clients into batches
    reading.py     a batch of reads, which needs no entry
    writing.py     a batch that goes to the sequencer
    tracking.py    subscribes to changes of keys before a round reads them for a client-side cache

At the leader of group 1:

    sequencer.py   commits the batches of all members in rounds
    executor.py    executes the commands that cannot be split, on copies of their keys

In each group:

    apply.py       executes the entries
    voting.py      which transactions of a round this group refuses
    dry_run.py     finds those that would meet a limit
    locking.py     commands wait at the leader for locked keys
    resolver.py    the leader finishes a round if the sequencer does not

`unbatched/` serves reads with locks when a group or the sequencer does not answer. Old logs also have its writes.
"""
