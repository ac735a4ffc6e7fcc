"""Publish/subscribe, also between members.

Begin with `publishing.py`. `subscriptions.py` knows who has subscribed, and `broadcast.py` reaches the other members.
`key_events.py` and `leader_watch.py` publish keyspace notifications and Sentinel's events.
"""
