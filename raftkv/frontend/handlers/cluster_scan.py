"""CLUSTERSCAN: SCAN for clients of Redis Cluster. It goes through one range of slots after the other.

A cursor is ``<number of the slots behind the range>-{<tag>}-<cursor of SCAN>``. The tag has its first slot,
so the client sends the cursor to the group that has this slot.

All groups have their keys in the same order. So after a move, the new owner of the first slot goes on with the same
cursor of SCAN. It ends the range before the first slot that it lacks, and the next range begins there. A move hides no
key, but some may come twice.
"""

import re
from typing import Final

from raftkv.commands.command import READ
from raftkv.commands.failures import CURSOR_MOVING
from raftkv.commands.keys import SLOTS, hash_slot, tag_of
from raftkv.commands.refusals import SYNTAX, Refused
from raftkv.commands.replies import Error, Reply
from raftkv.frontend.access import moved_to_owner
from raftkv.frontend.cluster_view import NO_CLUSTER, is_cluster
from raftkv.frontend.frontend import ClientState
from raftkv.frontend.handlers.cluster_keys import slot_in
from raftkv.frontend.no_reply import ForMachine, NoReply
from raftkv.frontend.shards import DATABASE, own_slots
from raftkv.frontend.specs import LocalSpecs
from raftkv.machine.envelope import Envelope
from raftkv.redis.handlers.arguments import integer, option_pairs
from raftkv.wire.resp_values import value_of

command: Final = LocalSpecs("cluster")

_CURSOR: Final = re.compile(rb"0|([0-9]{1,5})-\{([^}]+)\}-([0-9]{1,20})")
_COUNT_MAX: Final = 10_000

INVALID_CURSOR: Final = Error("ERR Invalid cursor")


@command("clusterscan", -2, "readonly", acl="keyspace", keys="not_key", in_transaction="refused")
def cluster_scan(client: ClientState, argv: list[bytes]) -> Reply | NoReply:
    frontend = client.frontend
    if not is_cluster(frontend):
        return NO_CLUSTER
    cursor = _CURSOR.fullmatch(argv[1])
    if cursor is None:
        return INVALID_CURSOR
    options, only = _read_options(argv[2:])
    first, last = hash_slot(cursor[2] or b""), SLOTS - 1 - int(cursor[1] or 0)
    if last < first:
        return INVALID_CURSOR
    if only is not None:
        first = last = only
    if b"scan" not in frontend.replica.machine_info.commands:
        return [b"0", []]
    groups, position = frontend.replica.groups, cursor[3] or b"0"
    table = groups.table
    if client.db == DATABASE:
        end = next((end for begin, end in own_slots(frontend) if begin <= first <= end), None)
        if end is None and argv[1] == b"0":  # a client may send this cursor to any member
            return [_cursor(first, last, position), []]
        if end is None:
            return moved_to_owner(frontend, first) or CURSOR_MOVING
        last = min(last, end)

    def translate(reply: Reply) -> Reply:
        page = value_of(reply)
        if not isinstance(page, list):
            return reply
        if groups.table is not table:  # keys may have left before the scan
            return [_cursor(first, last, position), []]
        keys: list[Reply] = [key for key in page[1] if first <= hash_slot(key) <= last]
        if page[0] != b"0":
            return [_cursor(first, last, page[0]), keys]
        return [b"0" if only is not None or last == SLOTS - 1 else _cursor(last + 1, SLOTS - 1, b"0"), keys]

    scan = [b"SCAN", position, *options]
    owner = groups.owner_of(DATABASE)
    has_whole_range = client.db == DATABASE and owner.is_sharded and not owner.prefixes  # prefixes put a slot anywhere
    envelope = Envelope(scan, shard=groups.number if has_whole_range else None)
    return ForMachine(READ, envelope.encode(), translate, frontend.replica.keys.cost_of(scan, client.db) or 0)


def _read_options(args: list[bytes]) -> tuple[list[bytes], int | None]:
    """Return the options for SCAN, and the SLOT. Raises Refused."""
    options, slot = [], None
    for option, value in option_pairs(args, b"MATCH", b"COUNT", b"TYPE", b"SLOT"):
        if option == b"COUNT":
            if (count := integer(value)) < 1:
                raise Refused(SYNTAX)
            options += [option, b"%d" % min(count, _COUNT_MAX)]
        elif option != b"SLOT":
            options += [option, value]
        elif slot is None:
            slot = slot_in(value)
        else:
            raise Refused(Error("ERR SLOT option can only be specified once"))
    return options, slot


def _cursor(first: int, last: int, position: bytes) -> bytes:
    return b"%d-{%b}-%b" % (SLOTS - 1 - last, tag_of(first), position)
