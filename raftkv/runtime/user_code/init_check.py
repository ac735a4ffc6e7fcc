"""Refuses to replay the log on a low-level machine whose `init` has kept data, for example in a file.

The file INITIAL has the fingerprint of the state after `init`. It is local, unlike a change digest, so that edited code
may begin with another state without making its member differ from the others.
"""

from raftkv.datadir import initial
from raftkv.errors import MemberFailed
from raftkv.machine.low_level import fingerprint_of
from raftkv.runtime.member import Member
from raftkv.storage.files import Files


def check_initial_state(member: Member) -> None:
    """Call this before the first entry is applied. Raises MemberFailed."""
    replica, data_dir = member.replica, member.settings.node.data_dir
    if replica.applied:  # a snapshot has replaced the state
        return
    present = fingerprint_of(replica.machine, replica.system_machine.options.checksum())
    stored = initial.load(Files(), data_dir)
    if present is None or present == stored:
        return
    if stored is not None and stored.code == present.code:
        raise MemberFailed(
            f"init() of the machine {replica.machine.name!r} has given another state_hash() than at the last start, so"
            " the replay would give other data. The log is intact. What to do: let init() begin with an empty state,"
            f" also if that is in a file. If the initial state has changed on purpose, delete {data_dir}/{initial.FILE}"
        )
    try:
        initial.store(Files(), data_dir, present)
    except OSError as error:
        member.log.warning("source_hash_not_stored", data_dir=data_dir, reason=str(error))
