"""All settings, each with its type, default, range, unit and meaning.

A section is a frozen dataclass, and each of its fields is a setting. `SETTINGS` lists them all. The flags of ``raftkv
serve``, the ``RAFTKV_...`` variables, ``conf/raftkv.toml`` and CONFIG GET are made from this list, so a new setting
needs only a new field. `raftkv.config` reads the values from files, variables and flags, and checks that they fit
together.
"""

from __future__ import annotations

import dataclasses
import ipaddress
import re
import typing
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Annotated, Any, Final, Literal, TypeVar, cast, get_origin

import msgspec

KIB, MIB, GIB = 1 << 10, 1 << 20, 1 << 30
OWN_CLIENT_NAME: Final = b"raftkv"
"""raftkv's client and tools give their connections this name. They know no slots, so no -MOVED names another group."""

FIRST_GROUP: Final = 1
GROUPS_MAX: Final = 1000
ID_MAX = 2**31 - 1
AUTO_ID = 0
"""Stands for `node.id = "auto"` until the member has its number."""

ADDRESS_LENGTH_MAX = 260
"""Enough for host:port with the longest host name."""

SLOW_COMMANDS_MAX = 100_000
TEN_YEARS_MS = 10 * 365 * 86_400_000
NAME_PATTERN = r"^[\w.-]{1,64}$"
MEMORY_PATTERN = r"^([0-9]{1,18}|([0-9]{1,2}|100)%)$"
BUFFER_LIMIT_PATTERN = r"^[0-9]{1,19} [0-9]{1,19} [0-9]{1,10}$"
CLASS_PATTERN = r"^(redis|register|[A-Za-z_][\w.]*:[A-Za-z_]\w*)$"
VERSION_PATTERN = r"^([0-9]{1,3}\.[0-9]{1,3}\.[0-9]{1,3})?\Z"
EVENTS_PATTERN = r"^[Ag$lshzxeKEtmdnocaSTIV]*$"
DURATION_PATTERN = r"^[1-9][0-9]{0,8} ?(ms|s|m|min|h|d)$"
PATH_PATTERN = r"^[^\x00]*$"
PATTERN_MEANINGS = {
    PATH_PATTERN: "a path",
    DURATION_PATTERN: "a time with its unit, such as 500ms, 30s, 15m, 6h or 1d",
    ".": "some text",
    BUFFER_LIMIT_PATTERN: "three numbers",
    NAME_PATTERN: "1 to 64 of the characters a-z A-Z 0-9 _ . -",
    MEMORY_PATTERN: "a number of bytes, or a percentage such as 25%",
    VERSION_PATTERN: "three numbers such as 7.4.0, or nothing",
    EVENTS_PATTERN: "letters out of Ag$lshzxeKEtmdnocaSTIV",
    CLASS_PATTERN: "redis, register, or package.module:Class",
}

T = TypeVar("T")

SetFor = Literal["", "member", "cluster"]
"""What CONFIG SET can change. Empty: nothing, only a restart changes the value. member: the value on the asked member.
cluster: the value on all members, through the log."""


def _setting(
    default: T,
    doc: str,
    unit: str = "",
    *,
    ge: int | None = None,
    le: int | None = None,
    pattern: str | None = None,
    key: str | None = None,
    alias: str | None = None,
    secret: bool = False,
    set_for: SetFor = "",
) -> T:
    """A dataclass field for one setting.

    ge, le: the smallest and the largest allowed number.
    pattern: a regular expression for text. `PATTERN_MEANINGS` says it in words.
    key: the name of the setting if Python does not allow that name for a field.
    alias: a second, short flag.
    secret: never print the value.
    set_for: see `SetFor`.
    """
    limits = msgspec.Meta(pattern=pattern) if pattern else msgspec.Meta(ge=ge, le=le)
    metadata = {"doc": doc, "unit": unit, "limits": limits, "key": key, "alias": alias, "secret": secret}
    metadata["set_for"] = set_for
    if isinstance(default, dict):
        return cast(T, field(default_factory=default.copy, metadata=metadata))
    return field(default=default, metadata=metadata, repr=not secret)


@dataclass(frozen=True, kw_only=True, slots=True)
class NodeSettings:
    """This member."""

    id: int = _setting(
        1,
        "Number of this member in cluster.members. It belongs to the data directory, and never changes. auto: keep the"
        " number of the directory. If that is empty or damaged, join the members in cluster.join under a new number, in"
        " the place of the member that had this peer address.",
        ge=1,
        le=ID_MAX,
        alias="id",
    )
    data_dir: str = _setting(
        "data",
        "Directory for the data of this member. It is created if it does not exist. Each member needs its own.",
        "path",
        pattern=".",
        alias="data",
    )


