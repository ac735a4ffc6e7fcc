"""Describes a client in one line, for CLIENT LIST, CLIENT INFO and ACL LOG.

The line has Redis's fields. Features that do not exist here look as in a Redis that does not use them.
"""

from raftkv.commands.replies import printable
lazy from raftkv.frontend.frontend import ClientState


def line(client: ClientState) -> bytes:
    """One line of CLIENT LIST, with its line end. Times are in seconds, sizes in bytes."""
    now_ms = client.frontend.now_ms()
    client.update_memory_usage()
    query_bytes = client.parser.buffered_bytes
    subscriptions, transaction = client.subscriptions, client.transaction
    fields = {
        "id": client.id,
        "addr": client.address,
        "laddr": client.local_address,
        "fd": client.fd,
        "name": client.name.decode(),
        "age": (now_ms - client.connected_ms) // 1000,
        "idle": (now_ms - client.last_active_ms) // 1000,
        "flags": flags(client),
        "capa": client.capabilities.decode(),
        "db": client.db,
        "sub": len(subscriptions.channels) if subscriptions else 0,
        "psub": len(subscriptions.patterns) if subscriptions else 0,
        "ssub": len(subscriptions.shard_channels) if subscriptions else 0,
        "multi": -1 if transaction is None else len(transaction.queue),
        "watch": len(client.watched),
        "qbuf": query_bytes,
        "qbuf-free": 0,
        "argv-mem": client.pipeline_bytes if client.busy else 0,
        "multi-mem": 0 if transaction is None else transaction.size_bytes,
        "rbs": 0,
        "rbp": 0,
        "obl": client.out_bytes,
        "oll": 0,
        "omem": client.out_bytes,
        "tot-mem": client.memory_bytes,
        "events": "rw" if client.out_bytes else "r",
        "cmd": printable(client.last_command).lower() or "NULL",
        "user": client.account.name.decode("utf-8", "surrogateescape"),
        "redir": -1 if client.tracking is None else client.tracking.redirect,
        "resp": 3 if client.resp3 else 2,
        "lib-name": client.library[0].decode(),
        "lib-ver": client.library[1].decode(),
    }
    text = " ".join(f"{name}={value}" for name, value in fields.items())
    return text.encode("utf-8", "surrogateescape") + b"\n"


def flags(client: ClientState) -> str:
    frontend = client.frontend
    marks = {
        "P": client.subscriptions is not None,
        "x": client.transaction is not None,
        "O": client in frontend.monitors.clients,
        "b": client in frontend.polling.clients or client.waiting is not None or client in frontend.pause.clients,
        "t": client.tracking is not None,
        "R": client.tracking is not None and client.tracking.is_broken,
        "B": client.tracking is not None and client.tracking.mode == "bcast",
        "e": client in frontend.limits.spared,
    }
    return "".join(mark for mark, is_so in marks.items() if is_so) or "N"
