"""The known differences between the Redis machine and Redis 7.0, and at the end those from newer servers. Every
other difference is a bug.

The tests that compare raftkv with a real server use the sets below. So this file is the only place that allows a
difference.
"""

from typing import Final, NamedTuple


class KeyDifference(NamedTuple):
    """One difference: what it is about, what raftkv does, and why."""

    about: str
    here: str
    reason: str


NEWER_LEFT_OUT: Final = {
    "vector sets, arrays, time series, Bloom filters, HIMPORT": "out of scope",
    "BACKUP": "use `raftkv backup`",
    "CLIENT IMPORT-SOURCE": "`raftkv import` does not need it",
    "CLUSTER MIGRATESLOTS, CLUSTER MIGRATION IMPORT": "use `raftkv move`",
    "CLUSTER SYNCSLOTS, TRIMSLOTS, XIDMPRECORD": "internal server-to-server commands",
    "Roaring bitmaps as a type, BITCONVERT, BITROAROP": "a long string shares its zeros already, so it stays small "
    "if it is sparse. Imports and RESTORE turn such a bitmap into a string, with offsets below 2^32",
    "path hashes (PHSET and its relatives)": "out of scope; use hashes with a common prefix, or JSON. An import names "
    "these keys, and leaves them out",
    "ACL roles, ACL DIGEST": "users are replicated, so all members have the same ones, each with its own rules",
    "CONFIG INFO": "the [settings reference](settings.md) describes each setting",
}
"""What servers after Redis 7.0 have, and raftkv has not -> why, or what to do in its place."""

OWN_WORDS: Final = frozenset({"summary", "complexity", "notes", "replaced_by"})
"""Fields of the command table with the same meaning in other words. (In `history` the version numbers are the same.)"""

_OF_SETS: Final = ("smembers", "sscan", "sinter", "sunion", "sdiff", "spop", "srandmember", "zscan")
UNORDERED: Final = frozenset({"keys", "scan", "bless", "hkeys", "hvals", "hgetall", "hscan", *_OF_SETS})
"""Commands whose reply has the same members in another order."""

OVERDUE_COUNTED: Final = frozenset({"dbsize", "randomkey"})
"""In Redis, these commands may also count or show keys whose deadline has passed."""

PFADD_ELEMENTS_MAX: Final = 8
"""With more elements, PFADD notices corruption that Redis may miss."""

REENCODING: Final = frozenset({"sort", "sort_ro"})
REENCODED: Final = ((b"listpack", b"skiplist"), (b"listpack", b"btree"))
"""After these commands, OBJECT ENCODING of a sorted set may be the first word in raftkv and the second in Redis."""

LAST_SECOND: Final = (9223372036854776, -9223372036854775)
"""EXPIRETIME of a key with the latest possible deadline: in raftkv, and in Redis, where the rounding overflows."""

STORED_DISTANCES: Final = 1e-12
"""The relative error that a stored distance may have. It is usually below 1e-15. Near the opposite side of the earth,
the arc sine enlarges an error in the last bit."""

ENCODINGS_HERE: Final = {b"raw": {b"embstr", b"int"}, b"embstr": {b"int"}}
"""OBJECT ENCODING of a string in Redis -> the words that raftkv may answer instead."""

