"""Write examples of the data of this version, which later versions must open (`test_old_data.py`)::

    python -m tests.integration.old_data tests/data/COMMIT

Run it from a checkout of the released commit. The directory then has:

- log/: the log of a member, with a snapshot and entries after it
- backup.raftkv: a backup from the time of the snapshot
- archive/: a backup from that time, too, and the entries after it
- read.json: what clients read at the end
"""

import json
import shutil
import sys
import tempfile
from pathlib import Path
from typing import Any

from tests.integration.cluster import Client, Member, ReplyError, free_ports, wait_until
from tests.redis_machine.casework import words
from tests.support.archives import wait_archived
from tests.support.forked import run_raftkv

LINES = r"""
CONFIG SET notify-keyspace-events KEg
CONFIG SET hash-max-listpack-entries 100
CONFIG SET script-steps-max 50000
CONFIG SET maxmemory-policy allkeys-lrm
CONFIG SET redis-version 7.2.4
CONFIG SET notify-stream "$:changes $:hash $:fields $:li*"
CONFIG SET notify-stream-max-len 500
SELECT 5
SETRANGE $:sparse 1048576 end
SELECT 3
SET $:elsewhere "database 3"
SELECT 0
SET $:string "some text\x00\xff"
SET $:number 12
INCRBYFLOAT $:sum 0.1
INCRBYFLOAT $:sum 0.2
SET $:lasting text PXAT 4102444800000
SETBIT $:bits 9999 1
BITFIELD $:bits SET i13 #7 -4000 INCRBY u5 100 31
PFADD $:hll a b c d e f
HSET $:hash field value other 2
HINCRBYFLOAT $:hash other 1e-5
EVAL "for i = 1, 120 do redis.call('HSET', KEYS[1], 'field' .. i, i / 7) end" 1 $:bighash
RPUSH $:list a b 3 "" -4000000000
LINSERT $:list BEFORE 3 between
EVAL "for i = 1, 500 do redis.call('RPUSH', KEYS[1], 'element ' .. i) end" 1 $:biglist
SADD $:set a b c
SADD $:ints 1 -2 300000
ZADD $:zset 1.5 a -inf b 1e300 c
EVAL "for i = 1, 150 do redis.call('ZADD', KEYS[1], math.sin(i), i) end" 1 $:bigzset
GEOADD $:geo 13.361389 38.115556 Palermo 15.087269 37.502669 Catania
GEOSEARCHSTORE $:near $:geo FROMLONLAT 15 37 BYRADIUS 200 km ASC STOREDIST
XADD $:stream 5-1 item 1 price 2.5
XADD $:stream 5-2 item 2 price 3.5
XADD $:stream 70000-0 other x
XADD $:stream 80000-0 item 3
XGROUP CREATE $:stream workers 0 ENTRIESREAD 0
XGROUP CREATE $:stream others 80000-0
XREADGROUP GROUP workers anna COUNT 3 STREAMS $:stream >
XACK $:stream workers 5-1
XCLAIM $:stream workers berta 0 5-2 TIME 1700000000000 RETRYCOUNT 7
XDEL $:stream 5-2
SADD $:many a b c d e f g h i j k l m n o p q r s t u v w x y z aa bb cc dd ee ff gg hh ii jj kk ll mm nn oo pp qq
SPOP $:many
SPOP $:many 5
SPOP $:many 20
EVAL "for i = 1, 9 do redis.call('RPUSH', KEYS[2], redis.call('SRANDMEMBER', KEYS[1])) end" 2 $:many $:drawn
EVAL "redis.call('SET', KEYS[1], math.random())" 1 $:random
EVAL "while true do redis.call('INCR', KEYS[1]) end" 1 $:endless
EVAL "local t = {} while true do t[#t + 1] = #t redis.call('SET', KEYS[1], cjson.encode(t)) end" 1 $:encoded
EVAL "redis.call('SET', KEYS[1], cmsgpack.pack({1, 2.5, {a = 'b'}}))" 1 $:cmsgpack
EVAL "redis.call('SET', KEYS[1], struct.pack('>id', 7, 0.1) .. bit.tohex(-2))" 1 $:struct
SCRIPT LOAD "return 'kept by $'"
FUNCTION LOAD "#!lua name=$\nredis.register_function('add_$', function(keys) return redis.call('INCR', keys[1]) end)"
FCALL add_$ 1 $:number
ACL SETUSER $ on >secret ~$:* &news* +@read -@dangerous
ACL SETUSER $-in-3 on nopass ~* +get db=3
HSETEX $:fields PXAT 4102444800000 FIELDS 3 lasting 1 kept 2 ended 3
HPERSIST $:fields FIELDS 1 kept
HPEXPIREAT $:fields 1 FIELDS 1 ended
HPEXPIREAT $:bighash 4102444800123 FIELDS 2 field1 field120
HGETDEL $:bighash FIELDS 1 field2
MSETEX 2 $:first 1 $:second 2 PXAT 4102444800000
SET $:first 3 IFEQ 1 KEEPTTL
DELEX $:second IFEQ 2
INCREX $:bounded BYINT 70 UBOUND 50 SATURATE
BITOP ONE $:one $:bits $:string
EVAL "for i = 1, 600 do redis.call('SADD', KEYS[1], i * 7) end" 1 $:bigset
EVAL "for i = 1, 250 do redis.call('XADD', KEYS[1], i .. '-1', 'n', i) end" 1 $:bigstream
XGROUP CREATE $:bigstream workers 0
XREADGROUP GROUP workers anna COUNT 5 STREAMS $:bigstream >
XNACK $:bigstream workers FAIL IDS 1 1-1
XACKDEL $:bigstream workers DELREF IDS 1 2-1
XDELEX $:bigstream KEEPREF IDS 1 3-1
XCFGSET $:bigstream IDMP-DURATION 86400 IDMP-MAXSIZE 7
XADD $:bigstream IDMP sender first * n 251
XADD $:bigstream IDMP sender first * n 252
EVAL "redis.call('SET', KEYS[1], coroutine.wrap(loadstring('coroutine.yield(7)'))())" 1 $:coroutine
EVAL "server.call('SET', KEYS[1], server.call('INFO', 'replication') .. redis.REDIS_VERSION)" 1 $:server
EVAL "redis.call('RPUSH', KEYS[1], 0.1, 1e15, 2^63, redis.call('ZSCAN', KEYS[2], 0)[2][6])" 2 $:formats $:zset
EVAL "while true do redis.call('HGETALL', KEYS[2]) redis.call('INCR', KEYS[1]) end" 2 $:reading $:bighash
XGROUP SETID $:stream others 80000-0 ENTRIESREAD 9
LREM $:list -9223372036854775808 a
CONFIG SET zset-max-listpack-value 1000000000
EVAL "redis.call('ZADD', KEYS[1], 1, ('m'):rep(300))" 1 $:longmember
RPUSH $:queue served
WATCH $:tx
MULTI
SET $:tx 1
INCR $:string
INCR $:tx
EXEC
"""
"""What a client sends before the snapshot, and again after it. `$` is replaced by "snapshot" or "log"."""

