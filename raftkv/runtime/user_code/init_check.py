"""Refuses to replay the log on a low-level machine whose `init` has kept data, for example in a file.

The file INITIAL has the fingerprint of the state after `init`. It is local, unlike a change digest, so that edited code
may begin with another state without making its member differ from the others.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Final

import msgspec

from raftkv.errors import MemberFailed
from raftkv.machine.low_level import Fingerprint, fingerprint_of
from raftkv.runtime.member import Member
from raftkv.storage.files import Files

INITIAL: Final = "INITIAL"


def check_initial_state(member: Member) -> None:
    """Call this before the first entry is applied. Raises MemberFailed."""
    replica, data_dir = member.replica, member.settings.node.data_dir
    if replica.applied:  # a snapshot has replaced the state
        return
    present, stored = fingerprint_of(replica.machine, replica.system_machine.options.checksum()), None
    with suppress(OSError, ValueError):
        stored = Files().read_json(data_dir, INITIAL, Fingerprint)
    if present is None or present == stored:
        return
    if stored is not None and stored.code == present.code:
        raise MemberFailed(
            f"init() of the machine {replica.machine.name!r} has given another state_hash() than at the last start, so"
            " the replay would give other data. The log is intact. What to do: let init() begin with an empty state,"
            f" also if that is in a file. If the initial state has changed on purpose, delete {data_dir}/{INITIAL}"
        )
    try:
        Files().replace_whole(data_dir, INITIAL, msgspec.json.encode(present) + b"\n")
    except OSError as error:
        member.log.warning("source_hash_not_stored", data_dir=data_dir, reason=str(error))
