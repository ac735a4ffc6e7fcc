"""Executes the effects of a state machine. `replica/parts/effects.py` decides which are due.

Begin with `effect_runner.py`.

    effect_queues.py       which effect starts next
    effect_timeouts.py     the timeout of an attempt
    effect_log.py          logs the effects that fail or block
    user_tasks.py          tasks that run user code
    offloading.py          `raftkv.offload`, for blocking libraries and for asyncio
    asyncio_loop.py        its asyncio loop
"""
