"""Views: data that each member derives from its keys, such as an index. They are not part of the replicated state.

interface.py   `raftkv.View` and `raftkv.KeyReader`
live.py        one view, with the keys that it has yet to see
keeper.py      which views a member has, and their background work
messages.py    what the client's member and a shard tell each other about a query
querying.py    drives a query at the client's member, and asks other members while a view is being built
queries.py     runs one slice of a query, as a linearizable read
"""
