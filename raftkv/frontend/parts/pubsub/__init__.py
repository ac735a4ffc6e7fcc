"""Publish/subscribe, also between members.

Begin with `publishing.py`. `subscriptions.py` knows who has subscribed, and `broadcast.py` reaches the other members.
`send_queue.py` keeps what they have not confirmed, and `ordering.py` merges their messages with those of the log.
`key_events.py` and `leader_watch.py` publish keyspace notifications and Sentinel's events.
"""
