"""Protects a member from user code that hangs or was edited, and reports on that code.

Begin with `watchdog.py`, the thread that notices a blocked event loop.

    read_timeout.py        interrupts a long read
    transition_timeout.py  interrupts a `transition` that hangs
    module_loader.py       imports the modules of extensions in a thread
    extra_snapshots.py     snapshots that keep an edit from changing the past
    hash_seed.py           tells whether the order of sets is the same at each start
    source_check.py        refuses an unchecked replay with changed code
    init_check.py          refuses a replay if `init` has kept data
    user_code_health.py    the fields of INFO about user code
    extensions_log.py      logs the active versions of extensions
    options_log.py         logs the options of the machine
"""