DIFFERENCES: Final = (
    KeyDifference(
        "DIRTYGET",
        "reads the local data of the connected member, which may be stale",
        "a cheaper alternative to the linearizable GET",
    ),
    KeyDifference(
        "expiration",
        "a key expires exactly at its expiration time; in Redis, 1 ms later",
        "log time and the expiration index use the same comparison",
    ),
    KeyDifference(
        "system clock changes",
        "affect only absolute deadlines, such as those of EXPIREAT. In Redis, they shift all TTLs",
        "a wrong clock must not end a TTL early",
    ),
    KeyDifference(
        "SET, GETEX ... with an expiration time in the past",
        "the key is deleted immediately; Redis may expire it lazily",
        "reads must not change the state; only DBSIZE and notifications show the difference",
    ),
    KeyDifference(
        "HKEYS, HVALS, HGETALL, HSCAN, SMEMBERS, SSCAN, SINTER, SUNION, SDIFF of a hash or set that is not compact",
        "elements are returned in insertion order, and cursor values differ",
        "the order must be deterministic",
    ),
    KeyDifference(
        "KEYS, SCAN",
        "the order and the cursor values differ",
        "the order must be deterministic",
    ),
    KeyDifference(
        "SCAN with a type",
        "an unknown type matches nothing",
        "as in Redis 7.0; newer versions refuse it",
    ),
    KeyDifference(
        "UNLINK, FLUSHALL ASYNC",
        "the keys are deleted immediately",
        "there is no background thread for freeing memory",
    ),
    KeyDifference(
        "TOUCH",
        "counts as an access only under an LRU or LFU `maxmemory-policy`",
        "other policies need no access statistics",
    ),
    KeyDifference(
        "DUMP",
        "rejected for strings above 64 MB",
        "RESTORE accepts no more, and members would stall",
    ),
    KeyDifference(
        "SYNC, REPLCONF",
        "supported only for `redis-cli --rdb`: the connection closes after the transfer",
        "replication uses Raft, so Redis cannot be a replica",
    ),
    KeyDifference(
        "SORT",
        "rejected if BY and GET read more than 1 GB of long strings",
        "sparse strings are stored compactly, but a copy needs their full length",
    ),
    KeyDifference(
        "OBJECT ENCODING of a string",
        "depends only on the content. In Redis, a string from APPEND, SETRANGE, SETBIT ... is raw, and one from "
        "INCRBYFLOAT is embstr, until Redis loads it again",
        "a string is a plain bytes object, to save memory",
    ),
    KeyDifference(
        "OBJECT REFCOUNT",
        "1 or 2147483647; in Redis 2 inside the transaction that stored the value",
        "Redis also counts internal references, such as its command queue",
    ),
    KeyDifference(
        "OBJECT IDLETIME, OBJECT FREQ",
        "IDLETIME is an error without an LRU `maxmemory-policy`, and both are errors in scripts. Reads on other "
        "members count after a second. Two keys occasionally share a counter, and a restart resets the statistics",
        "access statistics are local to each member, and kept only if the policy needs them",
    ),
    KeyDifference(
        "maxmemory",
        "covers the whole process, which uses about 95 MiB when empty. Eviction stops at three quarters of the space "
        "that the limit leaves for data",
        "eviction cannot help if something else fills the memory",
    ),
    KeyDifference(
        "evicted_keys in INFO",
        "every member counts the evictions that it applies; Redis replicas report 0",
        "every member can become the leader",
    ),
    KeyDifference(
        "commandstats, latencystats, keyspace_hits in INFO; SLOWLOG",
        "a command is counted on one member, usually its client's. A script or WATCH that needs no log entry, and a "
        "command for another shard, are counted on that leader. WATCH and SCRIPT LOAD count once per shard. An EVALSHA "
        "that has to carry its script to another shard counts as EVAL. Calls inside scripts are counted, but not timed "
        "or logged. Writes add no hits or misses. Short commands share their log "
        "entry's execution time. A command that the cluster could not execute counts only as an error. XREAD with "
        "BLOCK is counted each time that it reads, and a blocking command that loses an element to another client "
        "when it blocks",
        "timing each command would cost as much as a GET",
    ),
    KeyDifference(
        "LATENCY",
        "the events are `command`, `disk-sync`, `commit`, `read-round`, `election` and `snapshot-slice`. "
        "`latency-monitor-threshold` defaults to 100 ms instead of 0",
        "these are the sources of latency in raftkv",
    ),
    KeyDifference(
        "MEMORY DOCTOR, MEMORY STATS",
        "STATS has those Redis fields that apply. `replication.backlog` is the log cache, and reusable free memory "
        "counts as fragmentation",
        "Python exposes few allocator statistics",
    ),
    KeyDifference(
        "MEMORY USAGE",
        "reports the value's size in raftkv",
        "an estimate, as in Redis",
    ),
    KeyDifference(
        "CONFIG SET of encoding thresholds",
        "is cluster-wide and persistent, and not allowed inside MULTI",
        "all members must have the same encodings",
    ),
    KeyDifference(
        "CONFIG SET of maxmemory, requirepass and others marked [cluster] in conf/raftkv.toml",
        "is cluster-wide and persistent, and not allowed inside MULTI",
        "all members must accept the same commands",
    ),
    KeyDifference(
        "CONFIG GET requirepass",
        "returns a hash once the cluster has stored the password",
        "the password itself must not be in logs, snapshots and backups",
    ),
    KeyDifference(
        "SAVE, BGSAVE, LASTSAVE",
        "only `raftkv-server` with one shard writes an RDB file. Other members take a snapshot. A save needs a "
        "quorum, because it has every acknowledged write. For a backup, use `raftkv backup` or `raftkv export`",
        "snapshots have their own format, and serve to shorten the log",
    ),
    KeyDifference(
        "CONFIG SET of save, appendonly, appendfsync, hz, client-output-buffer-limit for normal clients and replicas, "
        "and some seventy others",
        "accepted and reported, but ignored: the log is always written. With `storage.fsync = off`, appendfsync "
        "accepts only `no`",
        "they have no equivalent, but some applications set them at startup",
    ),
    KeyDifference(
        "list-max-listpack-size, list-compress-depth",
        "accepted but ignored",
        "lists are not stored as listpacks; only DUMP shows the difference",
    ),
    KeyDifference(
        "large commands",
        "a command above 75431936 bytes (71.9 MiB), counting 16 extra bytes per argument, gets an error and the "
        "connection stays open. A 64 MiB value therefore fits. An argument above 512 MiB gets Redis's protocol error",
        "a command must fit into one peer message (`peer.frame_bytes_max`)",
    ),
    KeyDifference(
        "proto-max-bulk-len",
        "CONFIG GET reports the maximum command size, derived from `peer.frame_bytes_max`, and CONFIG SET rejects any "
        "other value. A string can always grow to 512 MiB",
        "all members must refuse the same commands",
    ),
    KeyDifference(
        "server and connection commands, such as `client list` and `config get`",
        "limited to 1024 arguments (except `watch` and `command getkeys`), and to 16 such commands per transaction",
        "they block the member's other clients",
    ),
    KeyDifference(
        "ACL LIST, ACL GETUSER, ACL SAVE",
        "show command rules as entered, like Redis 7.2; Redis 7.0 shows equivalent, normalized rules",
        "rules stay recognizable",
    ),
    KeyDifference(
        "ACL SETUSER",
        "at most 10000 users, 256 bytes for a name, 16 KiB for the rules of a user, and 1 KiB for a pattern; not "
        "possible inside MULTI",
        "every member stores all users, and matches keys against their patterns",
    ),
    KeyDifference(
        "PFMERGE a, SORT a STORE get STORE b, GEORADIUS a 1 1 1 km STORE a STORE b, for users with restrictions",
        "require write permission on the last key, which Redis 7.0 does not check",
        "otherwise the user could overwrite any key",
    ),
    KeyDifference(
        "HELLO with another protocol in a transaction",
        "on a follower that lags far behind, data replies use the protocol from before EXEC",
        "the leader encodes these replies",
    ),
    KeyDifference(
        "AUTH, and HELLO with a password, in a transaction",
        "refused by EXEC",
        "failed logins are delayed, and a transaction cannot block",
    ),
    KeyDifference(
        "ACL LOG",
        "shows this member's denials. Denials inside scripts are enforced but not logged",
        "every member runs scripts",
    ),
    KeyDifference(
        "EXEC after the user's permissions have changed",
        "the whole transaction is rejected if any command is no longer allowed; Redis rejects only that command",
        "transactions must be atomic",
    ),
    KeyDifference(
        "CLIENT TRACKING with BCAST",
        "requires read permission on all keys with these prefixes, which Redis does not check",
        "key names can be sensitive",
    ),
    KeyDifference(
        "CLIENT TRACKING, when the client runs a script",
        "tracks all declared keys, also those that the script does not read. A reply that needs an undeclared key "
        "which was not tracked yet is invalidated immediately",
        "the script may run on another member, and only a key that was tracked before is known to be unchanged",
    ),
    KeyDifference(
        "MONITOR after its permission is revoked",
        "the connection is closed; in Redis, it continues",
        "it would still see all commands",
    ),
    KeyDifference(
        "a wrong password",
        "the reply is delayed by half a second",
        "this slows down brute-force attacks",
    ),
    KeyDifference(
        "clients that do not read their replies",
        "their next commands wait until they read; Redis buffers the replies",
        "backpressure bounds memory usage",
    ),
    KeyDifference(
        "maxmemory-clients",
        "defaults to 25%, and a percentage means at least 256 MiB; Redis defaults to no limit",
        "clients must not exhaust a member's memory",
    ),
    KeyDifference(
        "SORT, SORT_RO of a sorted set",
        "do not change its encoding",
        "a read does not change the state",
    ),
    KeyDifference(
        "SORT, SORT_RO with ALPHA, and Lua's `<` and `table.sort`",
        "strings are compared byte by byte; Redis follows its locale",
        "all members must get the same order",
    ),
    KeyDifference(
        "SORT, SORT_RO with BY",
        "ALPHA sorts are stable, and set members keep their order if the pattern has no `*`; in Redis, the order is "
        "unspecified",
        "the order must be deterministic",
    ),
    KeyDifference(
        "ZRANGE with BYLEX, ZRANGESTORE with BYLEX, ZRANGEBYLEX, ZREVRANGEBYLEX, ZLEXCOUNT, ZREMRANGEBYLEX",
        "also work with differing scores, if the members are in lexicographic order; in Redis, the result is "
        "unspecified",
        "the search ignores scores",
    ),
    KeyDifference(
        "PFADD with more than 8 elements",
        "returns -INVALIDOBJ for any corrupted HyperLogLog; Redis may not notice the corruption",
        "all registers are read first, which bounds the cost",
    ),
    KeyDifference(
        "PFCOUNT",
        "does not cache the cardinality in the key",
        "a read does not change the state",
    ),
    KeyDifference(
        "GEORADIUS, GEORADIUSBYMEMBER and GEOSEARCHSTORE that store distances",
        "about one distance in a hundred differs in the last of its 17 digits",
        "Redis uses the C library's sine, which varies between platforms",
    ),
    KeyDifference(
        "GEOSEARCH and its variants with COUNT",
        "with more than 100 matches, equidistant ones may be ordered differently",
        "Redis's order comes from a quicksort whose worst case takes hours",
    ),
    KeyDifference(
        "LCS",
        "the first string is limited to 256 KiB, and the second to 4 MiB unless LEN is given",
        "a read must not stall the member",
    ),
    KeyDifference(
        "SRANDMEMBER, HRANDFIELD, ZRANDMEMBER with a negative count, SORT with many GETs, ZUNION, ZINTER and their "
        "STORE forms with the same key many times",
        "rejected if the arguments amplify the work beyond 2 million steps of about a microsecond each",
        "every member executes every write, so an unbounded command would stall them all",
    ),
    KeyDifference(
        "EXEC",
        "rejected, with nothing written, if it is [too much work](limits.md#transactions) or meets another limit",
        "a transaction blocks all other clients",
    ),
    KeyDifference(
        "DUMP of a hash or set that is not compact, of a list and of a set of integers",
        "the payload differs, but restores to the same value. Elements are in insertion order, lists are split into "
        "nodes as if built with RPUSH, and integers use the narrowest encoding",
        "Redis's payload is not deterministic",
    ),
    KeyDifference(
        "DUMP of a compact sorted set after RESTORE with non-canonical scores",
        "the scores are formatted canonically",
        "raftkv stores scores as numbers, and Redis as strings",
    ),
    KeyDifference(
        "DUMP",
        "strings are not compressed, as with `rdbcompression no`",
        "compression is slow in Python and would block the member; RESTORE accepts both formats",
    ),
    KeyDifference(
        "RESTORE",
        "also reads payloads from any later Redis and from Valkey, if it knows the type. A Roaring bitmap becomes a "
        "string of up to 64 MB, and is refused in a script. Payloads are always validated, as with "
        "`sanitize-dump-payload yes`. Strings may decompress to 512 MiB in total. The element count is limited to 2 "
        "million plus a quarter of the payload's size in bytes. IDLETIME and FREQ are validated but ignored",
        "a payload must not crash a member later, and access statistics are not replicated",
    ),
    KeyDifference(
        "EVAL, EVALSHA, FCALL",
        "a script is aborted and undone if its work or memory is [out of proportion](limits.md#scripts) to "
        "its input and data. In Redis, the script continues and clients get BUSY until SCRIPT KILL",
        "every member runs every script, so an infinite loop would stall them all",
    ),
    KeyDifference(
        "scripts",
        "`pairs()`, cjson and cmsgpack iterate in insertion order. `#` may differ for arrays with holes. The call "
        "depth is limited to 400, and a loop with closures counts as a call. `os.clock` counts steps, and KEYS is "
        "sorted. Functions such as `math.log10` may differ in the last of 17 digits",
        "scripts must be deterministic",
    ),
    KeyDifference(
        "server commands in scripts",
        "INFO has only `redis_version`, `arch_bits`, `loading`, `role` and the numbers of keys. MEMORY USAGE estimates "
        "from the first members, and differs from the reply outside of scripts. WAIT and "
        "WAITAOF count no replicas. CLUSTER has only KEYSLOT. The other subcommands of MEMORY, all HELP, COMMAND, "
        "SLOWLOG, COMMANDLOG, LASTSAVE, LOLWUT, MIGRATE, RESTORE-ASKING, CLUSTERSCAN, PFDEBUG, PFSELFTEST, ASKING, "
        "READONLY and READWRITE are refused",
        "scripts must be deterministic",
    ),
    KeyDifference(
        "newer behavior in scripts",
        "blocking commands and WAIT return immediately, and numbers use their shortest representation; Redis 7.0 "
        "rejects most of these commands and prints 17 digits. As in Valkey, `server` is an alias of `redis`; "
        "SERVER_NAME is raftkv, and VALKEY_VERSION is 7.2.5. cjson settings last for one script",
        "raftkv reports Redis 7.4",
    ),
    KeyDifference(
        "step accounting in scripts",
        "a call or tail call costs one step. In a coroutine, a call costs at least 5, and a resume with its yield 4. "
        "Compilation costs about 400 per line, for `loadstring`, `load`, and the whole script when it first resumes a "
        "coroutine; the call depth must then be at most 150. After a script's first 100 keys, most commands cost up "
        "to 32 steps per small collection",
        "all members must abort a script at the same point",
    ),
    KeyDifference(
        "the Lua 5.1 library",
        "as in Redis, except that `string.dump` raises an error, `collectgarbage` and `gcinfo` return constants, and "
        "`tostring` shows no addresses. Coroutines nest about 100 deep. `error(text, 2)` may report a different line "
        "after a tail call, and an error in a loaded chunk ends with the script's line number. Like Redis, raftkv "
        "omits io, debug, package, require, module, dofile, loadfile, print, getfenv and setfenv",
        "scripts are not compiled to Lua bytecode, and memory usage and addresses differ between members",
    ),
    KeyDifference(
        "scripts in a cross-shard transaction while memory is full",
        "the whole transaction is refused if a script without a `#!lua` line names a command that may take memory, or "
        "if its text does not show which commands it calls. Elsewhere, such a script fails only if its first write "
        "takes memory, as in Redis",
        "a script must not fail on a full shard after the other shards have committed",
    ),
    KeyDifference(
        "EVAL_RO",
        "the script is cached for EVALSHA only in a cluster with several shards",
        "a read does not change the state",
    ),
    KeyDifference(
        "scripts cached by EVAL",
        "the 500 most recently used are kept. Scripts from SCRIPT LOAD stay until SCRIPT FLUSH. A script is limited "
        "to 256 KiB",
        "the script cache is replicated, and some applications generate a script per call",
    ),
    KeyDifference(
        "library-level variables in functions",
        "are reset for each FCALL; Redis keeps them until a restart. Store persistent values in keys",
        "a member that restarts must get the same results as the others",
    ),
    KeyDifference(
        "SCRIPT KILL, FUNCTION KILL",
        "always reply NOTBUSY: a running script cannot be killed, and is aborted at its step limit",
        "all members must stop a script at the same point",
    ),
    KeyDifference(
        "SCRIPT DEBUG",
        "only NO is accepted. After YES or SYNC, the connection's EVAL and EVALSHA are refused until NO",
        "a debugger would stop all members",
    ),
    KeyDifference(
        "glob patterns",
        "limited to 8 KiB, and rejected for very long names if a long section between two `*` contains wildcards",
        "matching time can be the product of both lengths",
    ),
    KeyDifference(
        "error messages that quote arguments",
        "invalid UTF-8 appears as U+FFFD, and long arguments are truncated",
        "members exchange errors as text",
    ),
    KeyDifference(
        "commands with several invalid arguments",
        "the error may report a different one, as for LMPOP with COUNT 0 COUNT 1. XADD accepts LIMIT 0 without MAXLEN "
        "or MINID",
        "replies must match across raftkv versions",
    ),
    KeyDifference(
        "options that contain a NUL",
        "are not recognized",
        "Redis compares them as C strings, up to the NUL",
    ),
    KeyDifference(
        "SUBSCRIBE, PSUBSCRIBE, PUBLISH",
        "limited to 100000 subscriptions per client, 10000 distinct patterns (100 with `?` or `[` after a `*`), and "
        "1024 bytes per channel name",
        "a message may have to be matched against all patterns, and every member counts all subscribers",
    ),
    KeyDifference(
        "MONITOR",
        "shows commands from this member's clients, but not from scripts. Arguments are truncated at 64 KiB, or "
        "earlier if there are many",
        "members do not share client activity, scripts run on every member, and quoting is expensive",
    ),
    KeyDifference(
        "CLIENT KILL, PAUSE, UNPAUSE and UNBLOCK while a member is unreachable",
        "act on the other members, and return an error that names it, unless they have found the client that they name",
        "that member may still serve clients",
    ),
    KeyDifference(
        "CLIENT LIST while a member is unreachable",
        "leaves out its clients. A member that cannot reach a quorum returns an error, except with the filter LADDR",
        "applications count their workers also while a member is down",
    ),
    KeyDifference(
        "CLIENT LIST, KILL, PAUSE, UNPAUSE and UNBLOCK in a transaction",
        "return an error and do nothing, unless they concern only this member. So does PAUSE beside writes in flight",
        "a transaction cannot wait for other members or clients",
    ),
    KeyDifference(
        "CLIENT PAUSE",
        "ends at a member that restarts, and does not stop keys from expiring, or a client that is already blocked "
        "from being served; CLIENT UNPAUSE is never paused",
        "a pause is not in the log, and a long pause must be cancellable",
    ),
    KeyDifference(
        "long-running commands in a transaction",
        "RAFT.* commands are rejected. A command that would wait, or that changes more than 2000 subscriptions, "
        "returns an error in EXEC's reply",
        "transactions never block, as in Redis",
    ),
    KeyDifference(
        "BLPOP, BRPOP, BLMOVE, BRPOPLPUSH, BLMPOP, BZPOPMIN, BZPOPMAX, BZMPOP, XREAD, XREADGROUP",
        "a command above 1 MiB, counting 256 extra bytes per argument, cannot block",
        "members keep the commands of all blocked clients in memory",
    ),
    KeyDifference(
        "BLPOP and the others, when SORT or ZUNIONSTORE replaces a value of another type",
        "clients blocked on the key are served; in Redis, they stay blocked",
        "an element is available",
    ),
    KeyDifference(
        "XREADGROUP with BLOCK, when XGROUP SETID makes old entries new again",
        "blocked clients receive them immediately; in Redis, only after the next XADD",
        "entries are available",
    ),
    KeyDifference(
        "XREAD and XREADGROUP with BLOCK, when a transaction adds an entry and deletes it again",
        "the client stays blocked; Redis returns an empty reply",
        "there is no entry to deliver",
    ),
    KeyDifference(
        "stream IDs that begin with a space, as in `' 1-1'`",
        "refused; Redis ignores the space",
        "such an ID indicates a client bug",
    ),
    KeyDifference(
        "DUMP of a stream from which entries were deleted",
        "deleted entries are omitted; Redis keeps tombstones",
        "they would take memory",
    ),
    KeyDifference(
        "RESTORE of a stream that has more than 1000 entries in one node",
        "the node is split",
        "reading an entry decodes its whole node",
    ),
    KeyDifference(
        "XREADGROUP, XAUTOCLAIM",
        "deliver at most 100,000 entries per stream and call, regardless of COUNT. The next call continues from there",
        "delivering a million entries would stall every member for seconds",
    ),
    KeyDifference(
        "XREADGROUP, XCLAIM, XAUTOCLAIM that deliver nothing, XINFO CONSUMERS",
        "create the consumer and reset its `idle`, as in newer Redis versions. `inactive` is the time since its last "
        "delivery",
        "raftkv reports Redis 7.4",
    ),
    KeyDifference(
        "XREADGROUP with CLAIM",
        "entries delivered in the same millisecond are ordered by ID. If it finds more than 100 deleted pending "
        "entries, it removes them as XAUTOCLAIM does, and a blocked client may get null",
        "otherwise every call would scan them again",
    ),
    KeyDifference(
        "XADD with ACKED",
        "stops trimming after about 10,000 entries that are still pending. XTRIM does not",
        "if a consumer never acknowledges, each XADD would scan the whole stream",
    ),
    KeyDifference(
        "XADD with IDMP or IDMPAUTO",
        "an idempotency ID expires exactly on time, and later such commands free its memory. IDMPAUTO does not detect "
        "duplicates in a stream restored from Redis, or vice versa",
        "expiration must be deterministic, and IDMPAUTO uses a different hash function",
    ),
    KeyDifference(
        "XREAD and XREADGROUP with MAXSIZE",
        "sizes are counted as in RESP2, excluding the two numbers that CLAIM adds. MAXSIZE is capped at 4 MB. A "
        "stream is omitted if none of its entries fit; Redis may list it as empty",
        "all members must deliver the same entries, and an empty list would imply that nothing is pending",
    ),
    KeyDifference(
        "XCLAIM, XNACK",
        "refused with more than 50,000 IDs",
        "each ID may require every member to read a different stream node",
    ),
    KeyDifference(
        "BITCOUNT, BITPOS, LPOS, LREM, SCAN, HSCAN, SSCAN, ZSCAN, HELLO, ACL DRYRUN; timeouts, -NOPERM",
        "use the validation order and error messages of Redis 8",
        "raftkv reports Redis 7.4",
    ),
    KeyDifference(
        "XREADGROUP, XGROUP CREATE, XGROUP SETID, XINFO GROUPS",
        "as in Redis 8, a blocked client gets -NOGROUP or -WRONGTYPE when its stream is removed, and `lag` excludes "
        "trimmed entries",
        "raftkv reports Redis 7.4",
    ),
    KeyDifference(
        "GEOPOS, ZSCAN",
        "numbers use their shortest representation, as in Redis 8",
        "raftkv reports Redis 7.4",
    ),
    KeyDifference(
        "PUBLISH of a client that has subscribed to the channel",
        "as in Redis 8, its message follows the reply to PUBLISH or EXEC",
        "raftkv reports Redis 7.4",
    ),
    KeyDifference(
        "XSETID",
        "refuses an ID below that of the highest deleted entry, as Redis 7.2 does",
        "consumers may have seen an entry with this ID",
    ),
    KeyDifference(
        "XINFO STREAM",
        "`radix-tree-nodes` is `radix-tree-keys` plus 1",
        "a stream is not a radix tree here",
    ),
    KeyDifference(
        "CLIENT UNBLOCK",
        "replies once it is known whether the client was already served",
        "an entry that serves the client may be in flight",
    ),
    KeyDifference(
        "WATCH",
        "limited to 10 minutes, and to 16384 keys for all clients together. Beyond that, EXEC"
        " [returns null](limits.md#commands-and-values)",
        "watched keys are part of the replicated state; if one is dropped, its transaction fails",
    ),
    KeyDifference(
        "COMMAND DOCS",
        "summaries and complexities are worded differently",
        "they describe raftkv",
    ),
)

