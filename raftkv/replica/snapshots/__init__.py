"""The snapshots of a replica, and the compaction of its log.

Begin with `manager.py`, which names the file of each step. `slices.py` says what a snapshot consists of.
"""
