"""How passwords are stored and checked.

CONFIG SET puts only the hash of a password into the log. So the log, snapshots and backups never contain the password
itself. The hash function (scrypt) takes about 40 ms on purpose: somebody who steals a backup cannot guess many
passwords. But a member must not spend 40 ms for each of 10,000 clients that reconnect. Therefore:

- One thread does the slow checks, one at a time. The next one is for the address that has had the fewest, so nobody
  keeps others out by trying a thousand passwords.
- After a password was right once, the member remembers a fast hash of it, with a key that never leaves this process.
  From then on, every check is answered at once.

A password from a file, a flag or an environment variable may be the password itself or such a hash.
"""

import hashlib
import hmac
import re
import threading
from collections import Counter
from collections.abc import Callable
from functools import partial
from typing import Final, Protocol

from raftkv.addresses import host_of
from raftkv.runtime import clock

COST: Final = 14
"""The binary logarithm of scrypt's N: each check takes 16 MB and about 40 ms."""

HASHES_MAX: Final = 256
"""The number of hashes to remember results for. Nearly always, only the user `default` has one."""

WRONG_MAX: Final = 1000
"""The number of wrong passwords to remember for each hash. A client that repeats a wrong password costs one slow check
only."""

_HASH: Final = re.compile(r"scrypt:(1[0-7]):([0-9a-f]{32}):([0-9a-f]{64})")


def hashed(password: bytes) -> str:
    """Return the text that stands for `password` in the log. Takes about 40 ms."""
    salt = clock.new_salt()
    return f"scrypt:{COST}:{salt.hex()}:{_scrypt(password, salt, COST).hex()}"


def for_log(requirepass: str) -> str:
    """Return a value of `client.requirepass` as the log may have it: empty, or a hash."""
    is_plain = requirepass and not is_hash(requirepass)
    return hashed(requirepass.encode("utf-8", "surrogateescape")) if is_plain else requirepass


def is_hash(text: str) -> bool:
    return _HASH.fullmatch(text) is not None


def fits(password: bytes, hash_: str) -> bool:
    """Return whether `hash_` was made from `password`. Takes about 40 ms."""
    found = _HASH.fullmatch(hash_)
    if found is None:
        return False
    cost, salt, key = found.groups()
    return hmac.compare_digest(_scrypt(password, bytes.fromhex(salt), int(cost)), bytes.fromhex(key))


def _scrypt(password: bytes, salt: bytes, cost: int) -> bytes:
    return hashlib.scrypt(password, salt=salt, n=1 << cost, r=8, p=1, maxmem=2048 << cost, dklen=32)


ADDRESSES_MAX: Final = 10_000
"""For how many addresses of clients the checks are counted."""


class Asker(Protocol):
    """A client that wants to log in."""

    address: str
    closed: bool


class _Verdicts:
    """The results of earlier checks against one hash. The keys are fast hashes of passwords."""

    def __init__(self) -> None:
        self.right: bytes | None = None
        self.wrong: dict[bytes, None] = {}

    def of(self, seen: bytes) -> bool | None:
        """Return whether a password is right. None: it was not checked yet."""
        if self.right is not None:
            return hmac.compare_digest(seen, self.right)
        return False if seen in self.wrong else None


class PasswordCheck:
    """Checks passwords. `run` does the slow checks in a thread."""

    def __init__(self) -> None:
        self.run: Callable[[Callable[[], None]], None] = _in_thread
        self._key = clock.new_salt()
        self._verdicts: dict[str, _Verdicts] = {}
        """Hash -> the results for it. The hash that was asked for last is at the end."""

        self._waiting: dict[str, dict[tuple[str, bytes], tuple[Asker | None, bytes]]] = {}
        """Address of clients, without the port -> (hash, fast hash of a password) -> the client that asked first, and
        the password."""

        self._checks: Counter[str] = Counter()
        """Address of clients, without the port -> how many slow checks they have had."""

        self._is_checking = False

    def is_right(self, password: bytes, wanted: str, asker: Asker | None = None) -> bool | None:
        """Return whether `password` is the `wanted` one. None means that a thread is checking: ask again in a moment.
        If the client `asker` closes its connection, the slow check is left out."""
        if not is_hash(wanted):
            return hmac.compare_digest(password, wanted.encode("utf-8", "surrogateescape"))
        verdicts = self._verdicts[wanted] = self._verdicts.pop(wanted, _Verdicts())
        if len(self._verdicts) > HASHES_MAX:
            del self._verdicts[next(iter(self._verdicts))]
        seen = hmac.digest(self._key, password, "sha256")
        if verdicts.of(seen) is None:
            self._waiting.setdefault(_host_of(asker), {}).setdefault((wanted, seen), (asker, password))
            self._check_next()
        return verdicts.of(seen)

    def _check_next(self) -> None:
        """Begin the next slow check that is still needed. Thousands of clients may wait, so this must not look at each
        of them."""
        while self._waiting and not self._is_checking:
            host = min(self._waiting, key=self._checks.__getitem__)
            asked = self._waiting[host]
            hash_, seen = next(iter(asked))
            asker, password = asked.pop((hash_, seen))
            if not asked:
                del self._waiting[host]
            verdicts = self._verdicts.get(hash_)
            if verdicts is None or verdicts.of(seen) is not None or (asker is not None and asker.closed):
                continue
            if len(self._checks) >= ADDRESSES_MAX:
                self._checks.clear()
            self._checks[host] += 1
            self._is_checking = True
            try:
                self.run(partial(self._check, password, seen, hash_, verdicts))
            except RuntimeError:  # no thread can be started now; the client asks again
                self._is_checking = False
            return

    def _check(self, password: bytes, seen: bytes, hash_: str, verdicts: _Verdicts) -> None:
        """Do one slow check. Runs in the thread."""
        try:
            if fits(password, hash_):
                verdicts.right = seen
            else:
                if len(verdicts.wrong) >= WRONG_MAX:
                    verdicts.wrong.pop(next(iter(verdicts.wrong)))
                verdicts.wrong[seen] = None
        finally:
            self._is_checking = False


def _host_of(asker: Asker | None) -> str:
    return "" if asker is None else host_of(asker.address)


def _in_thread(work: Callable[[], None]) -> None:
    threading.Thread(target=work, name="password", daemon=True).start()