ONCE = r"""
INCR $:once
EVAL "while true do end" 0
SPOP $:many 2
RESTORE $:restored 0 "\x00\xc3\t@\xc8\x01aa\xe0\xbb\x00\x01aa\n\x00\x1f\x99\xf7.\x01\xb2\r\xe3"
"""
"""These are sent in a session, which keeps the replies. The payload is a compressed string of redis-server 7.0."""

QUESTIONS = r"""
CONFIG GET notify-keyspace-events
CONFIG GET hash-max-listpack-entries
CONFIG GET zset-max-listpack-value
CONFIG GET script-steps-max
CONFIG GET maxmemory-policy
CONFIG GET redis-version
CONFIG GET notify-stream
CONFIG GET notify-stream-max-len
HPEXPIRETIME snapshot:fields FIELDS 3 lasting kept ended
HPEXPIRETIME log:bighash FIELDS 3 field1 field2 field3
XPENDING snapshot:bigstream workers
XPENDING log:bigstream workers
SCRIPT EXISTS d13c35ac458a8b5ac20280dbda879b8c6872dc49 98a5155a0315d10be251c81c03ab785c25f94dd5
FUNCTION LIST WITHCODE
ACL LIST
SELECT 5
BITPOS snapshot:sparse 1
BITPOS log:sparse 1
SELECT 0
"""
"""The long strings have a database of their own, because their payloads would make `read.json` large."""

