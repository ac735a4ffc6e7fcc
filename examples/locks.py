"""A lock service. Each lock ends after a time, and each holder gets a fencing token.

raftkv dev --temp --machine examples.locks:Locks
redis-cli -p 7001 lock.acquire printer alice TTL_MS 10000      -> 1, the token
redis-cli -p 7001 lock.acquire printer bob TTL_MS 10000        -> HELD by alice
redis-cli -p 7001 lock.release printer 1

Why tokens are needed: a lock with a time limit is not safe alone. Its holder may be stopped, by a pause or a slow
network, until the lock has ended and someone else has it. Then the first holder goes on, and does not know that it has
lost the lock. So each new holder gets a higher token, and sends the token with every write. The storage that the lock
protects refuses a token that is lower than the highest one it has seen:

    alice   acquires, token 33 ... is stopped .............................. writes with 33: refused
    bob                            (the lock ends) acquires, token 34, writes with 34

`self.time_ms` is the time of the log. It is the same on every member, and runs evenly, whoever leads and whatever the
members' clocks say.
"""

import msgspec

import raftkv


class Lock(msgspec.Struct, frozen=True):
    owner: str
    token: int
    ends_ms: int


class Locks(raftkv.Machine):
    locks: raftkv.Map[str, Lock]
    ends: raftkv.Map[tuple[int, str], bool]
    """(end, key) of each lock, in order, so that the next one to end is found at once."""

    last_token: int = 0

    @raftkv.write(name="lock.acquire")
    def acquire(self, key: str, owner: str, *, ttl_ms: int) -> int:
        """Acquire a lock for `ttl_ms`. Returns the token that must be sent with each write that the lock protects."""
        if not 0 < ttl_ms <= 3_600_000:
            raise raftkv.Refused("TTL_MS must be from 1 ms to one hour")
        held = self.locks.get(key)
        if held is not None:
            raise raftkv.Refused(f"HELD by {held.owner}")
        self.last_token += 1
        self._store(key, Lock(owner, self.last_token, self.time_ms + ttl_ms))
        return self.last_token

    @raftkv.write(name="lock.renew")
    def renew(self, key: str, token: int, *, ttl_ms: int) -> None:
        """Extend a lock: it ends `ttl_ms` from now."""
        lock = self._require_held(key, token)
        self._remove(key)
        self._store(key, Lock(lock.owner, token, self.time_ms + ttl_ms))

    @raftkv.write(name="lock.release")
    def release(self, key: str, token: int) -> None:
        """Release a lock."""
        self._require_held(key, token)
        self._remove(key)

    @raftkv.read(name="lock.holder")
    def holder(self, key: str) -> list[object] | None:
        """Return [owner, token] of a lock; null when it is free."""
        lock = self.locks.get(key)
        return None if lock is None else [lock.owner, lock.token]

    def deadline_ms(self) -> int | None:
        return next((ends_ms for ends_ms, _ in self.ends), None)

    def on_time(self) -> None:
        for _, key in list(self.ends.between(stop=(self.time_ms + 1, ""))):
            self._remove(key)

    def _store(self, key: str, lock: Lock) -> None:
        self.locks[key] = lock
        self.ends[lock.ends_ms, key] = True

    def _remove(self, key: str) -> None:
        lock = self.locks.pop(key)
        del self.ends[lock.ends_ms, key]

    def _require_held(self, key: str, token: int) -> Lock:
        lock = self.locks.get(key)
        if lock is None or lock.token != token:
            raise raftkv.Refused("LOST the lock is no longer held with this token")
        return lock
