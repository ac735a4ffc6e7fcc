"""``python -m benchmarks.service``: one durable service, as a `Machine` and on Restate. README.md has the set-up.

The service (`machine.py`, `restate_app.py`) has two operations, whose calls both systems deduplicate:

- *counter* increments a counter, and returns its value.
- *order* reserves stock, charges a payment provider over HTTP, and records the receipt, for which the client waits.

All systems run throughout, and get their loads in turns. The clients and the provider run in the benchmark's process,
whose CPU time does not count. `loads.py` verifies each reply, and the totals at the end.
"""
