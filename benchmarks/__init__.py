"""Measures raftkv and similar systems on one machine: ``python -m benchmarks``.

The parts, in the order of a run: ``runner`` decides what is measured when; ``peers`` starts and stops the servers;
``loadgen`` builds and runs the load generator (``loadgen.c``); ``jobs`` has the loads of libraries and
queues; ``meter``, ``failover`` and ``footprint`` measure what a load generator cannot; ``samples`` keeps the raw
numbers and computes medians; ``targets`` compares them with raftkv's targets; ``report`` prints them; ``selection``
decides which of them the manual shows; ``pages`` and ``plot`` put them there.

Two commands of their own: ``python -m benchmarks.commands`` measures every single command, and ``python -m
benchmarks.compare`` compares two versions of raftkv.
"""
