"""The known differences between the Redis machine and Redis 7.0, and at the end those from newer servers. Every
other difference is a bug.

The tests that compare raftkv with a real server use the sets below. So this file is the only place that allows a
difference.
"""

from __future__ import annotations

from typing import Final, NamedTuple


class KeyDifference(NamedTuple):
    """One difference: what it is about, what raftkv does, and why."""

    about: str
    here: str
    reason: str


NEWER_LEFT_OUT: Final = {
    "vector sets, arrays, search, JSON, time series, Bloom filters, HIMPORT": "each is a project of its own",
    "BACKUP": "use `raftkv backup`",
    "CLIENT IMPORT-SOURCE": "`raftkv import` does not need it",
    "CLUSTER MIGRATESLOTS, CLUSTER MIGRATION IMPORT": "slots move by `raftkv move`",
    "CLUSTER SYNCSLOTS, TRIMSLOTS, XIDMPRECORD": "servers use them among themselves",
    "EXEC with conditions": "Valkey 9.1 does not have it yet; use WATCH or a script",
}
"""What servers after Redis 7.0 have, and raftkv has not -> why, or what to do in its place."""

OWN_WORDS: Final = frozenset({"summary", "complexity", "notes", "replaced_by"})
"""Fields of the command table with the same meaning in other words. (In `history` the version numbers are the same.)"""

_OF_SETS: Final = ("smembers", "sscan", "sinter", "sunion", "sdiff", "spop", "srandmember", "zscan")
UNORDERED: Final = frozenset({"keys", "scan", "hkeys", "hvals", "hgetall", "hscan", *_OF_SETS})
"""Commands whose reply has the same members in another order."""

OVERDUE_COUNTED: Final = frozenset({"dbsize", "randomkey"})
"""In Redis, these commands may also count or show keys whose deadline has passed."""

REENCODING: Final = frozenset({"sort", "sort_ro"})
REENCODED: Final = (b"listpack", b"skiplist")
"""After these commands, OBJECT ENCODING of a sorted set may be the first word in raftkv and the second in Redis."""

STORED_DISTANCES: Final = 1e-12
"""The relative error that a stored distance may have. It is usually below 1e-15. Near the opposite side of the earth,
the arc sine enlarges an error in the last bit."""

ENCODINGS_HERE: Final = {b"raw": {b"embstr", b"int"}, b"embstr": {b"int"}}
"""OBJECT ENCODING of a string in Redis -> the words that raftkv may answer instead."""

