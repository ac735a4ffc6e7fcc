"""Finds out whether a member listens where the other members cannot reach it.

Neither check refuses anything, because a proxy may forward the port. `peer.advertise` says so, and silences both.
"""

import ipaddress
import socket
from collections.abc import Mapping
from typing import Any

from raftkv.addresses import WILDCARD_HOSTS, host_of, is_on_this_machine, join_address
from raftkv.net.dialling import look_up
from raftkv.net.listeners import Listeners
from raftkv.runtime.joining.join_addresses import count_hosts
from raftkv.runtime.joining.joining import addresses_in
from raftkv.settings import PeerSettings, Settings


def listens_elsewhere(peer: PeerSettings, listed: str) -> bool:
    """Whether the peer port is certainly not at the address `listed`. Names, wildcards and port 0 prove nothing."""
    if peer.advertise or not peer.port:
        return False
    try:
        own, other = (ipaddress.ip_address(host) for host in (peer.host, host_of(listed)))
    except ValueError:
        return False
    if own.is_unspecified or other.is_unspecified:
        return False
    return own != other or not listed.endswith(f":{peer.port}")


class LoopbackCheck:
    """Warns if the peer port is bound only to loopback, although members are on other machines. All incarnations of a
    member share it, so that it warns once."""

    def __init__(self) -> None:
        self._has_warned = False

    async def run(self, settings: Settings, ports: Listeners, members: Mapping[int, str], log: Any) -> None:
        """Warn once if this member listens only on loopback, although a peer is on another machine.

        `members`: the peer addresses of all known members, including this one.
        """
        if self._has_warned or settings.peer.advertise or not all(map(is_on_this_machine, ports.peer_hosts)):
            return
        others = [address for member, address in sorted(members.items()) if member != settings.node.id]
        for address in dict.fromkeys((*others, *addresses_in(settings.cluster.join))):
            if await _is_on_another_machine(host_of(address), settings.peer.host):
                self._has_warned = True
                bound = ", ".join(join_address(host, ports.peer_port) for host in ports.peer_hosts)
                log.warning(
                    "peer_port_on_loopback",
                    bound=bound,
                    reason=f"this member listens for its peers only on loopback, where {address} cannot reach it",
                    to_do="set peer.host to an IP address of this machine that the other members can reach. If a proxy"
                    " forwards the port, set peer.advertise",
                )
                return


async def _is_on_another_machine(host: str, own_host: str) -> bool:
    """Whether any host behind this name is. A name that cannot be resolved counts as another machine, which may not
    have started yet."""
    if host == own_host or host in WILDCARD_HOSTS or is_on_this_machine(host):
        return False
    try:
        found = await look_up(host, 0)
    except OSError, UnicodeError:
        return True
    own = {address[0] for family, *_, address in found if is_on_this_machine(address[0]) or _can_bind(family, address)}
    return count_hosts([address[0] for *_, address in found], lambda ip: ip not in own) > 0


def _can_bind(family: int, address: tuple[Any, ...]) -> bool:
    """Whether this machine has the IP address. Binding a socket tells that without a packet."""
    try:
        with socket.socket(family) as probe:
            probe.bind(address)
    except OSError:
        return False
    return True
