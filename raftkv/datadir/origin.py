"""How the cluster began: its id and its first members. Both are the same on every member and never change.

The first members take both from their settings. A member that joined later (`cluster.join`), or whose data came from a
backup, cannot know them from its settings. So they are kept in the file CLUSTER of the data directory. This file does
not say who is a member today; that is in the log.

The id is a hash of the cluster's name and its first members. Members that were started with other lists, or under
another name, get another id and refuse each other in the handshake. A data directory refuses to serve a cluster with
another id. A member that begins a cluster alone has nobody to agree with, so its cluster gets a random id
(`server/planning.py`).
"""

import hashlib
from collections.abc import Mapping

import msgspec

from raftkv.addresses import FIRST_GROUP
from raftkv.errors import StorageCorrupt
from raftkv.raft.membership import Membership
from raftkv.settings import Settings
from raftkv.storage.files import Files

FILE = "CLUSTER"


class ClusterOrigin(msgspec.Struct, frozen=True):
    """The id and the first members of a cluster.

    `members`: id -> peer address. `name`: the setting cluster.name from which the id was made; empty when it is not
    known.
    """

    cluster_id: str
    members: dict[int, str]
    name: str = ""
    began_empty: int | None = None
    """Id of the member that came here with an empty directory when the cluster already existed
    (`runtime/joining/joining.py`). If this member was one of the first members and has lost its data, it gets no vote
    from being a first member. Otherwise the only founder of a cluster that has grown would elect itself, and would
    acknowledge writes that no other member has."""

    history: str = ""
    """`SystemState.history` in hex, for the time when log and snapshots cannot be read. Only with `node.id = auto`."""

    group: int = FIRST_GROUP
    first_cluster_id: str = ""
    """In another group than 1, all other fields are about this group, and this is the `cluster_id` of group 1."""

    is_unlisted: bool = False
    """This member begins its group, and does not know yet whether the cluster's list has it
    (`runtime/joining/joining.py`). The mark goes when the log is there, so a member with the mark has never voted."""


_ABOUT_GROUPS = ("group", "first_cluster_id", "is_unlisted")


def first_membership(members: Mapping[int, str], *, began_empty: int | None) -> Membership:
    """Return the voters at the beginning of the log. A member that began empty is never one of them."""
    return Membership.founding({member: address for member, address in members.items() if member != began_empty})


def origin_from_settings(settings: Settings) -> ClusterOrigin:
    members = settings.cluster.members
    return ClusterOrigin(cluster_id(settings.cluster.name, members), dict(members), settings.cluster.name)


def load(files: Files, data_dir: str) -> ClusterOrigin | None:
    """Read the file CLUSTER. None: there is none. Raises StorageCorrupt."""
    try:
        return files.read_json(data_dir, FILE, ClusterOrigin)
    except ValueError as error:
        problem = f"{data_dir}/{FILE}: unreadable ({error})"
        raise StorageCorrupt(f"{problem}. What to do: copy it from another member.") from error


def store(files: Files, data_dir: str, origin: ClusterOrigin) -> None:
    """Write the file CLUSTER. It is durable on return. Raises OSError."""
    files.make_directory(data_dir)
    fields = msgspec.structs.asdict(origin)
    if origin.group == FIRST_GROUP:
        fields = {name: value for name, value in fields.items() if name not in _ABOUT_GROUPS}
    files.replace_whole(data_dir, FILE, msgspec.json.encode(fields) + b"\n")


def store_if_new(files: Files, data_dir: str, origin: ClusterOrigin) -> None:
    """Write the file CLUSTER unless there is one without the mark `is_unlisted`. From then on the directory belongs
    to this cluster, whatever the settings say."""
    found = load(files, data_dir)
    if found is None or found.is_unlisted:
        store(files, data_dir, origin)


def give_up_unlisted(files: Files, data_dir: str) -> None:
    """Remove the file CLUSTER if it has the mark `is_unlisted`. Raises OSError and StorageCorrupt."""
    if (found := load(files, data_dir)) is not None and found.is_unlisted:
        files.unlink(f"{data_dir}/{FILE}")


def note_history(files: Files, data_dir: str, history: str) -> None:
    """Add the history to the file CLUSTER. Raises OSError and StorageCorrupt."""
    found = load(files, data_dir)
    if found is not None and found.history != history:
        store(files, data_dir, msgspec.structs.replace(found, history=history))


def choose_origin(settings: Settings, found: ClusterOrigin | None) -> ClusterOrigin | None:
    """Choose between the origin that the settings describe and the one `found` in the data directory. Returns None when
    the members in `cluster.join` must be asked.

    If the settings name other first members than the directory, the settings win. Then the log refuses to open, because
    it belongs to another cluster, and the operator sees the mistake. With `cluster.join`, the settings describe no
    origin, so the name does not count.
    """
    members: Mapping[int, str] = settings.cluster.members
    is_alone = list(members) == [settings.node.id]
    is_same = found is not None and found.name in ("", settings.cluster.name)
    if settings.cluster.join or (found is not None and is_same and (is_alone or members == found.members)):
        return found
    return origin_from_settings(settings)


def cluster_id(name: str, members: Mapping[int, str]) -> str:
    """Return the cluster's id: 16 hex digits, the same on all its members, and different for every other cluster."""
    text = "\n".join([name, *(f"{member_id}={address}" for member_id, address in sorted(members.items()))])
    return hashlib.sha256(text.encode()).hexdigest()[:16]
