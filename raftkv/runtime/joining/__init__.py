"""How a member finds its cluster and joins it, and which addresses it gives out.

Begin with `joining.py`.

    join_addresses.py      which addresses are asked, and in which order
    cluster_setup.py       RAFT.CLUSTER INIT and JOIN
    auto_joining.py        joining with `node.id = "auto"`
    bootstrap_log.py       what a member with an empty log tells the operator
    advertising.py         the client address that this member advertises
    peer_addresses.py      whether the other members can reach this one
"""
