"""Refuses to replay the log of a `StateMachine` with changed code, unless change digests will check the result.

The file SOURCE has the hash of the code that executed the entries after the newest snapshot.
"""

from raftkv.datadir import source
from raftkv.errors import HOW_TO_DEPLOY, WrongMachine
from raftkv.machine.declared.machine import Machine
from raftkv.machine.low_level import is_low_level
from raftkv.machine.user_code import UserCode, class_of, is_custom
from raftkv.runtime.member import Member
from raftkv.storage.files import Files


def check_source(member: Member, code: UserCode, executed: int) -> None:
    """Compare the code's hash with the stored one, and store it unless the change is refused.

    `executed`: the last entry that an earlier incarnation has applied. Raises WrongMachine.
    """
    replica, data_dir = member.replica, member.settings.node.data_dir
    if not is_custom(replica.machine) or issubclass(class_of(replica.machine), Machine):
        return
    stored = source.load(Files(), data_dir)
    if stored == code.full_hash:
        return
    is_changed = stored not in (None, code.source_hash)  # a release before 0.17.0 has stored the latter
    if is_changed and replica.snapshots.newest_index < executed and not _has_digests(member):
        _require_acceptance(member, executed)
    try:
        source.store(Files(), data_dir, code.full_hash)
    except OSError as error:
        member.log.warning("source_hash_not_stored", data_dir=data_dir, reason=str(error))


def _has_digests(member: Member) -> bool:
    """Whether the machine calls `record_change`. Those of a Redis machine may all come from extensions."""
    replica = member.replica
    return is_low_level(replica.machine) and bool(replica.recorder.replay_end or replica.state.changes.value)


def _require_acceptance(member: Member, executed: int) -> None:
    if member.settings.machine.accept_replay != executed:
        first = member.replica.snapshots.newest_index + 1
        raise WrongMachine(
            f"other source code, so replaying the entries {first} to {executed} may change acknowledged data",
            f"if the writes behave the same, start this member with --machine-accept-replay {executed}. Otherwise start"
            f" the previous code. Then {HOW_TO_DEPLOY}. See docs/guides/changing-code.md#low-level-state-machines",
        )
    member.log.warning("replay_accepted", index=executed, commands=[])
