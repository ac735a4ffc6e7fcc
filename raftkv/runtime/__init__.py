"""Everything around the replica that needs threads, sockets or time.

Begin with `driver.py`, which gives the replica the time, and executes what its turns ask for. `member.py` has what all
parts of a running member share.

    clock.py               the clock, and all random numbers
    shared_settings.py     which settings and users are in force
    given_settings.py      how a member's own settings change those of the cluster
    memory.py              how much memory the process uses. `memory_limit.py` computes its limit
    backups.py             writes the archive

    peers/                 the connections between members
    joining/               how a member finds its cluster
    disk/                  the threads that work with files, and the checks of the disk
    saves/                 copies of all data in Redis's format
    security/              passwords, certificates and the audit trail
    effects/               executes the effects of a state machine
    user_code/             protects the member from user code that hangs or was edited
    reporting/             the member's log
"""
