"""The health model: one set of rules for `raftkv status`, the dashboard, MEMORY DOCTOR, the log and the metrics.

    report.py     what one member says about itself, read from its RAFT.STATUS and INFO
    groups.py     the reports by group: who leads, who is down, load and memory
    problems.py   the rules, and the verdict
    top_keys.py   the hot and big keys of the cluster

Nothing here does I/O. The command line and the dashboard query every member, which works with any release. Members
send each other their reports (`frontend/health_watch.py`).
"""
