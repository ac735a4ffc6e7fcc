"""Scripts in a sharded cluster: one script cache, and one order for a client's messages.

**The cluster's script cache is the union of its shards' caches.** EVAL caches its script where it runs. If an EVALSHA
goes to a shard that may lack the script, the client's member finds the text, and sends an EVAL instead. It always does
so in a cross-shard transaction, because a shard could evict the script between prepare and commit.

**A script's messages return with its reply,** and the client's member publishes them, as it does for PUBLISH.

    calls.py       finds and replaces the script commands in a request, and their replies
    routing.py     decides which requests need help, and sees them through
    lookup.py      asks the shards for scripts
    rewrite.py     turns EVALSHA into EVAL
    messages.py    brings a script's messages to the client's member
    libraries.py   lets each master confirm FUNCTION LOAD and DELETE to cluster clients
    entries.py     the log entries that find, copy and flush scripts
"""