@dataclass(frozen=True, kw_only=True, slots=True)
class ClientSettings:
    """The port for Redis clients, and limits for one client."""

    host: str = _setting(
        "127.0.0.1",
        "Address to listen on. 0.0.0.0 means all network interfaces: set it to serve clients on other machines.",
        pattern=".",
    )
    port: int = _setting(7001, "Port to listen on. 0: the system chooses one.", ge=0, le=65535, alias="port")
    advertise: str = _setting(
        "",
        "host:port at which clients reach this member. Empty: client.host and client.port. Set it if clients see"
        " another address, as with containers.",
    )
    protected_mode: bool = _setting(
        True,
        "While no password is set, serve only clients that connect to 127.0.0.1, whatever client.host says.",
        set_for="member",
    )
    clients_max: int = _setting(
        10_000,
        "How many clients can be connected at the same time. One more gets an error and is disconnected. The limit is"
        " lower if the system allows fewer open files.",
        "connections",
        ge=1,
        set_for="member",
    )
    memory_max: str = _setting(
        "25%",
        "Memory for all clients together. Above it, the clients that use most are disconnected. A percentage means a"
        " part of redis.memory_bytes_max, and at least 256 MiB. If that setting is 0, it means a part of the memory of"
        " the machine or the container. 0: no limit.",
        pattern=MEMORY_PATTERN,
        set_for="member",
    )
    query_buffer_bytes_max: int = _setting(
        GIB,
        "How much one client may send before its commands are carried out: an unfinished command, and all that it"
        " sends without reading replies. A client above the limit is disconnected.",
        "bytes",
        ge=64 * KIB,
        set_for="member",
    )
    pubsub_buffer_limit: str = _setting(
        "33554432 8388608 60",
        "When a subscriber that does not read its messages is disconnected: at once if more than the first number of"
        " bytes wait for it, or if more than the second number wait for so many seconds. 0: no limit. Replies need no"
        " limit: a client's next commands wait until it has read them.",
        "bytes bytes seconds",
        pattern=BUFFER_LIMIT_PATTERN,
        set_for="member",
    )
    turn_commands_max: int = _setting(
        1024,
        "How many commands of one client are carried out before other clients have their turn. Lower it if clients"
        " with long pipelines delay others. In a spread database, it counts for each of up to four groups.",
        "commands",
        ge=1,
        set_for="member",
    )
    turn_bytes: int = _setting(
        256 * KIB,
        "How much is read from one client before other clients have their turn.",
        "bytes",
        ge=KIB,
        le=64 * MIB,
        set_for="member",
    )
    requirepass: str = _setting(
        "",
        "Password that clients must give with AUTH or HELLO. Empty: no password. A hash is allowed, too, as CONFIG"
        " GET requirepass shows it.",
        secret=True,
        set_for="cluster",
    )
    user: str = _setting(
        "",
        "The user as which this member logs in to the others when it joins them. Its password is requirepass. Empty:"
        " default. raftkv's own commands use this variable, too.",
    )
    users_file: str = _setting(
        "",
        "File with users, as ACL SAVE writes it and ACL LOAD reads it. A new cluster begins with the users in this"
        " file. After that, the cluster keeps its users without it, and the file only matters for the two commands.",
        "path",
    )
    routing: Literal["forward", "redirect"] = _setting(
        "forward",
        "What a member does with a command for the leader. forward: send it to the leader, and pass on the reply."
        " redirect: answer -MOVED with the leader's address. Choose redirect for clients that follow it, to save one"
        " network trip.",
        set_for="member",
    )
    failover_reply: Literal["error", "disconnect"] = _setting(
        "error",
        "What a client gets if the cluster cannot carry out its command, because no majority answers. error: a reply"
        " that says what is certain: -UNKNOWN, -TRYAGAIN or -CLUSTERDOWN. disconnect: its connection ends, as when a"
        " Redis server dies.",
        set_for="member",
    )
    follower_reads: Literal["local", "forward"] = _setting(
        "local",
        "Has no effect. A follower answers reads from its own data, after asking the leader how new they must be.",
        set_for="member",
    )
    transaction_commands_max: int = _setting(
        100_000,
        "How many commands MULTI and EXEC may enclose. Nothing else is carried out meanwhile: 100,000 simple commands"
        " take about 0.1 s.",
        "commands",
        ge=1,
        set_for="cluster",
    )
    dirty_reads: bool = _setting(
        True,
        "Allow DIRTYGET, which answers at once from the member's own data, and may give an old value.",
        set_for="member",
    )
    tracking_keys_max: int = _setting(
        1_000_000,
        "How many keys a member remembers for clients that cache what they read (CLIENT TRACKING). With more, clients"
        " have to drop the oldest ones. 0: no limit but the memory, 256 MiB.",
        "keys",
        ge=0,
        set_for="member",
    )
    staleness_interval_ms: int = _setting(
        50,
        "How often a follower asks the leader how old its own data are, while clients use DIRTYGET MAXLAG or"
        " RAFT.STALENESS.",
        "milliseconds",
        ge=10,
        set_for="member",
    )
    idle_timeout_ms: int = _setting(
        0, "Disconnect a client that has sent nothing for this time. 0: never.", "milliseconds", ge=0, set_for="member"
    )
    login_timeout_ms: int = _setting(
        60_000,
        "If there is a password, disconnect a client that has not logged in within this time. 0: never. At most half"
        " of client.clients_max may be such clients.",
        "milliseconds",
        ge=0,
        set_for="member",
    )

    @property
    def address(self) -> str:
        """host:port at which clients reach this member."""
        return self.advertise or join_address(self.host, self.port)


