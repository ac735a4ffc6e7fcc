"""The client's side of blocking commands. `replica/parts/blocking/` has the replica's side.

Begin with `clients.py`. `repeated_reads.py` has the reads that block. `put_backs.py` and `first_tries.py` requeue what
was popped for a client that has left.
"""
