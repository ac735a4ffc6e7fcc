"""Sets. Begin with `value.py` and `commands.py`. `algebra.py` combines several."""