@dataclass(frozen=True, kw_only=True, slots=True)
class PeerSettings:
    """The port for the other members. Members on several machines need a common secret: see secret_file."""

    host: str = _setting("127.0.0.1", "Address to listen on. Set it if members run on several machines.", pattern=".")
    port: int = _setting(8001, "Port to listen on. 0: the system chooses one.", ge=0, le=65535)
    advertise: str = _setting(
        "",
        "host:port at which other members reach this one. Needed if peer.port is not the port in cluster.members, as"
        " with containers.",
    )
    secret_file: str = _setting(
        "",
        "File with the secret that all members share. `raftkv secret` makes one. Empty is enough if only this machine"
        " can reach the members, and one user runs them all. Others need this setting, or peer.trust_network.",
        "path",
    )
    trust_network: bool = _setting(
        False,
        "Accept members without the secret. Then everybody who reaches the peer port can read and change all data."
        " Set it together with peer.secret_file while a running cluster gets its first secret, or a new one: this"
        " member then still proves that it knows the secret.",
    )
    frame_bytes_max: int = _setting(
        72 * MIB,
        "Largest message between members. It also limits the largest command: 64 MiB for a value, and some more for"
        " the rest. All members need the same value.",
        "bytes",
        ge=192 * KIB,
        le=GIB,
    )
    queue_bytes_max: int = _setting(
        128 * MIB,
        "How much may wait to be sent to a member that is slow or away. More is dropped, and sent again later."
        " A value from 64 MiB up to the default of peer.frame_bytes_max is raised to that default.",
        "bytes",
        ge=64 * KIB,
    )
    reconnect_ms_min: int = _setting(
        50,
        "First pause before this member tries again to reach another one. The pauses grow up to reconnect_ms_max.",
        "milliseconds",
        ge=1,
    )
    reconnect_ms_max: int = _setting(
        500, "Longest pause before this member tries again to reach another one.", "milliseconds", ge=1
    )
    handshake_timeout_ms: int = _setting(
        2000,
        "Close a new connection if the other side has not said within this time which member it is.",
        "milliseconds",
        ge=100,
    )

    @property
    def address(self) -> str:
        """host:port at which other members reach this one."""
        return self.advertise or join_address(self.host, self.port)


@dataclass(frozen=True, kw_only=True, slots=True)
class TlsSettings:
    """Encrypted connections. Clients with and without TLS use the same port, and so do members."""

    clients: Literal["off", "optional", "required"] = _setting(
        "off",
        "Whether clients use TLS. optional: each client does as it likes. required: clients without TLS are refused.",
        set_for="member",
    )
    members: Literal["off", "optional", "required"] = _setting(
        "off",
        "Whether members use TLS with each other. They then prove by their certificates that they are members, and"
        " need no peer.secret_file. optional: only with members that can do it, so that a running cluster can change,"
        " one member at a time.",
    )
    member_names: str = _setting(
        "",
        "Names that the certificates of members may have, such as *.db.example.com,localhost. A certificate with the"
        " name member-ID.CLUSTER (node.id, cluster.name) is always accepted, but only for this member.",
    )
    cert_file: str = _setting(
        "",
        "Certificate of this member (PEM), followed by those of the authorities between it and the one that clients"
        " trust. A new file is used within a minute, or at once after SIGHUP.",
        "path",
        set_for="member",
    )
    key_file: str = _setting(
        "", "Private key of this member (PEM), without a password. Empty: it is in cert_file.", "path", set_for="member"
    )
    ca_cert_file: str = _setting(
        "",
        "Certificates of the authorities that sign the certificates of clients and members (PEM).",
        "path",
        set_for="member",
    )
    auth_clients: Literal["yes", "optional", "no"] = _setting(
        "yes",
        "Whether clients with TLS need a certificate. yes: one from ca_cert_file. optional: they need none, but a wrong"
        " one is refused. no: nobody asks for it.",
        set_for="member",
    )
    protocols: Literal["TLSv1.2 TLSv1.3", "TLSv1.3"] = _setting(
        "TLSv1.2 TLSv1.3", "Versions of TLS that are allowed.", set_for="member"
    )
    ciphers: str = _setting(
        "",
        "Ciphers for TLS 1.2, as OpenSSL spells them. Empty: those that Python considers safe.",
        set_for="member",
    )


