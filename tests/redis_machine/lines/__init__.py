"""Random command lines for each data type. See differential.py."""
