"""The commands of Redis that raftkv refuses."""

from typing import Final

_OPERATED: Final = "members and their log are operated by RAFT.NODE, RAFT.TRANSFER_LEADER and `raftkv member`"
_BY_RAFT: Final = "the members replicate their data by themselves; `raftkv import` follows a Redis"
LEFT_OUT: Final = {
    "bgrewriteaof": "members shorten their log by themselves",
    "failover": "use RAFT.TRANSFER_LEADER",
    "migrate": "no command can call another server, because every member carries it out; use DUMP and RESTORE",
    "memory|malloc-stats": "it is about Redis's allocator; MEMORY STATS has what is known here",
    **dict.fromkeys(
        ["module|load", "module|loadex", "module|unload"], "Python extensions are loaded at startup, with --extension"
    ),
    "psync": _BY_RAFT,
    "replicaof": _BY_RAFT,
    "restore-asking": "slots move by `raftkv move`",
    "shutdown": "stop a member with SIGTERM. If it leads, it hands the leadership over first",
    "slaveof": _BY_RAFT,
    **dict.fromkeys(
        [
            "cluster|addslots",
            "cluster|addslotsrange",
            "cluster|bumpepoch",
            "cluster|delslots",
            "cluster|delslotsrange",
            "cluster|failover",
            "cluster|flushslots",
            "cluster|forget",
            "cluster|meet",
            "cluster|replicate",
            "cluster|reset",
            "cluster|saveconfig",
            "cluster|set-config-epoch",
            "cluster|setslot",
        ],
        f"slots move by `raftkv move`; {_OPERATED}",
    ),
    "config|rewrite": "a file is one of several sources of settings",
    "debug": "only ERROR and SLEEP, and only where redis.enable_debug_command is set",
    "pfdebug": "looks into Redis's memory",
    "pfselftest": "tests Redis's own code",
}
"""Command -> why it is refused, or what to do in its place. Clients get this text."""
