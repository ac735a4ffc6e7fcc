"""Who a member is, and to which cluster it belongs."""

import msgspec

from raftkv.addresses import FIRST_GROUP
from raftkv.datadir.origin import first_membership
from raftkv.datadir.secret import Secret
from raftkv.raft.membership import Membership
from raftkv.wire.peer import PROTOCOL_VERSION, PROTOCOL_VERSION_OLDEST, Hello


class MemberIdentity(msgspec.Struct, frozen=True):
    """How this process introduces itself to other members. `members` are the ones that the cluster began with."""

    cluster_id: str
    member_id: int
    instance: int
    members: dict[int, str]
    peer_address: str
    client_address: str
    machine_version: int = 1
    machine: str = ""
    cluster_name: str = ""
    """The name from which the cluster's id was made, if this member knows it."""

    began_empty: bool = False
    group: int = FIRST_GROUP
    first_cluster_id: str = ""
    """See `ClusterOrigin` for these three."""

    token: int = 0
    """That of the data directory (`raft/directories.py`). 0: it has none."""

    secret: Secret | None = None
    """None: the network is trusted."""

    @property
    def founders(self) -> Membership:
        """Return the voters at the beginning of the log, as far as this member knows them."""
        return first_membership(self.members, began_empty=self.member_id if self.began_empty else None)

    def hello(self) -> Hello:
        return Hello(
            PROTOCOL_VERSION,
            self.cluster_id,
            self.member_id,
            self.instance,
            self.peer_address,
            self.client_address,
            self.members,
            self.machine_version,
            PROTOCOL_VERSION_OLDEST,
            machine=self.machine,
            group=self.group,
            first_cluster_id=self.first_cluster_id,
            token=self.token,
        )
