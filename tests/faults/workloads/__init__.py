"""Clients, and the checks of what they have seen. `base.py` has the interface."""
