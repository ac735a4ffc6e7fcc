"""Translates Redis's `bind` into the addresses on which a member listens. They are never more than it asks for."""

from typing import Final

from raftkv.addresses import is_on_this_machine
from raftkv.frontend.handlers.config_values import BadValue
from raftkv.settings import OPTIONAL_HOST

_WILDCARDS: Final = {"*": "0.0.0.0", "::*": "::"}
"""In Redis, "*" means only IPv4. In `client.host`, it includes IPv6."""


def hosts_of(text: str) -> tuple[str, tuple[str, ...]]:
    """Return `client.host` and `RedisConf.more_hosts`. Raises BadValue."""
    given = sorted(text.split(), key=_rank)
    hosts = [_host(each) for each in given]
    if set(hosts) == set(_WILDCARDS.values()):
        return "*", ()
    if hosts and all(map(is_on_this_machine, hosts[1:])):
        return hosts[0], tuple(given[1:])
    raise BadValue("give both wildcards, or one address or wildcard and any loopback addresses")


def _host(address: str) -> str:
    host = address.removeprefix(OPTIONAL_HOST)
    return _WILDCARDS.get(host, host)


def _rank(address: str) -> tuple[bool, bool, bool]:
    """The lowest becomes `client.host`. Protected mode looks only there, so an address that other machines can reach
    comes first. It must exist, so a required address comes next, and then IPv4."""
    return is_on_this_machine(_host(address)), address.startswith(OPTIONAL_HOST), ":" in address
