"""The client library, and the admin client of the command line.

The library. Begin with `client.py`:

    attempts.py        what a failed attempt means for a command
    session.py         the exactly-once session
    pool.py            the connections, which follow the leader. `dedicated.py` has those for blocking commands
    dialler.py         opens one, logs in, and checks who answers (`identity.py`)
    connection.py      one connection, which many tasks share
    protocol.py        RESP without a socket
    sync.py            the client for synchronous programs. It runs in `trio_thread.py`, as does `asyncio_bridge.py`

For tools. Begin with `admin.py`:

    sync_connection.py a connection without trio
    retries.py         whom to ask next
    status.py          the reply to RAFT.STATUS
    slot_plans.py      which slots move to which group. `resharding.py` has the commands for a plan
"""
