"""Chooses the client address that a member advertises. It is never a wildcard, which clients would take for their own
machine."""

from raftkv.addresses import WILDCARD_HOSTS, host_of, is_ip_address, is_on_this_machine, join_address
from raftkv.settings import Settings


def advertised_address(settings: Settings, peer_address: str, *, needs_password: bool) -> str:
    """A wildcard gives way to the host of the peer address if the client port serves it, and otherwise to loopback."""
    client = settings.client
    if client.advertise or client.host not in WILDCARD_HOSTS:
        return client.address
    host = host_of(peer_address)
    # A name has the IP version on which the peer port listens.
    peer_ip = host if is_ip_address(host) else settings.peer.host
    has_other_version = client.host != "*" and is_ip_address(peer_ip) and (":" in peer_ip) != (":" in client.host)
    is_denied = client.protected_mode and not needs_password and not is_on_this_machine(host)
    if host in WILDCARD_HOSTS or has_other_version or is_denied:
        host = "::1" if client.host == "::" else "127.0.0.1"
    return join_address(host, client.port)
