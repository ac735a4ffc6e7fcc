"""Fault tests: workloads run on real members while faults are injected. Start reading at `runner.py`."""
