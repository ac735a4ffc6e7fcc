"""Publish/subscribe, also between members.

publishing.py       delivers messages to this member's subscribers. Begin here
subscriptions.py    who has subscribed to what
broadcast.py        sends messages and subscriber counts to the other members
send_queue.py       keeps the messages that another member has not confirmed
confirmations.py    delays the reply to SUBSCRIBE and UNSUBSCRIBE until the other members have the new counts
ordering.py         merges the members' messages with those of the log
scripted.py         PUBLISH as a script, for a message that must keep its place among those of scripts
key_events.py       publishes keyspace notifications
leader_watch.py     publishes Sentinel's events
"""