@dataclass(frozen=True, kw_only=True, slots=True)
class ClusterSettings:
    """The members that belong together. name, members and min_majority must be the same on all members."""

    name: str = _setting(
        "raftkv",
        "Name of the cluster. Members refuse connections from a cluster with another name.",
        pattern=NAME_PATTERN,
    )
    members: dict[int, str] = _setting(  # noqa: RUF009 (it makes a default_factory)
        {},
        "Peer addresses of all members at the first start, this one included. Empty: the member is alone. As a flag:"
        " 1=host:port,2=host:port. Later changes are made with `raftkv member`, not here.",
        "id = host:port",
        alias="members",
    )
    bootstrap_timeout_ms: int = _setting(
        30_000,
        "How long a member with an empty log waits for all of cluster.members before the first election. Then a"
        " majority begins an empty cluster, although a missing member may have data. 0: wait for ever. Set 0 if the"
        " data must not be lost.",
        "milliseconds",
        ge=0,
    )
    join: str = _setting(
        "",
        "Peer or client addresses (host:port,...) of a running cluster that this new member is to join. Client"
        " addresses need the clients' password. Later starts need this setting only with node.id = auto.",
        alias="join",
    )
    group: int = _setting(
        FIRST_GROUP,
        "The group of this member. Each group has a log and databases of its own. A new member of another group than"
        " 1 needs cluster.join, and the first one begins this group.",
        ge=FIRST_GROUP,
        le=GROUPS_MAX,
        alias="group",
    )
    wait: bool = _setting(
        False,
        "Start a new member without a cluster. It waits until a client sends RAFT.CLUSTER INIT, or RAFT.CLUSTER JOIN"
        " host:port ...",
        alias="wait",
    )
    rebuild: bool = _setting(
        False,
        "Set the data of this member aside, and fetch all data from the other members before it votes again. For a"
        " member with damaged data. Needs cluster.join. Only for one start: each start with it does this again. With"
        " node.id = auto, it also brings back a member that was removed.",
        alias="rebuild",
    )
    learner: bool = _setting(
        False,
        "With cluster.join: receive the log, but never vote. Such a member can be far away without making writes"
        " slower.",
    )
    sentinel_name: str = _setting(
        "mymaster",
        "Name by which clients of Redis Sentinel ask for the leader.",
        pattern=NAME_PATTERN,
    )
    min_majority: int = _setting(
        0,
        "How many members must agree at least, if that is more than a majority. Raise it to keep more copies of each"
        " write; then fewer members may fail.",
        "members",
        ge=0,
    )


@dataclass(frozen=True, kw_only=True, slots=True)
class RaftSection:
    """Elections, replication and reads."""

    election_timeout_ms_min: int = _setting(
        400,
        "A follower that has not heard from the leader for this time may start an election. Each member draws its"
        " time at random, between this setting and the next. Raise both if members are far apart.",
        "milliseconds",
        ge=10,
        le=3_600_000,
    )
    election_timeout_ms_max: int = _setting(
        800, "The longest such time. See election_timeout_ms_min.", "milliseconds", ge=10, le=3_600_000
    )
    heartbeat_interval_ms: int = _setting(
        100,
        "How often the leader sends a sign of life. At most a third of election_timeout_ms_min.",
        "milliseconds",
        ge=1,
    )
    lease_drift_percent_max: int = _setting(
        0,
        "0: the leader asks a majority before it answers reads. Otherwise it answers reads at once, for a short time"
        " after a majority has confirmed it. That is safe only while no clock runs faster or slower than another by"
        " more than this percentage, and no clock stands still, as in a virtual machine that is paused or moved. All"
        " members need the same value here and in election_timeout_ms_min. Change them only while all members are"
        " stopped.",
        "percent",
        ge=0,
        le=90,
    )
    append_entries_max: int = _setting(100, "How many log entries one message to a follower can have.", "entries", ge=1)
    append_bytes_max: int = _setting(
        4 * MIB, "How much log data one message to a follower can have. A larger entry is sent alone.", "bytes", ge=KIB
    )
    inflight_appends_max: int = _setting(
        64,
        "How many such messages the leader sends to one follower before the first is acknowledged. Raise it for"
        " members that are far apart.",
        "appends",
        ge=1,
    )
    inflight_bytes_max: int = _setting(
        16 * MIB,
        "How much log data the leader sends to one follower before the first message is acknowledged.",
        "bytes",
        ge=KIB,
    )
    proposals_inflight_max: int = _setting(
        0,
        "How many log entries may be on their way at the same time. New commands gather meanwhile, and become the"
        " next entry. 0: as many as the measured round trip and sync call for.",
        "entries",
        ge=0,
        set_for="member",
    )
    joining_patience_ms: int = _setting(
        30_000,
        "RAFT.NODE ADD and PROMOTE give up if the new member has received nothing more for this time. The member"
        " stays a learner.",
        "milliseconds",
        ge=100,
    )
    verify_interval_s: int = _setting(
        0,
        "How often the leader compares the data of all members (RAFT.VERIFY). A difference is logged as"
        " state_differs. 0: only when somebody asks.",
        "seconds",
        ge=0,
    )
    verify_patience_s: int = _setting(
        600,
        "How long RAFT.VERIFY waits for a member that is connected. A member needs about six seconds for a million"
        " keys, because it goes on serving.",
        "seconds",
        ge=1,
    )
    clock_offset_ms_max: int = _setting(
        5000,
        "Log a warning if the clock of this member differs from the median of all members by more than this. A leader"
        " with such a clock also hands over to a member with a better one. With two members, both only log the"
        " difference.",
        "milliseconds",
        ge=100,
    )
    disk_stall_ms_max: int = _setting(
        10_000,
        "If the leader's disk has not answered for this time, another member becomes the leader.",
        "milliseconds",
        ge=100,
    )
    stall_ms_max: int = _setting(
        30_000,
        "How long a member may be busy with one command. Until then, a busy leader stays the leader. After that the"
        " others treat the member as dead. Raise it if you run commands that take longer, and together with"
        " script-steps-max.",
        "milliseconds",
        ge=100,
    )
    no_leader_wait_ms: int = _setting(
        3000,
        "How long a command waits while there is no leader. Then the client gets -CLUSTERDOWN.",
        "milliseconds",
        ge=0,
        set_for="member",
    )
    request_timeout_ms: int = _setting(
        5000,
        "How long a command may take until it is committed. Then the client gets an error that says whether the"
        " command may still be carried out.",
        "milliseconds",
        ge=100,
        set_for="member",
    )


