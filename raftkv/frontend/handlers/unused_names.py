"""Redis's settings that are no settings of raftkv. Nearly all have no effect here.

Many applications set some of them when they start, and some do not start if that fails. So CONFIG SET accepts the
values that Redis accepts, and CONFIG GET shows them. The values belong to one member, and last until it stops. Two of
them are read by the commands that they concern: `acl-pubsub-default` and `latency-tracking-info-percentiles`.

A setting that promises something which raftkv does not do can only be set to the value that holds here. Somebody who
makes a member the replica of a Redis (`replicaof`) should hear that this is not possible.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from functools import partial
from typing import Final, NamedTuple

from raftkv.frontend.handlers.config_values import (
    INTEGER_MAX,
    memory_size,
    one_of,
    percentiles,
    save_points,
    whole_number,
    yes_or_no,
)


class Unused(NamedTuple):
    """`key`: names with the same key are one setting."""

    name: str
    default: str
    read: Callable[[str], object]
    key: str


PERCENTILES: Final = "latency-tracking-info-percentiles"
_INT: Final = 2**31 - 1
_SWITCHES: Final = """
    activedefrag no, activerehashing yes, aof-disable-auto-gc no, aof-load-truncated yes,
    aof-rewrite-incremental-fsync yes, aof-timestamp-enabled no, aof-use-rdb-preamble yes,
    cluster-allow-pubsubshard-when-down yes, cluster-allow-reads-when-down no, cluster-allow-replica-migration yes,
    cluster-replica-no-failover no, cluster-require-full-coverage yes, crash-log-enabled yes,
    crash-memcheck-enabled yes, dynamic-hz yes, jemalloc-bg-thread yes, latency-tracking yes,
    lazyfree-lazy-eviction no, lazyfree-lazy-expire no, lazyfree-lazy-server-del no, lazyfree-lazy-user-del no,
    lazyfree-lazy-user-flush no, no-appendfsync-on-rewrite no, rdb-del-sync-files no, rdb-save-incremental-fsync yes,
    rdbcompression no, repl-disable-tcp-nodelay no, repl-diskless-sync yes, replica-announced yes,
    replica-ignore-disk-write-errors no, replica-ignore-maxmemory yes, replica-lazy-flush no, replica-read-only yes,
    replica-serve-stale-data yes, stop-writes-on-bgsave-error yes,
    tls-prefer-server-ciphers no, tls-session-caching yes
