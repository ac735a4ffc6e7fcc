"""What a member tells its operator.

Begin with `logs.py`, the member's log.

    recent_events.py       the events that the dashboard shows
    internal_errors.py     counts the unexpected exceptions that a member survives
    counter_log.py         logs what the replica only counts
    replay_log.py          logs the progress of a long replay
    partial_writes.py      logs scripts and transactions that a limit has stopped
    uncounted_log.py       logs the members whose data directory does not count
    script_log.py          logs what scripts pass to `redis.log`
"""