@dataclass(frozen=True, kw_only=True, slots=True)
class StorageSettings:
    """The log on disk."""

    fsync: Literal["always", "off"] = _setting(
        "always",
        "always: an acknowledged write survives a power cut. off: it survives only the end of the process, so use"
        " this for tests.",
    )
    segment_bytes: int = _setting(
        64 * MIB,
        "Size of one log file. Each file gets its full size before it is used.",
        "bytes",
        ge=64 * KIB,
        le=4 * GIB,
    )
    reserve_bytes: int = _setting(
        256 * MIB,
        "If the disk has no more than this left, the member takes no new log entries. It still answers reads. At most"
        " a tenth of the disk counts, or a tenth of storage.quota_bytes.",
        "bytes",
        ge=0,
        set_for="member",
    )
    quota_bytes: int = _setting(
        0,
        "How much disk space the files of this member may take. Set it if the disk is shared. 0: the whole disk.",
        "bytes",
        ge=0,
        set_for="member",
    )
    scrub_bytes_per_s: int = _setting(
        4 * MIB, "How fast old files are read again, to find damage early. 0: never.", "bytes", ge=0
    )
    scrub_interval_s: int = _setting(86_400, "Pause after all old files have been read again.", "seconds", ge=1)
    log_cache_bytes_max: int = _setting(
        16 * MIB,
        "How much of the newest log stays in memory for followers. A follower that is further behind gets its entries"
        " from the disk, which is slower.",
        "bytes",
        ge=0,
    )


@dataclass(frozen=True, kw_only=True, slots=True)
class SnapshotSection:
    """Snapshots: all data in one file, so that older log files can be deleted. Members go on serving meanwhile."""

    log_bytes_max: int = _setting(
        0,
        "Take a snapshot when the log has grown by this much since the last one. Entries count at least 4 MiB for each"
        " second that they take. A lower value means shorter restarts and less disk space, but more work. 0: the size"
        " of the last snapshot, and at least 256 MiB; only 256 MiB if the disk runs short.",
        "bytes",
        ge=0,
    )
    log_entries_max: int = _setting(
        0,
        "Take a snapshot also after this number of entries. 0: one for each KiB of the last snapshot, and at least a"
        " million.",
        "entries",
        ge=0,
    )
    keep: int = _setting(2, "How many snapshots stay on disk.", "snapshots", ge=1, le=1000)
    send_bytes_per_s_max: int = _setting(
        0,
        "How fast a leader sends snapshots, to all members together. Set it if this slows down clients. 0: no limit.",
        "bytes per second",
        ge=0,
    )


@dataclass(frozen=True, kw_only=True, slots=True)
class BackupSettings:
    """Backups that members make by themselves, with all writes between them. So you can go back to any moment."""

    directory: str = _setting(
        "",
        "Where the archive is: s3://BUCKET/PREFIX, or a directory that all members have mounted. One member writes it,"
        " and another one takes over if it fails. Empty: this member never writes an archive.",
        "path",
        pattern=PATH_PATTERN,
    )
    encrypt_to: str = _setting(
        "",
        "Public keys of age (age1...), with commas between them. Each of their secret keys can read the archive, and"
        " members need none. Empty: the archive is not encrypted.",
    )
    every: str = _setting(
        "1d",
        "Time between two backups. A shorter time makes `raftkv restore` faster, and needs more space.",
        pattern=DURATION_PATTERN,
    )
    keep: int = _setting(
        8,
        "How many backups stay, with the writes since the oldest one. With 8 daily backups, you can go back by a week.",
        "backups",
        ge=1,
        le=100_000,
    )
    log_every: str = _setting(
        "10s",
        "How long a write waits at most until it goes into the archive. Each time makes one file.",
        pattern=DURATION_PATTERN,
    )


def milliseconds(duration: str) -> int:
    """The length of a time that matches DURATION_PATTERN."""
    number = duration.rstrip("dhimns ")
    units = {"ms": 1, "s": 1000, "m": 60_000, "min": 60_000, "h": 3_600_000, "d": 86_400_000}
    return int(number) * units[duration[len(number) :].strip()]