NEWER_FIELDS: Final = frozenset(
    b"inactive active-time idmp-duration idmp-maxsize pids-tracked iids-tracked iids-added iids-duplicates "
    b"nacked-count".split()
)
"""Fields that XINFO has only in newer servers."""

OLDER_ERRORS: Final = (
    ("timeout is out of range", "timeout is negative"),
    ("Unbalanced 'xread' list", "Unbalanced XREAD list"),
    ("an ID, '+', or '$'", "an ID or '$'"),
)
"""A part of an error text in raftkv, and what Redis 7.0 has in its place."""

REDIS_8_ERRORS: Final = (("DURATION must be between 0", "DURATION must be between 1"),)
"""The same for Redis 8.8."""

VALKEY_ERRORS: Final = (
    ("an ID, '+', or '$'", "an ID or '$'"),
    ("redis.", "server."),
    ("No matching script. Please use EVAL.", "No matching script."),
    ("could not decode requested zset member", "member * does not exist"),
    ("BYRADIUS and BYBOX", "BYRADIUS, BYBOX and BYPOLYGON"),
    ("this redis lib call", "this call"),
    ("Lua redis lib command arguments", "Command arguments"),
    ("This Redis command", "This Valkey command"),
    ("Unknown Redis command called from script", "unknown subcommand '*'. Try OBJECT HELP."),
    ("Unknown Redis command", "Unknown command"),
    ("calling Redis command", "calling command"),
    ("Unexpected engine in script shebang: #!python", "Could not find scripting engine 'python'"),
    ("Error registering functions: ERR Library names", "Function names"),
    ("Error registering functions: ERR Function already", "Function already"),
    ("client-id should be greater than 0", "syntax error"),
    ("Invalid client ID", "syntax error"),
    ("The `numids` parameter must match the number of arguments", "syntax error"),
)
"""A part of an error text in raftkv, and what newer servers have in its place. A star stands for an argument."""