"""
_SIZES: Final[Mapping[str, tuple[int, int]]] = {
    "active-defrag-ignore-bytes": (104857600, 1),
    "auto-aof-rewrite-min-size": (67108864, 0),
    "cluster-link-sendbuf-limit": (0, 0),
    "repl-backlog-size": (1048576, 1),
}
_NUMBERS: Final[Mapping[str, tuple[int, int, int]]] = {
    "acllog-max-len": (128, 0, INTEGER_MAX),
    "active-defrag-cycle-max": (25, 1, 99),
    "active-defrag-cycle-min": (1, 1, 99),
    "active-defrag-max-scan-fields": (1000, 1, INTEGER_MAX),
    "active-defrag-threshold-lower": (10, 0, 1000),
    "active-defrag-threshold-upper": (100, 0, 1000),
    "active-expire-effort": (1, 1, 10),
    "auto-aof-rewrite-percentage": (100, 0, _INT),
    "busy-reply-threshold": (5000, 0, INTEGER_MAX),
    "cluster-migration-barrier": (1, 0, _INT),
    "cluster-node-timeout": (15000, 0, INTEGER_MAX),
    "cluster-replica-validity-factor": (10, 0, _INT),
    "list-compress-depth": (0, 0, _INT),
    "list-max-listpack-size": (-2, -(2**31), _INT),
    "maxmemory-eviction-tenacity": (10, 0, 100),
    "min-replicas-max-lag": (10, 0, _INT),
    "min-replicas-to-write": (0, 0, _INT),
    "repl-backlog-ttl": (3600, 0, INTEGER_MAX),
    "repl-diskless-sync-delay": (5, 0, _INT),
    "repl-diskless-sync-max-replicas": (0, 0, _INT),
    "repl-ping-replica-period": (10, 1, _INT),
    "repl-timeout": (60, 1, _INT),
    "replica-priority": (100, 0, _INT),
    "shutdown-timeout": (10, 0, _INT),
    "tcp-keepalive": (300, 0, _INT),
    "tls-session-cache-size": (20480, 0, _INT),
    "tls-session-cache-timeout": (300, 0, _INT),
}
_WORDS: Final[Mapping[str, tuple[str, str]]] = {
    "acl-pubsub-default": ("resetchannels", "allchannels resetchannels"),
    "cluster-preferred-endpoint-type": ("ip", "ip hostname unknown-endpoint"),
    "oom-score-adj": ("no", "no yes relative absolute"),
    "propagation-error-behavior": ("ignore", "ignore panic panic-on-replicas"),
    "repl-diskless-load": ("disabled", "disabled on-empty-db swapdb"),
    "sanitize-dump-payload": ("no", "no yes clients"),
}
_OLD_NAMES: Final[Mapping[str, str]] = {
    "cluster-slave-no-failover": "cluster-replica-no-failover",
    "cluster-slave-validity-factor": "cluster-replica-validity-factor",
    "list-max-ziplist-size": "list-max-listpack-size",
    "lua-time-limit": "busy-reply-threshold",
    "min-slaves-max-lag": "min-replicas-max-lag",
    "min-slaves-to-write": "min-replicas-to-write",
    "repl-ping-slave-period": "repl-ping-replica-period",
    "slave-ignore-maxmemory": "replica-ignore-maxmemory",
    "slave-lazy-flush": "replica-lazy-flush",
    "slave-priority": "replica-priority",
    "slave-read-only": "replica-read-only",
    "slave-serve-stale-data": "replica-serve-stale-data",
}


def _unused() -> Iterator[Unused]:
    for pair in _SWITCHES.split(","):
        name, default = pair.split()
        yield Unused(name, default, yes_or_no, name)
    for name, (size, least) in _SIZES.items():
        yield Unused(name, str(size), partial(memory_size, least=least), name)
    for name, (number, least, most) in _NUMBERS.items():
        yield Unused(name, str(number), partial(whole_number, least=least, most=most), name)
    for name, (default, args) in _WORDS.items():
        yield Unused(name, default, one_of({arg: arg for arg in args.split()}), name)
    yield Unused("save", "", save_points, "save")
    yield Unused("appendonly", "yes", yes_or_no, "appendonly")
    yield Unused(PERCENTILES, "50 99 99.9", percentiles, PERCENTILES)
    yield Unused("hz", "10", _read_hz, "hz")
    for name in ("ignore-warnings", "masterauth", "masteruser"):
        yield Unused(name, "", str, name)


def _read_hz(text: str) -> int:
    """Redis takes any number, and moves it into the range that it can use."""
    return min(max(whole_number(text, 0, _INT), 1), 500)


_BY_NAME: Final = {each.name: each for each in _unused()}
UNUSED: Final = (*_BY_NAME.values(), *(_BY_NAME[key]._replace(name=name) for name, key in _OLD_NAMES.items()))


def value_of(name: str, changed: Mapping[str, str]) -> str:
    """The present value of one of these settings. `changed`: `Frontend.unused_settings`."""
    return changed.get(name, _BY_NAME[name].default)


_FIXED_TABLE: Final = """
    always-show-logo no, disable-thp yes, enable-module-command no, enable-protected-configs no, io-threads 1,
    io-threads-do-reads no, rdbchecksum yes, set-proc-title yes, supervised no, syslog-enabled no,
    syslog-facility local0, syslog-ident redis, tcp-backlog 511, socket-mark-id 0, shutdown-on-sigint default,
    shutdown-on-sigterm default, appenddirname appendonlydir, appendfilename appendonly.aof, dbfilename
    dump.rdb, cluster-config-file nodes.conf, cluster-port 0, unixsocketperm 0,
    aof_rewrite_cpulist, bgsave_cpulist, bio_cpulist, server_cpulist, bind-source-addr, logfile,
    pidfile, unixsocket
"""
FIXED: Final = {name: "".join(value) for name, *value in map(str.split, _FIXED_TABLE.split(","))}
"""Name -> value of settings that Redis itself only reads at its start, or from its own files."""

_ANNOUNCE: Final = "client.advertise tells clients another address, from the start of the member on"
_KEY_PASSWORD: Final = "the key must not have a password; only this member's user should be able to read its file"
_ONE_CERTIFICATE: Final = "a member shows the same certificate to everybody: tls-cert-file"
PROMISES: Final[Mapping[str, tuple[str, str]]] = {
    "replicaof": ("", "members find their leader by themselves"),
    "slaveof": ("", "members find their leader by themselves"),
    **{f"{whose}-announce-ip": ("", _ANNOUNCE) for whose in ("cluster", "replica", "slave")},
    **{f"{whose}-announce-port": ("0", _ANNOUNCE) for whose in ("cluster", "replica", "slave")},
    "tls-ca-cert-dir": ("", "write all authorities into one file: tls-ca-cert-file"),
    "tls-ciphersuites": ("", "Python chooses the ciphers of TLS 1.3, which are all safe"),
    "tls-dh-params-file": ("", "OpenSSL chooses safe parameters"),
    **dict.fromkeys(("tls-key-file-pass", "tls-client-key-file-pass"), ("", _KEY_PASSWORD)),
    **dict.fromkeys(("tls-client-cert-file", "tls-client-key-file"), ("", _ONE_CERTIFICATE)),
}
"""Name -> the only possible value, and the reason why there is no other."""