@dataclass(frozen=True, kw_only=True, slots=True)
class LogSettings:
    """Messages about events, on standard error. (The log of commands is in [storage].)"""

    level: Literal["debug", "info", "warning", "error"] = _setting(
        "info", "Write only messages of this level and above.", set_for="member"
    )
    format: Literal["auto", "plain", "json"] = _setting(
        "auto",
        "plain: text for people. json: one JSON object on each line. auto: plain on a terminal, and json otherwise.",
    )
    slow_us_min: int = _setting(
        10_000,
        "SLOWLOG keeps commands that took this long or longer. 0: all commands. -1: none.",
        "microseconds",
        ge=-1,
        set_for="member",
    )
    slow_commands_max: int = _setting(
        128, "How many commands SLOWLOG keeps.", "commands", ge=0, le=SLOW_COMMANDS_MAX, set_for="member"
    )
    large_request_bytes: int = _setting(
        -1,
        "COMMANDLOG keeps commands whose request is at least this large. Looking for them makes all commands slower."
        " -1: none.",
        "bytes",
        ge=-1,
        set_for="member",
    )
    large_requests_max: int = _setting(
        128, "How many large requests COMMANDLOG keeps.", "commands", ge=0, le=SLOW_COMMANDS_MAX, set_for="member"
    )
    large_reply_bytes: int = _setting(
        -1,
        "COMMANDLOG keeps commands whose reply is at least this large. Looking for them makes all commands slower."
        " -1: none.",
        "bytes",
        ge=-1,
        set_for="member",
    )
    large_replies_max: int = _setting(
        128, "How many large replies COMMANDLOG keeps.", "commands", ge=0, le=SLOW_COMMANDS_MAX, set_for="member"
    )
    slot_stats: bool = _setting(
        False,
        "Count time and bytes for each hash slot, for CLUSTER SLOT-STATS. This makes all commands slower.",
        set_for="member",
    )
    latency_ms_min: int = _setting(
        100,
        "LATENCY keeps events that took this long or longer, such as slow commands and slow disk writes. 0: none.",
        "milliseconds",
        ge=0,
        set_for="member",
    )


@dataclass(frozen=True, kw_only=True, slots=True)
class AuditSettings:
    """A record of logins, refusals and what administrators have done."""

    file: str = _setting(
        "",
        "File for the audit trail of this member, one JSON object on each line. Each member needs its own. Only the"
        " system's user who runs the member can read a new file. Empty: there is none.",
        "path",
    )


@dataclass(frozen=True, kw_only=True, slots=True)
class HttpSettings:
    """The port for metrics, health checks and the dashboard."""

    host: str = _setting(
        "127.0.0.1", "Address to listen on. Set it if Prometheus runs on another machine.", pattern="."
    )
    port: int = _setting(0, "Port to listen on. 0: there is none.", ge=0, le=65535)
    names: str = _setting(
        "",
        "Further host names under which browsers reach the dashboard, separated by commas. IP addresses, localhost and"
        " the names in client.advertise need not be here. With such names, the dashboard needs a password.",
    )


@dataclass(frozen=True, kw_only=True, slots=True)
class MachineSettings:
    """The state machine, which executes the commands. All members need the same values."""

    class_: str = _setting(
        "redis",
        "Use redis, register (a small example), or the class of your own state machine.",
        key="class",
        alias="machine",
        pattern=CLASS_PATTERN,
    )
    options: dict[str, str | int | float | bool] = _setting(  # noqa: RUF009 (it makes a default_factory)
        {},
        "Arguments for that class. As a flag: key=value,key=value.",
        "key = value",
    )
    strict: bool = _setting(
        False,
        "Stop your own state machine when it uses the clock, random numbers, environment variables or files, because"
        " its members would then differ. About ten times slower, so use it for tests.",
    )


@dataclass(frozen=True, kw_only=True, slots=True)
class SupervisionSettings:
    """Restarts after an exception in raftkv or in the state machine. After a failed disk, the process always ends."""

    restart: Literal["on-failure", "never"] = _setting(
        "on-failure",
        "on-failure: start the member again in the same process, from its log. never: end the process.",
    )
    restarts_max: int = _setting(
        3,
        "How many restarts are allowed within window_ms. After the next failure the process ends with exit code 3.",
        "restarts",
        ge=0,
    )
    window_ms: int = _setting(60_000, "Forget restarts that are older than this.", "milliseconds", ge=1)
    backoff_ms: int = _setting(
        100,
        "Pause before the first restart. Each further restart within window_ms waits twice as long.",
        "milliseconds",
        ge=0,
    )


@dataclass(frozen=True, kw_only=True, slots=True)
class RedisSettings:
    """The state machine for Redis commands."""

    databases: int = _setting(
        16,
        "How many numbered databases SELECT offers. All members need the same value, and it cannot change later.",
        "databases",
        ge=1,
        le=10_000,
    )
    memory_bytes_max: int = _setting(
        0,
        "How much memory a member may use. Above it, keys are deleted (eviction_policy), or the leader refuses commands"
        " that need more memory (-OOM). 0: no limit.",
        "bytes",
        ge=0,
        set_for="cluster",
    )
    eviction_policy: Literal[
        "volatile-lru",
        "volatile-lfu",
        "volatile-random",
        "volatile-ttl",
        "volatile-lrm",
        "allkeys-lru",
        "allkeys-lfu",
        "allkeys-random",
        "allkeys-lrm",
        "noeviction",
    ] = _setting(
        "noeviction",
        "Which keys are deleted to make room when memory_bytes_max is reached. lru: those that were not used for the"
        " longest time. lrm: those that were not written for the longest time. lfu: those that are used least often."
        " ttl: those that end soonest. volatile: only keys with a time to live. noeviction: none; writes that need more"
        " memory are refused.",
        set_for="cluster",
    )
    eviction_samples: int = _setting(
        5,
        "Of this many keys, the one that suits eviction_policy best is deleted. More are more exact, and more work. A"
        " value above 64 counts as 64.",
        "keys",
        ge=1,
        le=2**31 - 1,
        set_for="cluster",
    )
    lfu_log_factor: int = _setting(
        10,
        "With an lfu policy: how many uses it takes until a key counts as used more often. The higher the factor, the"
        " better are keys with very many uses told apart.",
        ge=0,
        le=2**31 - 1,
        set_for="cluster",
    )
    lfu_decay_minutes: int = _setting(
        1,
        "With an lfu policy: after how many minutes without use a key counts as used less often. 0: never.",
        "minutes",
        ge=0,
        le=2**31 - 1,
        set_for="cluster",
    )
    notify_keyspace_events: str = _setting(
        "",
        "Which events of keys clients can subscribe to, in the letters of Redis. KEA: all. Empty: none.",
        pattern=EVENTS_PATTERN,
        set_for="cluster",
    )
    version: str = _setting(
        "",
        "The version of Redis that INFO and HELLO name. Libraries choose their commands by it. Empty: 7.4.0, or 7.0.15"
        " until all members have the commands of 7.4.",
        pattern=VERSION_PATTERN,
        set_for="cluster",
    )
    enable_debug_command: bool = _setting(
        False, "Allow the command DEBUG. With DEBUG SLEEP, a client can stop this member for a while."
    )


