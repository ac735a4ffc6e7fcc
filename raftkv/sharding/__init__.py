"""Sharding: each Raft group has a log and keys of its own, and any member serves every key.

`replica/` knows this package only through its hooks (`replica/hooks.py`). A member of another group is *foreign*. All
members have links to each other, but Raft's messages stay in their group.

    replica.py         the replica that a member runs, and its `router`
    groups.py          makes and attaches the parts below when the cluster gets its second group

The replicated state:

    table.py           the groups, and who owns which slots
    entries.py         the log entries that change it
    apply.py           executes them
    state.py           holds the tables, and stores them in snapshots
    state_hook.py      the hook `StateHook`

At the client's member:

    placement.py       which group a command needs
    ownership.py       what this member knows of the owners, and the owner's check
    routing.py         sends each request to its group
    waiting.py         the same for blocked clients. `cross_shard_waits.py` has those that need several groups
    remote_group.py    one other group: its leader, and what is on the way there
    scatter.py         scatter-gather, which the next three and `transactions/` use
    pipelines.py       pipelines that need several groups
    broadcast.py       commands for every group
    gathering.py       commands about all keys, such as SCAN
    merging.py         one reply from several

At the group that has the keys:

    outcomes.py        replies for foreign members, which apply no entry, so that a failover loses none
    foreign_updates.py the leader tells foreign members who leads, who has which database, and which keys change
    slow_commands.py   the leader tells foreign members which of their commands were slow
    catalog_copies.py  each member copies the catalogs of other groups, to build its views
    sharing.py         the leader copies from group 1 what all groups share, and reports to it

`moves/`, `scripts/` and `transactions/` have both sides of their protocols.
`recovery/` handles groups that have lost data.
"""
