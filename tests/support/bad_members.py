"""Faults of one follower in the cluster of `cluster.py`, and clients of that follower."""

BAD = 2


def fill(cluster, member=BAD):
    cluster.replicas[member].on_disk_measured(has_room=False)


def hang(cluster, member=BAD):
    cluster._driver_of(member)._disk.submit = lambda *_: None


def block(cluster, line, at=BAD, db=0):
    client = cluster.connect(at=at, db=db)
    client.send(line.encode().split())
    return client