_VALKEY_COUNT: Final = "ERR numfields should be greater than 0 and match"
_VALKEY_CONDITIONS: Final = "ERR NX and XX, GT or LT options at the same time are not compatible"
_NO_INTEGER: Final = "ERR value is not an integer or out of range"
_SYNTAX: Final = "ERR syntax error"
VALKEY_FIELD_ERRORS: Final = {
    "ERR invalid expire time, must be >= 0": ("ERR invalid expire time in",),
    "ERR Multiple condition flags specified": (_VALKEY_CONDITIONS,),
    "ERR Only one of": (_SYNTAX,),
    "ERR unknown argument": (_SYNTAX, _VALKEY_COUNT),
    "ERR Mandatory argument FIELDS is missing": (_NO_INTEGER,),
    "ERR FIELDS keyword specified multiple times": (_VALKEY_COUNT,),
    "ERR Parameter `numFields` should be greater than 0": (_VALKEY_COUNT, _NO_INTEGER),
    "ERR Number of fields must be a positive integer": (_VALKEY_COUNT, _NO_INTEGER, _SYNTAX),
    "ERR invalid number of fields": (_VALKEY_COUNT, _NO_INTEGER),
    "ERR The `numfields` parameter must match": (_VALKEY_COUNT, _SYNTAX),
    "ERR wrong number of arguments": (_VALKEY_COUNT,),
}
"""For HEXPIRE and its relatives: how an error begins in raftkv -> how Valkey's error for the same mistake may begin."""

