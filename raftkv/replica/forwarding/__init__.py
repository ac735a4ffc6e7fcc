"""How a member has the leader execute the commands of its clients. Begin with `router.py` and `forwarder.py`."""
