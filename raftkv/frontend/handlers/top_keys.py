"""RAFT.TOPKEYS: this member's hot and big keys. `parts/top_keys.py` finds them, and `health/top_keys.py` merges the
replies of all members."""

from typing import Final

from raftkv.commands.numbers import parse_integer
from raftkv.commands.refusals import SYNTAX, Refused
from raftkv.commands.replies import Error, Reply
from raftkv.frontend.frontend import ClientState
from raftkv.frontend.no_reply import NO_REPLY, NoReply
from raftkv.frontend.parts.top_keys import BigKeyScan, KeyName, KeySampler
from raftkv.frontend.specs import LocalSpecs

command: Final = LocalSpecs("server", in_transaction="refused")

DURATION_MS_MAX: Final = 3_600_000
COUNT_MAX: Final = 1000

NO_KEYS: Final = Error("ERR raftkv does not know the keys of this state machine")
IN_PROGRESS: Final = Error("ERR another client is sampling the keys of this member; try again when it has finished")
PERMISSIONS_CHANGED: Final = Error("ERR the permissions of this user changed during the sample; try again")


@command("raft.topkeys", -3, "admin noscript")
def top_keys(client: ClientState, argv: list[bytes]) -> Reply | NoReply:
    frontend, rights = client.frontend, client.account.rights
    machine_info = frontend.replica.machine_info
    duration_ms = _number("milliseconds", argv[1], DURATION_MS_MAX)
    count = _number("count", argv[2], COUNT_MAX)
    options = [option.upper() for option in argv[3:]]
    if options not in ([], [b"BIG"]):
        return SYNTAX
    if not machine_info.can_have_groups:
        return NO_KEYS
    if frontend.top_keys.client is not None:
        return IN_PROGRESS

    def may_read(db: int, key: bytes) -> bool:
        return rights is None or rights.may_read(db, key)

    sampler = KeySampler(frontend.commands.find, may_read)
    scan = BigKeyScan(machine_info.key_sizes(), count, may_read) if options else None
    began_ms = frontend.now_ms()
    frontend.top_keys.start(client, sampler)

    def poll() -> Reply | NoReply:
        if scan is not None:
            scan.scan_slice(frontend.meter)
        taken_ms = frontend.now_ms() - began_ms
        if taken_ms < duration_ms and not frontend.is_stopping:
            return NO_REPLY
        frontend.top_keys.stop()
        if client.account.rights is not rights:
            return PERMISSIONS_CHANGED
        return {b"duration_ms": taken_ms, b"hot": _hot(sampler, count), b"big": None if scan is None else _big(scan)}

    return client.answer_when(poll)


def _number(name: str, text: bytes, highest: int) -> int:
    number = parse_integer(text)
    if number is None or not 1 <= number <= highest:
        raise Refused(Error(f"ERR {name} must be between 1 and {highest}"))
    return number


def _described(key: KeyName) -> dict[bytes, Reply]:
    return {b"key": key.name, b"db": key.db, b"slot": key.slot}


def _hot(sampler: KeySampler, count: int) -> Reply:
    return [
        {**_described(key), b"reads": accesses - sampler.logged[key], b"writes": sampler.logged[key]}
        for key, accesses in sampler.accesses.most_common(count)
    ]


def _big(scan: BigKeyScan) -> Reply:
    keys: list[Reply] = [
        {**_described(key), b"type": type_name.encode(), b"size_bytes": size_bytes}
        for size_bytes, key, type_name in sorted(scan.largest, reverse=True)
    ]
    return {b"scanned": scan.scanned, b"complete": int(scan.is_complete), b"keys": keys}
