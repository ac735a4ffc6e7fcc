"""The client port: it reads commands, submits them to the replica, and sends the replies in order.

Begin with `connection.py`, which follows a command from its bytes to its reply. `frontend.py` has the state of a member
with its clients.

A new client:

    client_port.py     accepts or refuses it
    tls_handshakes.py  its handshake, in another thread

A command:

    access.py          whether the client may send it now
    fast_path.py       the usual commands of many clients, in one request (`client_batch.py`)
    dispatcher.py      a pipeline whose commands do not all go to the machine
    transaction.py     MULTI, WATCH and EXEC
    first_try.py       a command that may block
    procedures.py      a procedure of an extension, such as FT.SEARCH
    huge_replies.py    a reply that is too long to be encoded at once
    calls.py           a command from a task of this process

`handlers/` has the commands that concern a connection or the cluster. `parts/` has the capabilities beyond plain reads
and writes (`part.py`).
"""
