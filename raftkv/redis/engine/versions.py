"""The versions of the Redis machine, and what each of them brought.

A cluster uses a version when all members have it (`group/system/versions.py`). Entries of older logs are applied as
they were the first time, so code that changes what an entry does asks `Context.version` first.
"""

from __future__ import annotations

from typing import Final

LIMITED_SINCE: Final = 2
"""Writes have limits (`limits.py`)."""

SCRIPTS_SINCE: Final = 3
"""Scripts and functions."""

WAITING_SINCE: Final = 4
"""Clients can wait for keys. Keys can be evicted. Notifications about keys are a shared setting."""

STREAMS_SINCE: Final = 5
"""Streams."""

NEWER_PAYLOADS_SINCE: Final = 6
"""RESTORE reads payloads of Redis 7.2 and later."""

BOUNDED_DELIVERY_SINCE: Final = 6
"""XREADGROUP and XAUTOCLAIM return a limited number of entries at a time."""

ALL_KEYS_SINCE: Final = 7
"""The rights of a script's user hold also for keys that Redis overlooks (`Rights.denial`)."""

HIGHEST_IDS_SINCE: Final = 7
"""RESTORE reads streams with the highest IDs."""

COUNTED_DRAWS_SINCE: Final = 8
"""RANDOMKEY in a script counts how many keys it looks at."""

WIDE_NODES_SINCE: Final = 8
"""RESTORE reads streams in which the times of two neighbours are more than 2**63 milliseconds apart."""

NEWER_SCRIPTS_SINCE: Final = 8
"""Long strings that a script reads take the same steps on all members. More calls may be inside each other, and `for`
accepts the limit -inf."""

COPIES_COUNT_SINCE: Final = 8
"""Copies of lists, and long texts of `redis.error_reply`, count as work."""

STABLE_ORDER_SINCE: Final = 9
"""GEOSEARCHSTORE with COUNT orders places at the same distance as Redis does only if there are few places."""

EXACT_ARGUMENTS_SINCE: Final = 9
"""XGROUP refuses options that are given twice. GET of BITFIELD may begin at the last bits of the longest string.
FUNCTION FLUSH and FUNCTION RESTORE refuse too many words with the text of Redis, which a session may keep."""

LISTED_DRAWS_SINCE: Final = 9
"""SPOP lists the members of a set to draw many of them."""

NAMES_ALONE_SINCE: Final = 9
"""Ranges of names in sorted sets look at the names alone, also if the scores differ."""

SORTED_FOR_SCRIPTS_SINCE: Final = 9
"""A script gets the members of a set in order from SORT, also with BY nosort."""

GROUPS_COUNT_SINCE: Final = 9
"""The groups of a stream, and the consumers of a group, count as work for commands that look at all of them."""

LONG_MEMBERS_COUNT_SINCE: Final = 9
"""Commands count the bytes of long members as work: SORT, PFADD, DUMP, those that store a sorted set, and KEYS and SCAN
with patterns that take long."""

RESTORED_MEMBERS_COUNT_SINCE: Final = 9
"""RESTORE counts the members in a payload as work. A compressed payload may have many more members than bytes."""

SHORT_NODES_SINCE: Final = 9
"""RESTORE cuts very long nodes of a stream."""

LONG_PAGES_COUNT_SINCE: Final = 10
"""SCAN, HSCAN, SSCAN and ZSCAN count names beyond COUNT as work."""

UNPACKED_BYTES_COUNT_SINCE: Final = 10
"""RESTORE and FUNCTION RESTORE count the bytes of compressed strings as work."""

LIBRARY_CODE_COUNTS_SINCE: Final = 10
"""FUNCTION LOAD and FUNCTION RESTORE count the steps of the library's own code as work."""

LONG_NUMBERS_COUNT_SINCE: Final = 10
"""INCRBYFLOAT and HINCRBYFLOAT count the digits of long results as work."""

CLEAR_ENDING_SINCE: Final = 10
"""The error of a script that was ended at its limit is a clear sentence. A session may keep this reply."""

EMPTIED_STREAMS_SINCE: Final = 10
"""RESTORE reads streams in which XTRIM of Redis has left nodes without entries, and streams that were empty when Redis
was upgraded to version 7."""

NEWEST_PAYLOADS_SINCE: Final = 11
"""RESTORE reads payloads of Redis 8.6 and later, and of Valkey 9."""

DATABASES_COUNT_SINCE: Final = 11
"""FLUSHALL counts the databases as work."""

COUNTED_STREAMS_SINCE: Final = 11
"""RESTORE counts the entries of a stream itself. Some versions of Redis have written wrong numbers."""

MEASURED_STEPS_SINCE: Final = 11
"""The steps of a script follow the time that its operations take. Scripts have all of Lua (`Rules.is_complete`)."""

DRAWN_PLACES_SINCE: Final = 11
"""SPOP draws a place in the order in which the members were added, also in large sets."""

PUT_OFF_SINCE: Final = 11
"""An entry that is much work puts off its last commands."""

NEWEST: Final = 11