@dataclass(frozen=True, kw_only=True, slots=True)
class SessionSettings:
    """Exactly-once sessions (RAFT.SESSION, RAFT.ONCE)."""

    sessions_max: int = _setting(
        10_000,
        "How many sessions can be open at the same time. For one more, a session that was never used gives way, or one"
        " that was not used for session.ttl_ms. If there is none, the new one is refused (-SESSIONSFULL).",
        "sessions",
        ge=1,
        le=1_000_000,
        set_for="cluster",
    )
    ttl_ms: int = _setting(
        60_000,
        "A session ends when its client has sent no command for this time. A client can ask for another time when it"
        " opens the session.",
        "milliseconds",
        ge=1,
        le=TEN_YEARS_MS,
        set_for="cluster",
    )
    ttl_ms_max: int = _setting(
        86_400_000,
        "The longest time that a client can ask for. The session of a lost client takes memory until then.",
        "milliseconds",
        ge=1,
        le=TEN_YEARS_MS,
        set_for="cluster",
    )
    replies_max: int = _setting(
        128,
        "How many applied commands a session remembers. A client may wait for this many replies at the same time.",
        "commands",
        ge=1,
        le=10_000,
        set_for="cluster",
    )
    reply_bytes_max: int = _setting(
        64 * KIB,
        "How much memory the remembered replies of one session may take. Above it, those with the lowest numbers are"
        " dropped.",
        "bytes",
        ge=0,
        le=64 * MIB,
        set_for="cluster",
    )
    reply_bytes_total_max: int = _setting(
        64 * MIB,
        "How much memory the remembered replies of all sessions may take. Above it, no further replies are remembered.",
        "bytes",
        ge=0,
        le=GIB,
        set_for="cluster",
    )


@dataclass(frozen=True, kw_only=True, slots=True)
class EffectSettings:
    """Effects: actions outside the cluster that your own state machine asks for. Redis commands have none."""

    concurrent_max: int = _setting(64, "How many effects are carried out at the same time.", "effects", ge=1)
    waiting_max: int = _setting(
        10_000,
        "How many effects that are not durable may wait. Above it, the newest are dropped, with a line in the log.",
        "effects",
        ge=1,
    )
    outbox_max: int = _setting(
        100_000,
        "How many durable effects may wait. Above it, the leader refuses writes (-BUSY).",
        "effects",
        ge=1,
        set_for="cluster",
    )
    outbox_bytes_max: int = _setting(
        64 * MIB,
        "How much memory waiting durable effects may take. Above it, the leader refuses writes (-BUSY).",
        "bytes",
        ge=1,
        set_for="cluster",
    )
    timeout_ms: int = _setting(
        30_000, "Cancel an asynchronous effect that takes longer than this. It counts as failed.", "milliseconds", ge=1
    )
    retry_ms_min: int = _setting(
        100,
        "About how long to wait before a durable effect that failed is tried again. The pause doubles with each"
        " failure.",
        "milliseconds",
        ge=1,
    )
    retry_ms_max: int = _setting(30_000, "Longest pause before a durable effect is tried again.", "milliseconds", ge=1)


@dataclass(frozen=True, kw_only=True, slots=True)
class Settings:
    """All settings. `config.load` returns them checked, and then `cluster.members` is never empty."""

    node: NodeSettings = NodeSettings()
    client: ClientSettings = ClientSettings()
    peer: PeerSettings = PeerSettings()
    tls: TlsSettings = TlsSettings()
    cluster: ClusterSettings = field(default_factory=ClusterSettings)
    raft: RaftSection = RaftSection()
    storage: StorageSettings = StorageSettings()
    snapshot: SnapshotSection = SnapshotSection()
    backup: BackupSettings = BackupSettings()
    log: LogSettings = LogSettings()
    audit: AuditSettings = AuditSettings()
    http: HttpSettings = HttpSettings()
    machine: MachineSettings = field(default_factory=MachineSettings)
    redis: RedisSettings = RedisSettings()
    supervision: SupervisionSettings = SupervisionSettings()
    session: SessionSettings = SessionSettings()
    effects: EffectSettings = EffectSettings()
    replaced: Mapping[str, str] = field(default_factory=dict)
    """Old name that the user has written -> the setting that has taken its place (`old_names.py`). No section."""