_AS_IN_7: Final = "as in Redis 7.0"
_STORED: Final = "scripts can store the reply, so it must be the same on members of all versions"
NEWER_DIFFERENCES: Final = (
    KeyDifference(
        "HEXPIRE, HTTL, HGETEX, HSETEX and related commands",
        "follow Redis 8, and HSETEX also has Valkey's NX and XX. Valkey differs in error messages and validation "
        "order, accepts later times, requires options before fields, and rounds to the nearest second. Its commands "
        "without options accept any token for FIELDS",
        "Redis introduced them",
    ),
    KeyDifference(
        "expired hash fields",
        "are removed immediately; in Redis and Valkey, HLEN and EXISTS may count them for a while",
        "reads must not change the state",
    ),
    KeyDifference(
        "a small hash with field TTLs",
        "keeps insertion order; Redis sorts by expiration time. The encoding is `listpackex`; in Valkey, `hashtable`",
        "all hashes have insertion order",
    ),
    KeyDifference(
        "DUMP of a hash with field TTLs",
        "uses the Redis 7.4 format, which Valkey cannot restore. Other hashes use the Redis 7.0 format",
        "Redis and Valkey share no format. RESTORE reads both",
    ),
    KeyDifference(
        "a field expiration time in the past, in Valkey",
        "sends `hdel`. HSETEX counts as a change for WATCH, and may make a hash a `hashtable`. Valkey sends "
        "`hexpired`, and ignores new fields",
        "as in Redis 8",
    ),
    KeyDifference(
        "BLESS GET, BLESS SCAN",
        "are writes to the log, and read-only scripts cannot call them",
        "a command is routed by its first word",
    ),
    KeyDifference(
        "protected keys above maxmemory",
        "if no other key can be evicted, writes get `-OOM` at the limit. Redis allows some more memory",
        "the limit protects the process",
    ),
    KeyDifference(
        "BITRANGEINTARRAY",
        "rejected if it would return more than 2,000,000 offsets; use LIMIT",
        "the member would stall",
    ),
    KeyDifference(
        "EXEC, SISMEMBER and MOVE with further arguments",
        "have the options and errors of Valkey 9.2. Redis reports a wrong number of arguments",
        "the options change their arity",
    ),
    KeyDifference(
        "DUMP, FUNCTION DUMP",
        "use RDB version 10 and the Redis 7.0 formats, including for streams and scores. Only TTLs of fields and "
        "members, IDMP and XNACK need newer formats. In the old format, a consumer's `active-time` becomes its "
        "`seen-time`",
        "every server from Redis 7.0 on can restore it",
    ),
    KeyDifference(
        "OBJECT ENCODING, OBJECT REFCOUNT",
        "a large sorted set is `skiplist`, where Redis 8.12 reports `btree`, and "
        "a short list is `quicklist` and a small set of strings `hashtable`, where newer servers report `listpack`. A "
        "string is `embstr` up to 44 bytes, regardless of its key. Small integers are shared",
        "as in Redis 7.0: snapshots do not record whether a value was ever large",
    ),
    KeyDifference(
        "scores",
        "use the shortest representation. Redis prints more digits for about one number in 300, and Redis 7.0 prints "
        "17",
        "it is the same number",
    ),
    KeyDifference(
        "`entries-read` and `lag` of a group, in Valkey",
        "may differ after entries are trimmed or deleted",
        "as in Redis",
    ),
    KeyDifference(
        "XREADGROUP with BLOCK that times out",
        "creates the consumer, and resets an `idle` of two seconds or more. The statistics count this as an XCLAIM",
        "each reset is a write to the log",
    ),
    KeyDifference(
        "some script error messages",
        "use Redis 7.0's wording, with the same code. Valkey omits the script's name, and its `error_reply` keeps "
        "line breaks around a message without a code",
        "scripts can store the reply, so it must match across raftkv versions",
    ),
    KeyDifference(
        "BITCOUNT and GETEX, in Valkey",
        "BITCOUNT needs an end if it has a start. GETEX looks at the key before it checks the time",
        "as in Redis",
    ),
    KeyDifference(
        "SCAN with an unknown TYPE, in Valkey",
        "matches nothing; Valkey refuses it",
        "as in Redis",
    ),
    KeyDifference(
        "LINDEX with -9223372036854775808",
        "the index is out of range; newer servers may return the first element",
        "no list is that long",
    ),
    KeyDifference(
        "LSET and LREM with a number that needs more than 32 bits",
        "use all 64 bits. Newer servers may truncate to 32, so that `LSET l 4294967296 x` replaces the first element "
        "of a short list",
        _AS_IN_7,
    ),
    KeyDifference(
        "ZADD and GEOADD that name members and do not add them, as with XX",
        "a small sorted set stays a `listpack`. Newer servers convert it to a `skiplist` if the command lists too "
        "many members, and Valkey also if one is too long",
        _AS_IN_7,
    ),
    KeyDifference(
        "a negative offset after LIMIT of a large sorted set, LTRIM that removes nothing, in Valkey",
        "the range is empty, and LTRIM counts as a change. Valkey may return members, and does not count the LTRIM",
        _AS_IN_7,
    ),
    KeyDifference(
        "SET with IFEQ or a similar condition, in Redis 8.8",
        "NX or XX is a syntax error on either side of the condition; in Redis, only before it. A malformed digest "
        "with GET returns one error; Redis sends two replies",
        "Redis documents that the conditions exclude each other, and a command has one reply",
    ),
    KeyDifference(
        "MSETEX and SET with IFEQ, in Valkey",
        "MSETEX emits `expire` before `set`, and has a different error message for a wrong key count. IFEQ and "
        "IFNE may be repeated",
        "as in Redis",
    ),
    KeyDifference(
        "INCREX, in Valkey",
        "of several mistakes, the error names the first; Valkey names a syntax error before a wrong number",
        "as in Redis",
    ),
    KeyDifference(
        "XDELEX and XACKDEL, in Valkey",
        "the option may follow the IDs, and only a deletion triggers WATCH. XDELEX with ACKED returns 2 for a missing "
        "ID that a group has not reached; Valkey returns -1. A wrong number of IDs has a different error message",
        "as in Redis",
    ),
    KeyDifference(
        "WATCH of a stream, in Valkey 9.2",
        "a change of its consumer groups, or XSETID, does not abort the transaction",
        "as in Redis",
    ),
    KeyDifference(
        "FUNCTION LOAD of a library that registers a name twice",
        "returns an error, as in Redis 7.0 and Valkey. Redis 8.12 keeps the last function",
        "one of the two functions could never be called",
    ),
    KeyDifference(
        "EXPIRETIME of a key that expires at `2**63 - 1` milliseconds",
        "returns that time in seconds; Redis returns a negative number",
        "Redis overflows when it rounds",
    ),
    KeyDifference(
        "an empty limit of a range of scores, DELEX without a condition, in Valkey",
        "the limit is 0, and DELEX deletes the key. Valkey refuses both",
        "as in Redis",
    ),
    KeyDifference(
        "SUNIONCARD with APPROX",
        "counts exactly",
        "the exact number is a correct estimate",
    ),
    KeyDifference(
        "BYPOLYGON with vertices far to the east and west",
        "finds all locations between them; Valkey misses those far from the date line",
        "a search must be complete",
    ),
    KeyDifference(
        "notifications and WATCH with an expiration time in the past",
        "SET, EXPIRE and their variants emit `del`; Valkey emits `expired`. MSETEX emits `new` once for a repeated "
        "key. SET of a missing key triggers WATCH, unlike on newer servers",
        "the key is stored, then deleted immediately",
    ),
    KeyDifference(
        "scores such as 0x10 or with a space in front, MULTI inside MULTI, RESTORE of version 0, in Valkey",
        "the score and the payload are accepted, and the transaction continues. Valkey refuses all three",
        _AS_IN_7,
    ),
    KeyDifference(
        "COMMANDLOG, HOTKEYS, CLUSTER SLOT-STATS",
        "large commands are logged only once a threshold is set. Short commands share their log entry's execution "
        "time, and EXEC's reply is attributed to no key. Huge reply sizes are estimated. Memory is not tracked per "
        "slot",
        "per-command measurement slows down all commands",
    ),
    KeyDifference(
        "ACL LIST, ACL GETUSER, in Valkey",
        "do not show `alldbs`",
        "older members and Redis must be able to read the rules",
    ),
    KeyDifference(
        "ACL rules for databases, in Valkey",
        "MOVE and COPY also need permission on the source database. An invalid database number does not mask a "
        "denial. ACL DRYRUN names the database instead of the user",
        "database restrictions must also cover reads",
    ),
    KeyDifference(
        "CLIENT KILL and CLIENT LIST with the same filter twice",
        "a client must match both; newer servers use only the last",
        "no client is killed that a filter has excluded",
    ),
    KeyDifference(
        "the client filter ID, in Valkey",
        "requires a number, unlike in Valkey. CLIENT LIST returns no client for an ID below 1; Valkey returns an error",
        _AS_IN_7,
    ),
    KeyDifference(
        "DELIFEQ, in Valkey 9.1",
        "needs permission to read the key, too",
        "its reply tells whether a guess of the value was right",
    ),
    KeyDifference(
        "a blocking timeout that ends after `2**63` milliseconds",
        "the client blocks; newer servers reject it as out of range",
        "applications use such values to block indefinitely",
    ),
    KeyDifference(
        "a blocked client whose key permission is revoked",
        "gets -NOPERM immediately, without an ACL LOG entry; on newer servers, only once the key has an element. If "
        "it is being served at that instant, it is disconnected",
        "another member may serve the client",
    ),
    KeyDifference(
        "notifications about the fields of a hash",
        "if more than 10,000 fields expire together with their key, the event names no field",
        "each member would have to list them at once",
    ),
    KeyDifference(
        "INFO",
        "lacks the fields about forks, threads, allocators, defragmentation, pipelines and Redis's replication, and "
        "the sections Threads, Hotkeys, Keysizes, TLS and Scripting. `rdb_changes_since_last_save` counts the "
        "commands in the log since the last save began, and a transaction as one. `lazyfree_pending_objects` "
        "counts parts of large values. `total_watched_keys` and `total_blocking_keys` count up to 20,000",
        "these do not apply to raftkv, or counting them would slow down all commands",
    ),
    KeyDifference(
        "CONFIG SET of set-max-listpack-entries, bitmap-default-roaring and other newer settings",
        "accepted and reported, but ignored. Those that would imply a guarantee, such as hide-user-data-from-log, "
        "locale-collate and stream-idmp-duration, accept only their default. `loglevel nothing` still logs errors. "
        "log-format takes raftkv's values, and cluster-slot-stats-enabled only yes or no",
        "some applications set them at startup",
    ),
    KeyDifference(
        "COMMAND INFO of older commands",
        "has the flags of Redis 7.0, such as `noscript` of BLPOP. WAIT is not in the category `@blocking`",
        "ACL rules must mean the same across raftkv versions",
    ),
    KeyDifference(
        "a blocking pop or XREAD on several keys, one of which gets another type",
        "is served from a key that is ready. Newer servers rerun the command, and may return -WRONGTYPE",
        _AS_IN_7,
    ),
    KeyDifference(
        "CLIENT NO-TOUCH",
        "has no effect, and no client has the flag `T`",
        "accesses are recorded in batches, not per client",
    ),
    KeyDifference(
        "CLUSTER GETSLOTMIGRATIONS, CLUSTER MIGRATION",
        "the lists of migrations are always empty",
        "use `raftkv move`",
    ),
    KeyDifference(
        "CLIENT CAPA",
        "`redirect` is only shown by CLIENT LIST; no member replies `-REDIRECT`",
        "`client.routing` decides whether a follower redirects",
    ),
    KeyDifference(
        "CLUSTERSCAN",
        "cursor values differ, and the first call already returns keys; not allowed inside MULTI",
        "any member scans all slots",
    ),
    KeyDifference(
        "WAITAOF",
        "the first number is always 1, and the second is that of WAIT. It has the flags of WAIT in Redis 7.0",
        "a majority has synced each write before its reply",
    ),
    KeyDifference(
        "RESTORE of a corrupt payload, in Valkey",
        "returns an error; some such payloads crash Valkey 9.1",
        "a payload must not crash a member",
    ),
)
"""Further differences from Redis 8 and Valkey 9. "There" means these servers."""

SHARDED_REFUSALS = {
    "uses the undeclared key": "A script uses an undeclared key outside the slot or whole prefix of its declared keys",
    "a pattern of BY or GET": "The same for a pattern of SORT",
    "is spread over groups": "A transaction or script uses all keys of a sharded database, or a second database",
    "this uses databases of the groups": "A command or transaction uses databases of different shards",
}
"""Part of an error that only a sharded cluster gives -> when. One Redis executes these commands."""
