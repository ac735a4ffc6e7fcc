"""Several groups in one cluster: each has a log and keys of its own, and any member serves every database.

A member of another group is *foreign*. All members have links to each other, but Raft's messages stay in their group.
`group/system/groups.py` has the replicated state.

At the client's member:

    groups.py          the part that joins all this. It does nothing while the cluster has one group
    placement.py       which group a command needs
    routing.py         sends each request there, and again if it comes back
    responders.py      commands that need several requests: pipelines, and what goes to all groups
    pipelines.py       where a pipeline is cut
    coordinator.py     commands and transactions that are atomic across groups
    branches.py        what each group gets of them
    gathering.py       commands about the keys of several groups, such as SCAN in a spread database
    remote_group.py    one other group: its leader, and what is on the way there

At the group that has the keys:

    outcomes.py        replies for foreign members, which apply no entry, so that a failover loses none
    announcements.py   the leader tells foreign members who leads, who has which database, and which keys change
    sharing.py         the leader copies from group 1 what all groups share, and reports to it
    locking.py         commands wait at the leader for the locks of transactions across groups
    resolver.py        the leader finishes such transactions if their member does not
    moves.py           the leader hands a database or slots over
    portions.py        which keys it has to send for that
    sent_sessions.py   and which numbers of sessions
"""
