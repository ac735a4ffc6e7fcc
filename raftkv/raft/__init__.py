"""The Raft consensus algorithm. No I/O: messages and time go in, messages and disk writes come out.

Begin with `node.py`. It hands each input to functions that work on `state.py`:

    election.py         roles and elections
    replication.py      appends and commits entries of `log.py`
    follower_commit.py  a follower commits an entry before the leader does
    reads.py            heartbeats and read rounds, which confirm the leader
    changes.py          changes of the members. `membership.py` has the quorums
    transfer.py         leadership transfer
    stopping.py         a clean stop
    directories.py      which data directory holds each member

`messages.py` has the messages and entries. This package does not know what an entry means, nor how a snapshot travels:
`replica/` does.
"""
