"""The peer port, and the connections between members.

connector.py            dials and accepts
streams.py              a connection while it is set up, with or without TLS
handshake.py            both ends prove that they are members
identity.py             who this member is
connection_policy.py    who may connect, and why a member is refused
old_releases.py         refuses members whose release is too old
second_processes.py     lets in only one of two processes with the same member id
histories.py            finds the members that have another history, which get no link
log_comparison.py       compares two members' logs for that purpose
commands.py             commands at the peer port, for a caller with the members' secret but no password
first_group.py          where a member of another group finds group 1
links.py                the connections that carry messages
liveness_thread.py      the connections that carry liveness heartbeats
silence.py              for how long nothing has arrived from a linked member
rerouting.py            routes a broken link between groups through a third member
relay.py                the part of that third member
failures.py             why a link is missing, for RAFT.STATUS
complaints.py           few log lines about many faults
"""
