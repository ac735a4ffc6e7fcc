"""What the members of a `Cluster` still hold for clients."""

from raftkv.frontend.handlers.info import fields_of

INFO_FIELDS = ("connected_clients", "blocked_clients", "tracking_clients", "tracking_total_prefixes", "pubsub_channels")


def leftovers(cluster):
    """Return the kind of each leftover -> the members that have it."""
    found = {}
    for member in cluster.replicas:
        for kind, held in _held_by(cluster.open(member)._frontend):
            if held:
                found.setdefault(kind, []).append(member)
    return found


def _held_by(frontend):
    replica = frontend.replica
    keyspace, status = replica.machine.keyspace, replica.status()
    info = fields_of(frontend, "clients", "stats")
    yield from ((name, info[name]) for name in INFO_FIELDS)
    yield "watch", keyspace.watches.count
    yield "unreleased watch", frontend.ended_watches._batch
    yield "watch at its member", replica.machine.__raftkv_watches__._local or keyspace.databases[0].lost_watches
    yield "lock", keyspace.locks or keyspace.write_locks or keyspace.stopped_clocks or keyspace.prepared_writes
    yield "waiter", frontend.waiting._clients or replica.waiting.tickets or replica._queue.clients
    yield "timeout of a waiter", replica.wait_timeouts.clients
    yield "first try", frontend.first_tries.in_flight or frontend.first_tries._half_closed
    yield "probe", frontend.first_tries._probes
    yield "put-back", frontend.waiting.put_backs.in_flight
    yield "cursor", any(frontend.procedures.memory.local.values())
    yield "peer call", frontend.procedures.peers._pending
    yield "procedure", frontend.procedures._paused
    yield "request", status.proposals_waiting or status.forwards_waiting
    yield "hidden key", keyspace.hidden.values
    if (routing := replica.groups.routing) is not None:
        locks = replica.groups.locks()
        yield "lock", locks.transactions or locks.requests_waiting
        yield "waiter", routing.waiting.unplaced or routing.waiting._crossing._queues
        yield "waiter", any(remote.waiting.tickets for remote in routing.remote.values())
        yield "move", replica.groups.table.move