YEARS_MS = 10 * 365 * 24 * 3_600_000


def parsed(lines: str, part: str = "") -> list[list[bytes]]:
    return [words(line.replace("$", part)) for line in lines.strip().splitlines()]


def answer(client: Client, argv: list[Any]) -> str:
    """Return the reply as `read.json` has it."""
    try:
        return repr(client(*argv))
    except ReplyError as error:
        return str(error)


def read_keys(client: Client) -> dict[str, Any]:
    """Read all keys of the databases 0 and 3, in the form of `read.json`."""
    found = {}
    for database in (0, 3):
        client("SELECT", database)
        for key in sorted(client("KEYS", "*")):
            found[f"{database}:{key.decode()}"] = {
                "type": client("TYPE", key).decode(),
                "dump": client("DUMP", key).hex(),
                "expires_ms": client("PEXPIRETIME", key),
                "encoding": client("OBJECT", "ENCODING", key).decode(),
            }
    client("SELECT", 0)
    return found


def write(member: Member, part: str, session: int, repeated: list[list[Any]]) -> None:
    """Send LINES and ONCE, while another client waits for an element. Append the session's commands to `repeated`."""
    with member.client() as client, member.client() as waiter:
        waiter.send("BLMOVE", f"{part}:queue", f"{part}:taken", "LEFT", "LEFT", 0)
        wait_until("the client waits", lambda: b"blocked_clients:1" in client("INFO", "clients"))
        for argv in parsed(LINES, part):
            print(argv[0], answer(client, argv)[:200])
        print(waiter.receive())
        for argv in parsed(ONCE, part):
            repeated.append([b"RAFT.ONCE", b"%d" % session, b"%d" % (len(repeated) + 1), *argv])
            print(answer(client, repeated[-1]))


def main(target: Path) -> None:
    directory = Path(tempfile.mkdtemp(prefix="raftkv-old-data-"))
    port, peer_port = free_ports(2)
    members = f"1=127.0.0.1:{peer_port}"
    flags = {
        "members": members,
        "storage-segment-bytes": 1 << 16,
        "snapshot-keep": 1,
        "session-ttl-ms": YEARS_MS,
        "session-ttl-ms-max": YEARS_MS,
    }
    member = Member(1, port, peer_port, directory, [f"--{name}={value}" for name, value in flags.items()])
    repeated: list[list[Any]] = []
    try:
        member.start()
        wait_until("the member leads", lambda: (member.status() or {}).get("role") == "leader")
        target.mkdir(parents=True)
        with member.client() as client:
            session = client("RAFT.SESSION", "OPEN")
        write(member, "snapshot", session, repeated)
        code, output = run_raftkv("backup", f":{port}", target / "backup.raftkv")
        assert code == 0, output
        member.terminate()
        member.start(f"--backup-directory={directory / 'archive'}", "--backup-log-every=1s")
        wait_archived(member)
        write(member, "log", session, repeated)
        with member.client() as client:
            replies = [
                ([word.decode("latin-1") for word in argv], answer(client, argv))
                for argv in parsed(QUESTIONS) + repeated
            ]
            read = {"members": members, "keys": read_keys(client), "replies": replies}
        (target / "read.json").write_text(json.dumps(read, indent=1, sort_keys=True) + "\n", "utf-8")
        wait_archived(member)
        member.terminate()
        shutil.copytree(directory / "archive", target / "archive")
        shutil.copytree(member.data, target / "log", ignore=shutil.ignore_patterns("LOCK"))
    finally:
        member.kill()
        shutil.rmtree(directory)


if __name__ == "__main__":
    main(Path(sys.argv[1]))
