"""Translates Redis's `bind` into the addresses on which a member listens. They are never more than it asks for."""

from __future__ import annotations

from typing import Final

from raftkv.frontend.handlers.config_values import BadValue
from raftkv.settings import OPTIONAL_HOST, is_on_this_machine

_WILDCARDS: Final = {"*": "0.0.0.0", "::*": "::"}
"""In Redis, "*" means only IPv4. In `client.host`, it includes IPv6."""


def hosts_of(text: str) -> tuple[str, tuple[str, ...]]:
    """Return `client.host` and `RedisConf.more_hosts`. Raises BadValue."""
    # `client.host` must exist, so prefer a required address, and then IPv4.
    given = sorted(text.split(), key=lambda each: (each.startswith(OPTIONAL_HOST), ":" in each))
    hosts = [each.removeprefix(OPTIONAL_HOST) for each in given]
    hosts = [_WILDCARDS.get(host, host) for host in hosts]
    if set(hosts) == set(_WILDCARDS.values()):
        return "*", ()
    if len(hosts) == 1 or (hosts and all(map(is_on_this_machine, hosts))):
        return hosts[0], tuple(given[1:])
    raise BadValue("give a wildcard, one address, or several loopback addresses")