@dataclass(frozen=True, kw_only=True, slots=True)
class Setting:
    """The description of one setting. `type` has the allowed range, too, for `msgspec.convert`."""

    section: str
    key: str
    attribute: str
    type: Any
    default: object
    doc: str
    unit: str
    alias: str | None
    secret: bool
    set_for: SetFor

    @property
    def name(self) -> str:
        """section.key, as in errors."""
        return f"{self.section}.{self.key}"

    @property
    def dashed(self) -> str:
        """section-key, as in CONFIG GET, and as a flag without the first two dashes."""
        return self.name.replace(".", "-").replace("_", "-")

    @property
    def variable(self) -> str:
        return "RAFTKV_" + self.name.replace(".", "_").upper()

    @property
    def choices(self) -> tuple[str, ...]:
        """The allowed words. Empty if other values are allowed, too."""
        kind = typing.get_args(self.type)[0]
        return typing.get_args(kind) if get_origin(kind) is Literal else ()

    @property
    def expects(self) -> str:
        """What a value must be, in words: "a whole number from 0 to 65535"."""
        kind, limits = typing.get_args(self.type)
        if self.choices:
            return " or ".join(self.choices)
        if kind is bool:
            return "yes or no"
        if kind is str:
            return "text" if limits.pattern is None else PATTERN_MEANINGS[limits.pattern]
        if kind is int:
            if self.name == "node.id":
                return f"auto, or a whole number from 1 to {ID_MAX}"
            most = "" if limits.le is None else f" to {limits.le}"
            return f"a whole number from {limits.ge}{most}" if most else f"a whole number, {limits.ge} or more"
        return f"a table of {self.unit}"

    def get(self, settings: Settings) -> object:
        return getattr(getattr(settings, self.section), self.attribute)

    def text(self, value: object) -> str:
        """`value` as flags and variables spell it, and as CONFIG GET shows it."""
        if isinstance(value, bool):
            return "yes" if value else "no"
        if isinstance(value, dict):
            return ",".join(f"{key}={item}" for key, item in value.items())
        return str(value)


def _describe() -> Iterator[Setting]:
    kinds = typing.get_type_hints(Settings)
    del kinds["replaced"]
    for section, kind in kinds.items():
        hints = typing.get_type_hints(kind)
        for each in dataclasses.fields(kind):
            about = each.metadata
            default = getattr(kind(), each.name)
            yield Setting(
                section=section,
                key=about["key"] or each.name,
                attribute=each.name,
                type=Annotated[hints[each.name], about["limits"]],
                default=default,
                doc=about["doc"],
                unit=about["unit"],
                alias=about["alias"],
                secret=about["secret"],
                set_for=about["set_for"],
            )


SETTINGS: tuple[Setting, ...] = tuple(_describe())
"""All settings, in the order of the manual."""

BY_NAME: Mapping[str, Setting] = {setting.name: setting for setting in SETTINGS}

DEFAULTS: Final = Settings()


_LABEL: Final = re.compile(r"(?!-)[A-Za-z0-9_-]{1,63}(?<!-)")
"""One part of a host name (RFC 1123). Underscores are allowed because names of containers have them."""


def split_address(text: str) -> tuple[str, int]:
    """The host and the port of ``host:port`` or ``[IPv6]:port``. Raises ValueError that says what is wrong."""
    if len(text) > ADDRESS_LENGTH_MAX:
        raise ValueError(f"an address has at most {ADDRESS_LENGTH_MAX} characters, not {len(text)}")
    host, colon, port = text.rpartition(":")
    if not colon or not host:
        raise ValueError(f"{text!r} is not host:port")
    if not (port.isascii() and port.isdigit() and 1 <= int(port) <= 65535):
        raise ValueError(f"{port!r} in {text!r} is not a port from 1 to 65535")
    if host.startswith("[") and host.endswith("]"):
        return str(ipaddress.IPv6Address(host[1:-1])), int(port)
    if ":" in host:
        raise ValueError(f"an IPv6 address needs brackets: [{host}]:{port}")
    if not _is_host(host):
        raise ValueError(f"{host!r} in {text!r} is neither a host name nor an IP address")
    return host, int(port)


def _is_host(host: str) -> bool:
    labels = host.removesuffix(".").split(".")
    if labels[-1].isdecimal():
        # Refuse "1.2.3" and "10.0.0.256": the system would take them for an address in old notation, or for a name.
        return _ip(host) is not None
    return all(map(_LABEL.fullmatch, labels))


def _ip(host: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address | None:
    try:
        return ipaddress.ip_address(host)
    except ValueError:
        return None


def is_ip_address(host: str) -> bool:
    return _ip(host) is not None


def is_on_this_machine(host: str) -> bool:
    """Whether only this machine can reach `host` (a loopback address)."""
    address = _ip(host)
    if isinstance(address, ipaddress.IPv6Address):
        address = address.ipv4_mapped or address  # a socket for IPv4 and IPv6 shows IPv4 clients so
    return host == "localhost" if address is None else address.is_loopback


def join_address(host: str, port: int) -> str:
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


FRAME_SLACK_BYTES = 64 * KIB  # room in a message between members for everything except log entries
