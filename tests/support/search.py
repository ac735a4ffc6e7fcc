"""Steers the indexes of a cluster in memory."""

import raftkv.extensions.search.engine.view  # noqa: F401 (simulated time would outrun the import thread)


def allow_builds(cluster, *members, allowed=True):
    for member in members:
        cluster.replicas[member].machine_info.extensions.views.load_modules = lambda _: allowed


def lose_indexes(cluster, *members):
    """These members rebuild their indexes, and do not finish before `allow_builds`."""
    allow_builds(cluster, *members, allowed=False)
    for member in members:
        for db in cluster.replicas[member].machine.keyspace.databases:
            db.observe(None)


def index_info(client, index, *names):
    info = client.ask(f"FT.INFO {index}")
    return [info[info.index(name.encode()) + 1] for name in names]
