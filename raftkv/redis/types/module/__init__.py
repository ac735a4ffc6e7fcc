"""The values of the types of extensions, as the keyspace stores them. Begin with `value.py`."""