DIFFERENCES: Final = (
    KeyDifference(
        "DIRTYGET",
        "reads the state of the member that was asked",
        "a cheap read beside GET, which is linearizable in raftkv",
    ),
    KeyDifference(
        "expiry",
        "a key is gone at its deadline; in Redis 1 ms later",
        "log time and the order of deadlines can use the same comparison",
    ),
    KeyDifference(
        "a server's clock that is set forward or back",
        "no key ends earlier or later, not even one with EXPIREAT; in Redis all deadlines move",
        "a wrong clock must neither remove keys nor keep them",
    ),
    KeyDifference(
        "SET, GETEX ... with a deadline in the past",
        "the key is removed at once; Redis may keep it until a command uses the key",
        "the state must not depend on who reads it; the difference is visible only in DBSIZE",
    ),
    KeyDifference(
        "HKEYS, HVALS, HGETALL, HSCAN, SMEMBERS, SSCAN, SINTER, SUNION, SDIFF of a hash or set that is not compact",
        "fields or members come in insertion order, and cursors are others",
        "all members of the cluster must have the same order",
    ),
    KeyDifference(
        "KEYS, SCAN",
        "another order, other cursors",
        "all members of the cluster must have the same order: see key_index.py",
    ),
    KeyDifference(
        "SCAN with a type",
        "an unknown type matches nothing",
        "as in Redis 7.0; newer versions refuse it",
    ),
    KeyDifference(
        "UNLINK, FLUSHALL ASYNC",
        "the keys are gone at once",
        "there is no second thread that could free memory",
    ),
    KeyDifference(
        "TOUCH",
        "counts as a use of the keys only with an LRU or LFU `maxmemory-policy`",
        "otherwise nobody asks when keys were used",
    ),
    KeyDifference(
        "DUMP",
        "refused for strings of more than 64 MB",
        "RESTORE does not accept more, and members would pause",
    ),
    KeyDifference(
        "SYNC, REPLCONF",
        "only for `redis-cli --rdb`: after the copy, the connection ends",
        "replication is Raft's, so a Redis cannot be a replica",
    ),
    KeyDifference(
        "SORT",
        "refused if BY and GET read long strings of more than 1 GB together",
        "a sparse string is small in raftkv, but its copy would take its whole length in memory",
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
        "Redis counts who else uses the memory, such as its queue of commands",
    ),
    KeyDifference(
        "OBJECT IDLETIME, OBJECT FREQ",
        "IDLETIME is always 0 without an LRU `maxmemory-policy`. Reads at another member count after a second. "
        "Sometimes two keys share one answer. After a restart, a member only knows what has happened since. Scripts "
        "always get the answers without such a policy",
        "the use of keys is noted only while a policy asks for it, and by each member for itself",
    ),
    KeyDifference(
        "maxmemory",
        "means the memory of the whole process, which is about 50 MB without any data. Keys are never deleted to less "
        "than three quarters of what the limit allows for data",
        "deleting does not help if something else fills the memory",
    ),
    KeyDifference(
        "evicted_keys in INFO",
        "every member counts the deletions that it has executed; in Redis replicas show 0",
        "every member can become the leader",
    ),
    KeyDifference(
        "commandstats, latencystats, keyspace_hits in INFO; SLOWLOG",
        "commands count on the member that the client is connected to. Short commands share the time of their log "
        "entry. Commands inside scripts are not counted. A command that the cluster could not execute counts as an "
        "error only. XREAD with BLOCK counts when it begins to wait, and so does a command that another client was "
        "faster than",
        "two looks at the clock take as long as a GET",
    ),
    KeyDifference(
        "LATENCY",
        "measures commands, disk-sync, commit, read-round, election and snapshot-slice, from 100 ms on. In Redis, "
        "`latency-monitor-threshold` is 0 and the events have other names",
        "these are the things that clients of raftkv may have to wait for",
    ),
    KeyDifference(
        "MEMORY DOCTOR, MEMORY STATS",
        "STATS has Redis's fields, as far as they have a meaning here: `replication.backlog` is the newest part of the "
        "log, and memory that is free for new keys counts as fragmentation",
        "Python does not tell how its allocator uses memory",
    ),
    KeyDifference(
        "MEMORY USAGE",
        "the memory that the value takes in raftkv",
        "an estimate, as in Redis",
    ),
    KeyDifference(
        "CONFIG SET of thresholds of encodings",
        "changes all members through the log, and is permanent; not possible inside MULTI",
        "all members must have the same encodings",
    ),
    KeyDifference(
        "CONFIG SET of maxmemory, requirepass and others marked [cluster] in conf/raftkv.toml",
        "changes all members through the log, and is permanent; not possible inside MULTI",
        "all members must accept the same commands",
    ),
    KeyDifference(
        "CONFIG GET requirepass",
        "returns a hash after CONFIG SET has set the password",
        "the password itself must not be in logs, snapshots and backups",
    ),
    KeyDifference(
        "CONFIG SET of save, appendonly, appendfsync, hz, client-output-buffer-limit for normal clients and replicas, "
        "and some seventy others",
        "accepted and shown as in Redis, but without an effect: the log is always written. With `storage.fsync = off`, "
        "appendfsync takes only `no`",
        "raftkv has nothing that they could change, and some applications set them at their start",
    ),
    KeyDifference(
        "list-max-listpack-size, list-compress-depth",
        "accepted, but without an effect",
        "lists do not consist of listpacks in raftkv; the difference is visible only in DUMP",
    ),
    KeyDifference(
        "large commands",
        "a command of more than 75431936 bytes (71.9 MiB) gets an error that names this limit, and the connection "
        "stays open. So a value of 64 MiB can be stored, and one of 512 MiB cannot. Each word counts 16 bytes more "
        "than its length. For a word of more than 512 MiB, the reply is Redis's protocol error",
        "a command must fit into one message between members; the setting `peer.frame_bytes_max` decides this",
    ),
    KeyDifference(
        "proto-max-bulk-len",
        "CONFIG GET shows the size of the largest command, which follows `peer.frame_bytes_max`. CONFIG SET refuses "
        "any other value. A string can always grow to 512 MiB",
        "all members must refuse the same commands",
    ),
    KeyDifference(
        "commands about the server or the connection, such as `client list` and `config get`",
        "at most 1024 words, and at most 16 such commands in a transaction; `watch` and `command getkeys` may have "
        "more words",
        "a member serves nobody else while it executes such a command",
    ),
    KeyDifference(
        "ACL LIST, ACL GETUSER, ACL SAVE",
        "show the rules for commands as they were given, as in Redis 7.2. Redis 7.0 shows other rules with the same "
        "effect",
        "people should recognise their rules",
    ),
    KeyDifference(
        "ACL SETUSER",
        "at most 10000 users, 256 bytes for a name, 16 KiB for the rules of a user, and 1 KiB for a pattern; not "
        "possible inside MULTI",
        "every member keeps all users, and compares keys with their patterns",
    ),
    KeyDifference(
        "PFMERGE a, SORT a STORE get STORE b, GEORADIUS a 1 1 1 km STORE a STORE b, for users with restrictions",
        "the user needs permission to write the last key. Redis 7.0 overlooks it",
        "otherwise the user could replace any key",
    ),
    KeyDifference(
        "HELLO with another protocol in a transaction",
        "at a follower that is far behind, or whose leader has version 0.2.0, the replies about data keep the protocol "
        "that the connection had before EXEC",
        "the leader has encoded these replies",
    ),
    KeyDifference(
        "AUTH, and HELLO with a password, in a transaction",
        "refused by EXEC",
        "wrong passwords are answered late, so that nobody can try many. A transaction could not wait",
    ),
    KeyDifference(
        "ACL LOG",
        "shows the refusals of this member. Commands inside scripts are refused as in Redis, but not shown",
        "every member runs scripts",
    ),
    KeyDifference(
        "EXEC, when the rules of the user have changed meanwhile",
        "refused as a whole if one of its commands is no longer allowed; in Redis only this command",
        "a transaction should be executed completely or not at all",
    ),
    KeyDifference(
        "CLIENT TRACKING with BCAST",
        "refused if the user may not read all keys with these prefixes; in Redis everybody is notified of all keys",
        "the names of keys may be secret, too",
    ),
    KeyDifference(
        "CLIENT TRACKING, when the client runs a script",
        "the client is notified of all keys that EVAL has named; in Redis only of those that the script has read",
        "the keys are noted before the script runs, and it may run on another member",
    ),
    KeyDifference(
        "MONITOR, when its user may no longer use it",
        "the connection ends; in Redis it continues",
        "it would still see all commands",
    ),
    KeyDifference(
        "a wrong password",
        "the reply comes after half a second",
        "guessing a password must take time",
    ),
    KeyDifference(
        "clients that do not read their replies",
        "their next commands wait until they have read; in Redis the replies fill the memory",
        "so a member needs little memory for such clients, however many they are",
    ),
    KeyDifference(
        "maxmemory-clients",
        "25% by default, and a percentage never means less than 256 MiB; in Redis there is no limit by default",
        "clients must not be able to use all of a member's memory",
    ),
    KeyDifference(
        "SORT, SORT_RO of a sorted set",
        "do not change its encoding",
        "a read does not change the state",
    ),
    KeyDifference(
        "SORT, SORT_RO with BY",
        "with ALPHA, equal texts keep their order, and so do the members of a set if the pattern has no `*`. In Redis "
        "their order is random",
        "all members of the cluster must have the same order",
    ),
    KeyDifference(
        "ZRANGE with BYLEX, ZRANGESTORE with BYLEX, ZRANGEBYLEX, ZREVRANGEBYLEX, ZLEXCOUNT, ZREMRANGEBYLEX",
        "also find members with different scores, if their names are in order. Redis says that the result is undefined",
        "names in order can be found, whatever their scores are",
    ),
    KeyDifference(
        "PFCOUNT",
        "does not store its result in the key",
        "a read does not change the state",
    ),
    KeyDifference(
        "GEORADIUS, GEORADIUSBYMEMBER and GEOSEARCHSTORE that store distances",
        "about one distance in a hundred differs in the last of its 17 digits",
        "Redis uses the sine of its C library; members with different libraries must store the same",
    ),
    KeyDifference(
        "GEOSEARCH and its relatives with COUNT",
        "if more than 100 places are in the area, those at exactly the same distance may come in another order",
        "Redis's order comes from a quicksort, which can be made to take hours",
    ),
    KeyDifference(
        "LCS",
        "the first string may have 256 KiB, and the second one 4 MiB unless LEN is given",
        "a read must not stop the member for long",
    ),
    KeyDifference(
        "SRANDMEMBER, HRANDFIELD, ZRANDMEMBER with a negative count, SORT with many GETs, ZUNION, ZINTER and their "
        "STORE forms with the same key many times",
        "refused if the arguments alone repeat more than 2 million steps of work; a step is about a microsecond",
        "every member executes every write, so an endless command would stop all members",
    ),
    KeyDifference(
        "EXEC",
        "refused as a whole if its commands need more than 2 million steps of work together; a single command may "
        "need as many as its data requires",
        "no other command can run during a transaction, so all clients wait for its end",
    ),
    KeyDifference(
        "DUMP of a hash or set that is not compact, of a list and of a set of integers",
        "the bytes differ, but RESTORE makes the same value of them. Members come in insertion order, a list "
        "is cut as if its elements had been pushed at the right end, and integers are as narrow as possible",
        "in Redis the bytes depend on the history of the value, and on chance",
    ),
    KeyDifference(
        "DUMP of a compact sorted set whose scores RESTORE was given in unusual texts",
        "the scores have their usual texts",
        "a score is a number in raftkv; Redis keeps the text",
    ),
    KeyDifference(
        "DUMP",
        "strings are not compressed, as with `rdbcompression no`",
        "compression is slow in Python, and the member serves nobody meanwhile; RESTORE accepts both forms",
    ),
    KeyDifference(
        "RESTORE",
        "also reads payloads of Redis 7.2 to 8.8 and of Valkey. "
        "Payloads are always checked, as with `sanitize-dump-payload yes`. Compressed strings may have 512 MiB "
        "together when unpacked. The number of members may be a quarter of the payload's bytes, and 2 million more. "
        "IDLETIME and FREQ are checked and ignored",
        "no payload may break a member later; the use of keys is not a part of the data",
    ),
    KeyDifference(
        "EVAL, EVALSHA, FCALL",
        "a script ends with an error after 5000000 steps (`CONFIG SET script-steps-max`), which is about five seconds, "
        "or when it has made 512 MiB of strings and tables, also if it has dropped them. A short loop iteration is a "
        "step, and so is about a microsecond of other work, also of its commands. The scripts of a transaction share "
        "the steps. What it has written is kept. In Redis it continues, and all clients get BUSY until somebody sends "
        "SCRIPT KILL",
        "every member runs every script, and an endless one would stop all members",
    ),
    KeyDifference(
        "scripts",
        "`pairs()`, `cjson` and `cmsgpack` walk a table in the order in which its fields were added. If an array has "
        "holes, `#` may stop at another one. At most 400 calls may be nested, and a loop with closures "
        "counts as a call. `os.clock` counts steps. KEYS replies in sorted order. "
        "`redis.log` writes nothing. PUBLISH replies 0. Functions such as `math.log10` may differ in the last of 17 "
        "digits",
        "all members must get the same result, and each has other subscribers",
    ),
    KeyDifference(
        "commands about the server in scripts",
        "INFO has only `redis_version`, `arch_bits`, `loading`, `role` and the numbers of keys. MEMORY USAGE estimates "
        "from the first members, and differs from the reply outside of scripts. PUBSUB sees no subscribers. WAIT and "
        "WAITAOF count no copies. CLUSTER has only KEYSLOT. The other subcommands of MEMORY, all HELP, COMMAND, "
        "SLOWLOG, COMMANDLOG, LASTSAVE, LOLWUT, MIGRATE, RESTORE-ASKING, CLUSTERSCAN, PFDEBUG, PFSELFTEST, ASKING, "
        "READONLY and READWRITE are refused",
        "all members must get the same result",
    ),
    KeyDifference(
        "what scripts have of newer servers",
        "BLPOP and its relatives, XREAD with BLOCK and WAIT reply at once, and numbers have their shortest text. "
        "Redis 7.0 refuses most of these commands, and writes 17 digits. As in Valkey, `server` is another name for "
        "`redis`; `SERVER_NAME` is raftkv, and `VALKEY_VERSION` 7.2.5. Settings of `cjson` last for one script",
        "INFO names Redis 7.4",
    ),
    KeyDifference(
        "the steps of a script",
        "a call is a step, also a tail call. In a coroutine, a call takes 5 steps or more, and a `resume` with its "
        "`yield` 4. Translating takes about 400 steps for each line: the text of `loadstring` or `load`, and the whole "
        "script when it first resumes a coroutine. More than 150 calls must not be in flight at that moment. "
        "After its first 100 keys, most commands of a script count up to 32 microseconds for each small collection",
        "all members must end a script at the same place",
    ),
    KeyDifference(
        "the functions of Lua 5.1",
        "all that Redis has are there, except `string.dump`, which raises an error. `collectgarbage` and `gcinfo` "
        "return constants, and `tostring` shows no addresses. About 100 coroutines may run nested. "
        "`error(text, 2)` may name another line after a tail call. An error in a loaded text ends with the line of the "
        "script. As in Redis, there are no `io`, `debug`, `package`, `require`, `module`, `dofile`, "
        "`loadfile`, `print`, `getfenv` and `setfenv`",
        "scripts are not translated to Lua's bytecode, and memory and addresses differ between members",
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
        "the script is not kept for EVALSHA",
        "a read does not change the state",
    ),
    KeyDifference(
        "scripts cached by EVAL",
        "the 500 that were used last are kept. Those of SCRIPT LOAD stay until SCRIPT FLUSH. A script may have 256 KiB",
        "scripts are a part of the replicated state, and some applications send a new one each time",
    ),
    KeyDifference(
        "variables that the functions of a library share",
        "have the same values at the beginning of each FCALL. In Redis, each server keeps its own values until it "
        "restarts. Use keys for values that must last",
        "a member that restarts must get the same results as the others",
    ),
    KeyDifference(
        "SCRIPT KILL, FUNCTION KILL",
        "always reply NOTBUSY: a running script cannot be killed, and is aborted at its step limit",
        "all members must stop a script at the same point",
    ),
    KeyDifference(
        "SCRIPT DEBUG",
        "only NO is accepted",
        "a debugger would stop all members",
    ),
    KeyDifference(
        "patterns",
        "at most 8 KiB; refused for very long names if a long part between two stars has wildcards",
        "the cost can be the product of the lengths of name and pattern, as for LCS",
    ),
    KeyDifference(
        "error texts that quote arguments",
        "bytes that are not UTF-8 appear as U+FFFD, and long arguments are cut",
        "an error is text, and members send it to each other as text",
    ),
    KeyDifference(
        "commands with several mistakes",
        "sometimes the error names another one of them, as for LMPOP with `COUNT 0 COUNT 1`. XADD accepts `LIMIT 0` "
        "without MAXLEN or MINID",
        "all members must give the same reply, also those of released versions",
    ),
    KeyDifference(
        "options with a NUL inside",
        "are unknown",
        "Redis compares them as C strings, up to the NUL",
    ),
    KeyDifference(
        "SUBSCRIBE, PSUBSCRIBE, PUBLISH",
        "at most 100000 subscriptions for a client, 10000 different patterns, 100 of them with ? or [ behind a star, "
        "and 1024 bytes for the name of a channel",
        "each message is compared with all patterns, and every member counts the subscribers of all names",
    ),
    KeyDifference(
        "MONITOR",
        "shows the commands of this member's clients, but not those that scripts call; cuts words after 64 KiB, "
        "and earlier if there are many",
        "members do not tell each other what their clients do, scripts run on every member, and quoting takes long",
    ),
    KeyDifference(
        "CLIENT PAUSE",
        "holds the clients of this member; CLIENT UNPAUSE is always executed",
        "a long pause can be ended",
    ),
    KeyDifference(
        "commands that take time, in a transaction",
        "RAFT.* commands are refused. A command that would wait for others is an error in EXEC's reply, and so is one"
        " that begins or ends more than 2000 subscriptions",
        "a transaction waits for nothing, and neither does it in Redis",
    ),
    KeyDifference(
        "BLPOP, BRPOP, BLMOVE, BRPOPLPUSH, BLMPOP, BZPOPMIN, BZPOPMAX, BZMPOP, XREAD, XREADGROUP",
        "a command that is longer than 1 MiB cannot wait; each word counts 256 bytes more than its length",
        "members keep the commands of all blocked clients in memory",
    ),
    KeyDifference(
        "BLPOP and the others, when SORT or ZUNIONSTORE replaces a value of another type",
        "the clients that wait for this key are served. In Redis they stay blocked, although there is an element",
        "nobody should wait in vain",
    ),
    KeyDifference(
        "XREADGROUP with BLOCK, when XGROUP SETID makes old entries new again",
        "the blocked clients get them at once; in Redis only after the next XADD",
        "nobody should wait in vain",
    ),
    KeyDifference(
        "XREAD and XREADGROUP with BLOCK, when a transaction adds an entry and deletes it again",
        "the client stays blocked; in Redis it gets a reply without entries",
        "it waits for entries",
    ),
    KeyDifference(
        "stream IDs that begin with a space, as in `' 1-1'`",
        "refused; Redis ignores the space",
        "such an ID is a mistake of the client",
    ),
    KeyDifference(
        "DUMP of a stream from which entries were deleted",
        "deleted entries are left out; Redis only marks them",
        "they would take memory",
    ),
    KeyDifference(
        "RESTORE of a stream that has more than 1000 entries in one node",
        "the node is cut into several",
        "to read one entry means to read its node",
    ),
    KeyDifference(
        "XREADGROUP, XAUTOCLAIM",
        "deliver at most 100,000 entries of a stream at a time, also with a larger COUNT or without one. The next call "
        "continues from there",
        "each member executes the command, and to deliver a million entries takes seconds",
    ),
    KeyDifference(
        "XREADGROUP, XCLAIM, XAUTOCLAIM that deliver nothing, XINFO CONSUMERS",
        "as in newer versions of Redis, they create the consumer and reset its `idle`. `inactive` tells for how long "
        "it has got no entry",
        "INFO names Redis 7.4",
    ),
    KeyDifference(
        "XREADGROUP with CLAIM",
        "entries that were delivered in the same millisecond come in the order of their IDs. If it meets more than 100 "
        "pending entries that were deleted, it removes them as XAUTOCLAIM does; a waiting client may then get null",
        "otherwise each member would look at them again with each call",
    ),
    KeyDifference(
        "XADD with ACKED",
        "stops trimming after about 10,000 entries that are still pending. XTRIM does not",
        "if a consumer acknowledges nothing, each XADD would walk through the whole stream",
    ),
    KeyDifference(
        "XADD with IDMP or IDMPAUTO",
        "forgets a message exactly after its time, and frees its memory during later such commands. IDMPAUTO does not "
        "recognise messages in a stream that was restored from Redis, nor the other way round",
        "all members must forget at the same moment, and IDMPAUTO uses another hash function",
    ),
    KeyDifference(
        "XREAD and XREADGROUP with MAXSIZE",
        "bytes are counted as in RESP2, and without the two numbers of CLAIM. A MAXSIZE above 4 MB is lowered to "
        "4 MB. If no entry of a stream has room, the reply leaves the stream out; Redis may name it without entries",
        "all members count the bytes, and must deliver the same entries. An empty list would tell a consumer that "
        "nothing is pending",
    ),
    KeyDifference(
        "XCLAIM, XNACK",
        "refused with more than 50,000 IDs",
        "each entry may be in another node of the stream, and each member has to read them all",
    ),
    KeyDifference(
        "BITCOUNT, BITPOS, LPOS, LREM, SCAN, HSCAN, SSCAN, ZSCAN, HELLO, ACL DRYRUN; timeouts, -NOPERM",
        "refuse wrong arguments in the order and with the words of Redis 8",
        "INFO names Redis 7.4",
    ),
    KeyDifference(
        "XREADGROUP, XGROUP CREATE, XGROUP SETID, XINFO GROUPS",
        "as in Redis 8, a client that waits gets -NOGROUP or -WRONGTYPE when its stream is gone, and `lag` does not "
        "count entries that were trimmed unread",
        "INFO names Redis 7.4",
    ),
    KeyDifference(
        "GEOPOS, ZSCAN",
        "numbers have their shortest text, as in Redis 8",
        "INFO names Redis 7.4",
    ),
    KeyDifference(
        "PUBLISH of a client that has subscribed to the channel",
        "as in Redis 8, its message follows the reply to PUBLISH or EXEC",
        "INFO names Redis 7.4",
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
        "replies when it is certain whether the client was served meanwhile",
        "an entry that serves the client may be in flight",
    ),
    KeyDifference(
        "WATCH",
        "valid for 10 minutes, and for 16384 keys at a time; after that EXEC answers null",
        "watched keys are part of the replicated state; if one is dropped, its transaction fails",
    ),
    KeyDifference(
        "COMMAND DOCS",
        "summaries and complexities have other texts",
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
        "HEXPIRE, HTTL, HGETEX, HSETEX and their relatives",
        "are those of Redis 8, and HSETEX also has Valkey's NX and XX. Valkey has other error texts, checks in another "
        "order, accepts later times, wants options before the fields, and rounds seconds to the nearest. Its commands "
        "without options take any word for FIELDS",
        "Redis had them first",
    ),
    KeyDifference(
        "ended fields of a hash",
        "no command sees them, and entries remove them at once. There HLEN and EXISTS may count them for a while",
        "the state must not depend on who reads it",
    ),
    KeyDifference(
        "a small hash whose fields have times to live",
        "keeps the order of its fields; Redis sorts them by their ends. It is `listpackex`; in Valkey `hashtable`",
        "all hashes have insertion order",
    ),
    KeyDifference(
        "DUMP of a hash whose fields have times to live",
        "has the form of Redis 7.4, which Valkey cannot restore. Without any such field, it has the form of Redis 7.0",
        "Redis and Valkey have no common form. RESTORE reads both",
    ),
    KeyDifference(
        "a time in the past for fields, in Valkey",
        "sends `hdel`. HSETEX counts as a change for WATCH, and may make a hash a `hashtable`. Valkey sends "
        "`hexpired`, and ignores new fields",
        "as in Redis 8",
    ),
    KeyDifference(
        "members of sets and sorted sets with a TTL",
        "do not exist",
        "neither Redis 8.10 nor Valkey 9.1 has commands for them",
    ),
    KeyDifference(
        "DUMP, FUNCTION DUMP",
        "the payload has version 10 and the forms of Redis 7.0, also for streams and for the texts of scores. "
        "Only what Redis 7.0 cannot have gets a newer form: fields that expire, IDMP, XNACK. In the old form, a "
        "consumer's `active-time` becomes its `seen-time`",
        "every server from Redis 7.0 on can restore it",
    ),
    KeyDifference(
        "OBJECT ENCODING, OBJECT REFCOUNT",
        "a short list is `quicklist`, and a small set of words is `hashtable`; there both are `listpack`. A string is "
        "`embstr` up to 44 bytes; there the limit depends on the key. Small integers are shared",
        "as in Redis 7.0: snapshots do not tell whether such a value was ever large",
    ),
    KeyDifference(
        "scores",
        "have the shortest text, for which Redis takes more digits about once in 300 numbers. Redis 7.0 has 17 digits",
        "it is the same number",
    ),
    KeyDifference(
        "XINFO",
        "lacks `nacked-count`. Fields about producers come after IDMP or XCFGSET",
        _AS_IN_7,
    ),
    KeyDifference(
        "`entries-read` and `lag` of a group, in Valkey",
        "may be other numbers after entries were trimmed or deleted",
        "this is what Redis does",
    ),
    KeyDifference(
        "XREADGROUP with BLOCK that waits in vain",
        "does not create the consumer, and does not reset its `idle`; there it does both",
        "waiting writes nothing to the log",
    ),
    KeyDifference(
        "some error texts of scripts",
        "have the words of Redis 7.0, with the same code. Valkey's errors of scripts do not name the script, and its "
        "`error_reply` keeps the line ends around a text without a code",
        _STORED,
    ),
    KeyDifference(
        "BITCOUNT and GETEX, in Valkey",
        "BITCOUNT needs an end if it has a start. GETEX looks at the key before it checks the time",
        "this is what Redis does",
    ),
    KeyDifference(
        "SCAN with an unknown TYPE, in Valkey",
        "matches nothing; Valkey refuses it",
        "this is what Redis does",
    ),
    KeyDifference(
        "LINDEX with -9223372036854775808",
        "the index is out of range. There it can mean the first element",
        "no list is that long",
    ),
    KeyDifference(
        "LSET and LREM with a number that needs more than 32 bits",
        "use the whole number. There only its lowest 32 bits may count, so that `LSET l 4294967296 x` replaces the "
        "first element of a short list",
        _AS_IN_7,
    ),
    KeyDifference(
        "ZADD and GEOADD that name members and do not add them, as with XX",
        "a small sorted set stays a `listpack`. There it becomes a `skiplist` if the command names more members than a "
        "`listpack` may have, and in Valkey also if one of them is too long",
        _AS_IN_7,
    ),
    KeyDifference(
        "a negative offset after LIMIT of a large sorted set, LTRIM that removes nothing, in Valkey",
        "the range is empty; there it may have members. LTRIM counts as a change; there it does not",
        _AS_IN_7,
    ),
    KeyDifference(
        "SET with IFEQ or a relative, in Redis 8.8",
        "NX or XX after such a condition is a syntax error; there only before it. A malformed digest with GET has one "
        "reply, the error; there it has two",
        "Redis documents that the conditions exclude each other, and a command has one reply",
    ),
    KeyDifference(
        "MSETEX and SET with IFEQ, in Valkey",
        "MSETEX sends `expire` before `set`, and has other words for a wrong number of keys. IFEQ may be repeated",
        "this is what Redis does",
    ),
    KeyDifference(
        "SUNIONCARD with APPROX",
        "counts exactly",
        "the exact number is a correct estimate",
    ),
    KeyDifference(
        "BYPOLYGON with corners far to the east and far to the west",
        "finds all places between them on the map; Valkey misses those far from the date line",
        "a search must not miss places",
    ),
    KeyDifference(
        "notifications and WATCH with a deadline in the past",
        "SET, EXPIRE and their relatives send `del`; Valkey sends `expired`. MSETEX sends `new` once for a repeated "
        "key. SET of a missing key counts for WATCH; there it does not",
        "the key is stored, and removed at once",
    ),
    KeyDifference(
        "scores such as 0x10 or with a space in front, MULTI inside MULTI, RESTORE of version 0, in Valkey",
        "the score and the payload are accepted, and the transaction continues. Valkey refuses all three",
        _AS_IN_7,
    ),
    KeyDifference(
        "COMMANDLOG, HOTKEYS, CLUSTER SLOT-STATS",
        "large commands are logged only after a limit is set. Short commands share the time of their log entry, and "
        "the reply of EXEC counts for no key. The size of a huge reply is estimated. No memory is counted by slot",
        "measuring single commands makes all of them slower",
    ),
    KeyDifference(
        "ACL LIST, ACL GETUSER, in Valkey",
        "do not show `alldbs`",
        "older members and Redis must be able to read the rules",
    ),
    KeyDifference(
        "ACL rules for databases, in Valkey",
        "MOVE and COPY also need the right for the database that they read. A wrong number does not hide a denial. "
        "ACL DRYRUN names the database and not the user",
        "nobody may read a database that the rules forbid",
    ),
    KeyDifference(
        "CLIENT KILL and CLIENT LIST with the same filter twice",
        "a client must match both; there only the last one counts",
        "no client is killed that a filter has excluded",
    ),
    KeyDifference(
        "the filter ID of clients, in Valkey",
        "needs a number; there it does not. CLIENT LIST finds no client for a number below 1; there it is an error",
        _AS_IN_7,
    ),
    KeyDifference(
        "DELIFEQ, in Valkey 9.1",
        "needs permission to read the key, too",
        "its reply tells whether a guess of the value was right",
    ),
    KeyDifference(
        "a time limit of BLPOP, XREAD and their relatives that ends after 2**63 milliseconds",
        "the client waits; there the limit is out of range",
        "programs send such numbers for a wait without end",
    ),
    KeyDifference(
        "a client that waits, when its user loses permission to the key",
        "gets -NOPERM at once, and ACL LOG does not show it; there only when the key has an element. If an entry "
        "serves it in this moment, its connection ends",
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
        "commands in the log since the last snapshot began, and a transaction as one. `lazyfree_pending_objects` "
        "counts parts of large values. `total_watched_keys` and `total_blocking_keys` count up to 20,000",
        "raftkv has no such things, or to count them would slow down all commands",
    ),
    KeyDifference(
        "CONFIG SET of set-max-listpack-entries, slowlog-entry-max-argc and other newer settings",
        "accepted and shown, but without an effect. Those that promise something, such as hide-user-data-from-log, "
        "locale-collate and stream-idmp-duration, take only their default. `loglevel nothing` still logs errors. "
        "`log-format` has raftkv's values, and cluster-slot-stats-enabled only `yes` and `no`",
        "some applications set them at their start",
    ),
    KeyDifference(
        "COMMAND INFO of older commands",
        "has the flags of Redis 7.0, such as `noscript` of BLPOP. WAIT is not in the category `@blocking`",
        "rules of users must mean the same on members of all versions",
    ),
    KeyDifference(
        "a client that waits for several keys, when one transaction or script changes more than one of them",
        "is served from the key that was ready first. There its whole command runs again: XREAD and XREADGROUP return"
        " all streams with new entries, and BLPOP and its relatives reply -WRONGTYPE if an earlier key has another "
        "type",
        "as in Redis 7.0: the work for a waiting client must not grow with the number of its keys",
    ),
    KeyDifference(
        "CLIENT NO-TOUCH",
        "has no effect, and no client has the flag `T`",
        "members note the use of keys for all clients together",
    ),
    KeyDifference(
        "CLUSTER GETSLOTMIGRATIONS, CLUSTER MIGRATION",
        "the lists of migrations are always empty",
        "slots move by `raftkv move`",
    ),
    KeyDifference(
        "CLIENT CAPA",
        "`redirect` is only shown by CLIENT LIST; no member replies `-REDIRECT`",
        "`client.routing` decides whether a follower redirects",
    ),
    KeyDifference(
        "CLUSTERSCAN",
        "other cursors; the first call already finds keys; not possible inside MULTI",
        "any member scans all slots",
    ),
    KeyDifference(
        "WAITAOF",
        "the first number is always 1, and the second is that of WAIT. It has the flags of WAIT in Redis 7.0",
        "a majority has synced each write before its reply",
    ),
    KeyDifference(
        "RESTORE of a damaged payload, in Valkey",
        "an error. Some of these payloads end the process of Valkey 9.1",
        "no payload may break a member",
    ),
)
"""Further differences from Redis 8 and Valkey 9. "There" means these servers."""
