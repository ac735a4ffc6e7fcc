"""The directives that `raftkv-server` refuses, because ignoring them would silently weaken or change the service."""

import hashlib
import re
from collections.abc import Mapping
from typing import Final, NamedTuple

from raftkv.cli.redis_server.directives import Directive
from raftkv.frontend.handlers.unused_names import PROMISES


class MissingFeature(NamedTuple):
    """A feature of Redis that raftkv lacks. `accepted`: the values that do not ask for it."""

    reason: str
    accepted: tuple[str, ...] = ()


HIDE_USER_DATA: Final = "hide-user-data-from-log"
"""Valkey's stock file says yes. So the directive is listed as having no effect, although CONFIG SET refuses it."""

_OLD_LUA: Final = MissingFeature("scripts have no getfenv, setfenv or newproxy. Remove this directive", ("no",))
_USERS: Final = MissingFeature(
    "users are replicated, and a file does not replace them at each start. Create them with ACL SETUSER, or use"
    " client-users-file, whose changed lines apply at a start",
    ("",),
)
_REPLICA: Final = MissingFeature(
    "a member cannot be the replica of a server. Add it to a cluster with cluster-join, or copy the data of a Redis"
    " with `raftkv import`",
    ("", "no one"),
)
UNSUPPORTED: Final[Mapping[str, MissingFeature]] = {
    **{
        name: MissingFeature(f"{reason}. Remove this directive", (only,))
        for name, (only, reason) in PROMISES.items()
        if name != HIDE_USER_DATA
    },
    "aclfile": _USERS,
    "client-default-resp": MissingFeature(
        "connections begin in RESP2. Remove this directive, and send HELLO 3", ("2",)
    ),
    "cluster-enabled": MissingFeature(
        "raftkv has no cluster bus. Remove this directive. For clients in cluster mode, set client-routing redirect"
        " and client-advertise",
        ("no",),
    ),
    "daemonize": MissingFeature("raftkv runs in the foreground. Add --daemonize no", ("no",)),
    "loadmodule": MissingFeature("raftkv loads no Redis modules. Remove this directive: JSON and search are built in"),
    "lua-enable-deprecated-api": _OLD_LUA,
    "lua-enable-insecure-api": _OLD_LUA,
    "rdma-port": MissingFeature("raftkv serves only TCP. Remove this directive, and connect to the port", ("0",)),
    "rename-command": MissingFeature(
        "commands keep their names. Remove this directive, and forbid the command with ACL SETUSER default -COMMAND"
    ),
    "replicaof": _REPLICA,
    "role": MissingFeature("users have no roles. Remove this directive, and give each user its rules with ACL SETUSER"),
    "sentinel": MissingFeature("members elect their leader, and answer Sentinel clients. Remove the sentinels"),
    "slaveof": _REPLICA,
    "supervised": MissingFeature(
        "raftkv does not notify a service manager. Add --supervised no, and use Type=simple with systemd",
        ("no", "auto"),
    ),
    "tls-port": MissingFeature(
        "TLS uses the ordinary port. Remove this directive, and set port and tls-clients required", ("0",)
    ),
    "unixsocket": MissingFeature("raftkv has no Unix socket. Remove this directive, and connect to the port", ("",)),
}

_REWRITTEN_USER: Final = re.compile(
    r"default on (sanitize-payload )?(?P<password>nopass|#[0-9a-f]{64}) (sanitize-payload )?~\* &\* (alldbs )?\+@all"
)
"""The line that CONFIG REWRITE adds, as each version of Redis and Valkey spells it."""


def check_user(directive: Directive, requirepass: str) -> None:
    """Raise BadDirective unless this `user` line only repeats `requirepass`."""
    line = _REWRITTEN_USER.fullmatch(directive.text())
    if line is None:
        raise directive.wrong(_USERS.reason)
    digest = hashlib.sha256(requirepass.encode("utf-8", "surrogateescape")).hexdigest()
    if line["password"] != (f"#{digest}" if requirepass else "nopass"):
        raise directive.wrong("contradicts requirepass. Remove this line, and give any password with requirepass")
