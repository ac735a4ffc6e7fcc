"""The secret that all members of a cluster share. A member proves that it knows the secret, but never sends it.

`find` decides where the secret comes from. The setting `peer.secret_file` names a file that an operator has made.
Without this setting, and when only processes on this machine can reach the members, all members of one user share a
file in the user's home directory; the first member creates it. So a cluster for trying out needs no settings, and other
users of the machine still cannot join.

During a rotation, a member also accepts proofs of the secret in `peer.accepted_secret_file`.
"""

import errno
import hmac
import os
from collections.abc import Callable, Iterator
from typing import Any, Final

from raftkv.addresses import host_of, is_on_this_machine, split_address
from raftkv.errors import ConfigError
from raftkv.settings import Settings
from raftkv.storage import text_files
from raftkv.storage.files import Files
from raftkv.wording import counted

LENGTH_MIN: Final = 32
"""Whoever listens at a member's address receives proofs, and can test guesses of the secret against them. A long secret
cannot be guessed."""

LENGTH_MAX: Final = 4096
FORBIDDEN_PERMISSIONS: Final = 0o027
"""A secret file must not give these permissions: any for other users, and writing for the group."""

WHAT_TO_SET: Final = (
    "set peer.secret_file to the same secret on all members (raftkv secret FILE makes one), or peer.trust_network ="
    " true where only members can reach the peer port; or use certificates (tls.members)"
)


class Secret:
    __slots__ = ("_accepted_keys", "_key")

    def __init__(self, key: bytes, accepted_key: bytes | None = None) -> None:
        self._key = key
        self._accepted_keys = (key,) if accepted_key is None else (key, accepted_key)

    def prove(self, text: bytes) -> bytes:
        """Return the proof for `text`. Only a member with the same secret can make it."""
        return _proof(self._key, text)

    def is_proof(self, proof: bytes, text: bytes) -> bool:
        """Return whether `proof` was made for `text` with a secret that this member accepts."""
        return any(hmac.compare_digest(proof, _proof(key, text)) for key in self._accepted_keys)


def _proof(key: bytes, text: bytes) -> bytes:
    return hmac.digest(key, text, "sha256")


def find(settings: Settings, new_secret: Callable[[], str], log: Any, files: Files | None = None) -> Secret | None:
    """Return this member's secret. None: the setting `peer.trust_network` allows every connection, or certificates are
    the proof (`tls.members`). `new_secret` makes a random secret. Raises ConfigError."""
    files = files or Files()
    named = named_by(settings, files)
    if named is not None or _needs_none(settings):
        return named
    path = _path_for_user()
    try:
        return _of_user(files, path, new_secret)
    except ConfigError as error:
        if len(settings.cluster.members) > 1 or settings.cluster.join:
            raise
        # A single member shares the secret with nobody. In a container, the disk may be read-only or have fixed modes,
        # and Kubernetes' fsGroup makes all files writable for the group at each mount.
        reason = error.__cause__.strerror if isinstance(error.__cause__, OSError) else error.reason
        log.warning("no_secret_for_others", path=path, reason=reason, to_let_members_join=WHAT_TO_SET)
        return Secret(new_secret().encode())


def _of_user(files: Files, path: str, new_secret: Callable[[], str]) -> Secret:
    """Load the secret that the members of this user share, and create it if necessary. Raises ConfigError."""
    try:
        if not os.path.isabs(path):
            raise FileNotFoundError(errno.ENOENT, "this user has no home directory", path)
        make(files, path, new_secret)
    except FileExistsError:
        pass
    except OSError as error:
        reason = f"the members of this user cannot share a secret in {path} ({error.strerror}): {WHAT_TO_SET}"
        raise ConfigError("settings", "peer.secret_file", "", reason) from error
    return Secret(_load(files, "peer.secret_file", path))


def named_by(settings: Settings, files: Files | None = None) -> Secret | None:
    """Return the secret that the settings name. Raises ConfigError if it is wrong, or if members need one and have
    none."""
    files, peer = files or Files(), settings.peer
    if peer.secret_file:
        key = _load(files, "peer.secret_file", peer.secret_file)
        if not peer.accepted_secret_file:
            return Secret(key)
        return Secret(key, _load(files, "peer.accepted_secret_file", peer.accepted_secret_file))
    if peer.accepted_secret_file:
        reason = "is a second secret, so set peer.secret_file, too"
        raise ConfigError("settings", "peer.accepted_secret_file", peer.accepted_secret_file, reason)
    if _needs_none(settings):
        return None
    for name, host in _hosts(settings):
        if not is_on_this_machine(host):
            reason = f"other machines can reach the members ({name}: {host}), so they need a secret: {WHAT_TO_SET}"
            raise ConfigError("settings", "peer.secret_file", "", reason)
    return None


def _needs_none(settings: Settings) -> bool:
    return settings.peer.trust_network or settings.tls.members == "required"


def make(files: Files, path: str, new_secret: Callable[[], str]) -> None:
    """Write a new secret to a file that only this user can read. When several processes do this at the same moment, one
    succeeds, and the others get FileExistsError. The file is complete as soon as it exists. Raises OSError."""
    directory, name = os.path.split(os.path.abspath(path))
    if name in files.list(directory):
        raise FileExistsError(errno.EEXIST, "the file exists already", path)
    files.make_directory(directory)
    temporary = f"{path}.{new_secret()[:16]}.tmp"
    fd = files.create_private(temporary)
    try:
        files.pwritev(fd, [new_secret().encode() + b"\n"], 0)
        files.fdatasync(fd)
        files.link(temporary, path)
    finally:
        files.close(fd)
        files.unlink(temporary)
    files.fsync_directory(directory)


def _load(files: Files, setting: str, path: str) -> bytes:
    def wrong(reason: str) -> ConfigError:
        return ConfigError("settings", setting, path, reason)

    try:
        permissions, text = files.permissions(path), text_files.read(path, files).strip()
        is_mounted = files.is_read_only(path)  # as a container's secrets are. `file_modes.py` warns of their mode
    except PermissionError as error:
        raise wrong("the user of this member may not read it: chown it to this user") from error
    except OSError as error:
        raise wrong(f"cannot be read: {error.strerror}; raftkv secret FILE makes a secret") from error
    if permissions & FORBIDDEN_PERMISSIONS and not is_mounted:
        raise wrong(f"other users can read or change it (mode {permissions:o}): chmod 600, and make a new secret")
    if not LENGTH_MIN <= len(text) <= LENGTH_MAX:
        raise wrong(
            f"holds {counted(len(text), 'character')}, not {LENGTH_MIN} to {LENGTH_MAX};"
            " raftkv secret FILE makes a secret"
        )
    return text


def _hosts(settings: Settings) -> Iterator[tuple[str, str]]:
    """Yield (setting, host) for each address at which members listen."""
    yield "peer.host", settings.peer.host
    if settings.peer.advertise:
        yield "peer.advertise", split_address(settings.peer.advertise)[0]
    for address in settings.cluster.members.values():
        yield "cluster.members", host_of(address)


def _path_for_user() -> str:
    """Return the path of the user's secret, in the directory for program state (XDG_STATE_HOME)."""
    directory = os.environ.get("XDG_STATE_HOME", "")
    if not os.path.isabs(directory):
        directory = os.path.join(os.path.expanduser("~"), ".local", "state")
    return os.path.join(directory, "raftkv", "peer-secret")
