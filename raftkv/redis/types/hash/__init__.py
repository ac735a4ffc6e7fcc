"""Hashes. Begin with `value.py` and `commands.py`. `expiring.py` adds fields with a TTL."""
