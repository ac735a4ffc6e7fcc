"""The audit trail: who has logged in, what was refused, and what administrators have done (`audit.file`).

Each line is a JSON object. It has the SHA-256 of the line before it, so a line that somebody removes or changes later
leaves a gap (`previous`)::

    {"time": "2026-01-31T10:00:00.000000Z", "member": 1, "event": "command", "user": "operator", ...}

A member does not start if it cannot open the file. A thread writes it. If the disk is full or slow, the member goes on
serving, and lines are lost. The next line that can be written says how many (`lost`).
"""

import contextlib
import hashlib
import json
import threading
from queue import SimpleQueue
from typing import Any, Final

from raftkv.addresses import host_of
from raftkv.errors import ConfigError
from raftkv.net.rate_limit import RateLimit
from raftkv.runtime import clock
from raftkv.storage.files import NO_SPACE, Files

QUEUE_MAX: Final = 10_000
"""How many lines may wait for the disk."""

LINES_AT_ONCE: Final = 1000
TOGETHER_MS: Final = 1000
KINDS_MAX: Final = 1000
"""How many different things are told apart within `TOGETHER_MS`."""

TAIL_BYTES: Final = 64 * 1024
"""The end of an old file, in which its last line is looked for."""

CLOSE_S_MAX: Final = 2.0


class AuditTrail:
    def __init__(self, path: str, member_id: int, log: Any) -> None:
        self._path = path
        self._member_id = member_id
        self._log = log
        self._queue: SimpleQueue[dict[str, Any] | None] = SimpleQueue()
        self._dropped = 0
        """How many lines were lost because too many waited. Only the member's thread counts here."""

        self._failed = self._told = 0
        """How many lines were lost by errors, and how many of all lost lines the file tells. Only the thread that
        writes counts here."""

        self._together: dict[tuple[str, ...], dict[str, Any]] = {}
        self._since_ms = 0
        self._previous: str | None = None
        self._failures = RateLimit()
        self._thread: threading.Thread | None = None

    def write(self, event: str, **fields: Any) -> None:
        """Add a line. This never waits."""
        if self._queue.qsize() >= QUEUE_MAX:
            self._dropped += 1
            return
        if self._thread is None:
            self._thread = threading.Thread(target=self._run, name="audit", daemon=True)
            self._thread.start()
        time = clock.iso_date(clock.wall_us() / 1_000_000)
        self._queue.put({"time": time, "member": self._member_id, "event": event, **fields})

    def count(self, event: str, user: str, address: str, kind: str = "", **fields: Any) -> None:
        """Add something that clients can cause as often as they like. There is one line per second for each event,
        user, address and `kind`, with a count."""
        key = (event, user, host_of(address), kind) if len(self._together) < KINDS_MAX else (event, "", "", "")
        found = self._together.setdefault(key, {"user": user, "address": address, **fields, "count": 0})
        found["count"] += 1

    def on_tick(self, now_ms: int) -> None:
        if self._together and now_ms - self._since_ms >= TOGETHER_MS:
            self._since_ms = now_ms
            self._write_counted()

    def _write_counted(self) -> None:
        together, self._together = self._together, {}
        for (event, *_), fields in together.items():
            self.write(event, **fields)

    def close(self) -> None:
        """Write what is left, but do not wait for long."""
        self._write_counted()
        if self._thread is not None:
            self._queue.put(None)
            self._thread.join(CLOSE_S_MAX)

    # ---- in the thread

    def _run(self) -> None:
        has_ended = False
        while not has_ended:
            taken = [self._queue.get()]
            taken += [self._queue.get() for _ in range(min(self._queue.qsize(), LINES_AT_ONCE - 1))]
            lines, has_ended = [line for line in taken if line is not None], None in taken
            if not lines:
                return
            try:
                self._append(lines)
            except OSError as error:
                self._failed += len(lines)
                self._previous = None  # a part of them may be in the file
                if self._failures.count(clock.now_ms()):
                    self._log.warning("audit_lost", file=self._path, lines=self._lost, reason=error.strerror)

    @property
    def _lost(self) -> int:
        return self._dropped + self._failed - self._told

    def _append(self, lines: list[dict[str, Any]]) -> None:
        """Open the file each time, so that other programs may move it away."""
        files = Files()
        with files.closing(_open(files, self._path)) as fd:
            end = files.size(fd)
            if self._previous is None:
                self._previous = _last_hash(files.pread(fd, TAIL_BYTES, max(0, end - TAIL_BYTES)))
            lost, previous, texts = self._lost, self._previous, []
            if lost:
                lines[0]["lost"] = lost
            for line in lines:
                text = json.dumps({**line, "previous": previous}).encode()
                previous = hashlib.sha256(text).hexdigest()
                texts.append(text + b"\n")
            files.pwritev(fd, [b"".join(texts)], end)
            self._previous = previous
            self._told += lost


def check_writable(path: str, data_dir: str) -> None:
    """Make the file if it is missing. Raises ConfigError if it cannot be written, except on a full disk."""
    files = Files()
    try:
        with contextlib.suppress(OSError):  # opening the log tells what is wrong
            files.make_directory(data_dir)  # the file may be in it, or beside it
        with files.closing(_open(files, path)) as fd:
            files.pread(fd, 1, 0)  # pipes and terminals can be opened, but have no positions
    except OSError as error:
        if error.errno not in NO_SPACE:
            to_do = "name an ordinary file in a directory where the user of this member may write"
            raise ConfigError(
                "settings", "audit.file", path, f"cannot be written: {error.strerror}; {to_do}"
            ) from error


def _open(files: Files, path: str) -> int:
    try:
        return files.open_write(path)
    except FileNotFoundError:
        files.close(files.create_private(path))
        return files.open_write(path)


def _last_hash(tail: bytes) -> str:
    """Return the hash of the last line in an old file. Empty: there is none."""
    lines = tail.splitlines()
    return hashlib.sha256(lines[-1]).hexdigest() if lines else ""
