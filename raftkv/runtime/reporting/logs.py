"""The log of a member: one event on each line, with fields.

    log.info("serving", clients="127.0.0.1:7001")

A member of ``raftkv serve`` writes to the error output: as text for people, or as one JSON object on each line. A
member inside another program writes to the logger "raftkv" of `logging`. That program decides what is shown, and where.
"""

import atexit
import contextlib
import json
import logging
import select
import sys
import threading
import traceback
from collections import deque
from collections.abc import MutableMapping
from typing import Any, Final

from raftkv.runtime.clock import iso_date
from raftkv.runtime.reporting.internal_errors import InternalErrors
from raftkv.runtime.reporting.recent_events import RecentEvents
from raftkv.settings import LogSettings
from raftkv.storage.files import NO_SPACE
from raftkv.wording import counted

LIBRARY_LOGGER: Final = "raftkv"
MACHINE_LOGGER: Final = "raftkv.machine"
COLOURS: Final = {"debug": "\033[32m", "info": "\033[32m", "warning": "\033[33m", "error": "\033[31m"}
LINES_WAITING_MAX: Final = 10_000
FINISH_S: Final = 1.0
BOLD, PLAIN = "\033[1m", "\033[0m"

RESOLVED_BY: Final = {
    "data_lost": "caught_up",
    "settings_not_reloaded": "settings_reloaded",
    "certificate_refused": "certificate_in_force",
}
"""An error -> the event that ends it. Until then, it is a health problem of the same name."""


class Event:
    """The message of a log record. As text it is ``event='serving' member=1 clients='127.0.0.1:7001'``."""

    def __init__(self, name: str, fields: dict[str, Any]) -> None:
        self.name, self.fields = name, fields

    def __str__(self) -> str:
        return " ".join(f"{name}={value!r}" for name, value in {"event": self.name, **self.fields}.items())


class MemberLogger(logging.LoggerAdapter[logging.Logger]):
    """Writes events to a logger of `logging`. Each event has the member's number.

    `exc_info` is the exception to describe, or True for the one that is being handled.
    """

    def __init__(self, logger: logging.Logger, member_id: int) -> None:
        super().__init__(logger)
        self.member_id = member_id
        self.internal_errors = InternalErrors()
        self.recent = RecentEvents()
        """For the dashboard, whatever the level of the log is."""

        self.unresolved: set[str] = set()
        """See `RESOLVED_BY`."""

    def log(self, level: int, msg: object, *args: object, **fields: Any) -> None:
        self.recent.add(str(msg), {"member": self.member_id, **fields})
        for error, resolution in RESOLVED_BY.items():
            if msg == error:
                self.unresolved.add(error)
            elif msg == resolution:
                self.unresolved.discard(error)
        super().log(level, msg, *args, **fields)

    def machine_raised(self, machine: str, work: str, error: BaseException) -> None:
        """Count and log an exception that the state machine or the group has contained. If raftkv's own files fill
        the disk, that is no bug, and gets no traceback."""
        if count := self.internal_errors.add(work):
            details: dict[str, Any] = {"exc_info": error}
            if isinstance(error, OSError) and error.errno in NO_SPACE and _is_from_storage(error):
                details = {"reason": str(error), "to_do": "free space on the disk, or raise its quota"}
            self.error("machine_raised", asked=work, machine=machine, left_out=count - 1, **details)

    def process(self, event: str, fields: MutableMapping[str, Any]) -> tuple[Event, dict[str, Any]]:
        exc_info = fields.pop("exc_info", None)
        return Event(event, {"member": self.member_id, **fields}), {"exc_info": exc_info, "stacklevel": 2}


def _is_from_storage(error: OSError) -> bool:
    modules = (str(frame.f_globals.get("__name__")) for frame, _ in traceback.walk_tb(error.__traceback__))
    return any(each.startswith("raftkv.storage.") for each in modules)


def library_log(member_id: int) -> MemberLogger:
    """The log of a member inside another program. It changes nothing in the process."""
    return MemberLogger(logging.getLogger(LIBRARY_LOGGER), member_id)


class _JsonFormat(logging.Formatter):
    def format(self, record: logging.LogRecord) -> str:
        event, fields = _parts(record)
        line = {**fields, "event": event, "level": record.levelname.lower(), "timestamp": iso_date(record.created)}
        if record.exc_info:
            line["exception"] = self.formatException(record.exc_info)
        return json.dumps(line, default=str)


class _PlainFormat(logging.Formatter):
    def __init__(self, *, has_colours: bool) -> None:
        super().__init__()
        self._has_colours = has_colours

    def format(self, record: logging.LogRecord) -> str:
        event, fields = _parts(record)
        level = record.levelname.lower()
        words = " ".join(f"{name}={_spelled(value)}" for name, value in sorted(fields.items()) if name != "stack")
        columns = f"{level:<9}", f"{event:<30}"
        if self._has_colours:
            columns = COLOURS.get(level, BOLD) + columns[0] + PLAIN, BOLD + columns[1] + PLAIN
        line = f"{iso_date(record.created)} [{columns[0]}] {columns[1]} {words}"
        if "stack" in fields:
            line += f"\n{fields['stack']}"
        return f"{line}\n{self.formatException(record.exc_info)}" if record.exc_info else line


def _spelled(value: object) -> str:
    """`value` in a plain line: quoted if it has spaces or control characters, so that a reader sees where it ends."""
    is_word = isinstance(value, str) and value.isprintable() and not set(value) & set(" =\"'")
    return str(value) if is_word else repr(value)


def _parts(record: logging.LogRecord) -> tuple[str, dict[str, Any]]:
    message: Any = record.msg
    return message.name, message.fields


class _ErrorOutput(logging.Handler):
    """Writes to the standard error output.

    The output may be a file on a full disk, or a pipe that nobody reads. Neither may end the member, or stop it. So a
    line that cannot be written is lost. If the output takes no more now, a thread writes the line, and all later ones
    until it has caught up.
    """

    def __init__(self) -> None:
        super().__init__()
        self._waiting: deque[str] = deque()
        """The lines for the thread, oldest first. The lock of the handler protects them."""

        self._lost = 0
        self._thread: threading.Thread | None = None

    def emit(self, record: logging.LogRecord) -> None:
        line = self.format(record) + "\n"
        if not self._waiting and _takes_at_once(line):
            _write(line)
        elif len(self._waiting) >= LINES_WAITING_MAX:
            self._lost += 1
        else:
            self._waiting.append(line)
            if self._thread is None or not self._thread.is_alive():
                self._thread = threading.Thread(target=self._write_waiting, name="log", daemon=True)
                self._thread.start()

    def _write_waiting(self) -> None:
        while True:
            with self.lock or contextlib.nullcontext():
                if not self._waiting:
                    self._thread = None
                    return
                line = self._waiting[0]
                if self._lost and len(self._waiting) == 1:
                    were = counted(self._lost, "log line was", "log lines were")
                    line += f"{were} lost, because nobody took them from the error output\n"
                    self._lost = 0
            _write(line)
            with self.lock or contextlib.nullcontext():
                self._waiting.popleft()

    def finish(self) -> None:
        """Give the waiting lines a last chance before the process ends."""
        thread = self._thread
        if thread is not None:
            thread.join(FINISH_S)


def _takes_at_once(line: str) -> bool:
    """Whether the error output takes this line without delay. A pipe that is ready takes at least PIPE_BUF bytes."""
    try:
        descriptor = sys.stderr.fileno()
        return bool(select.select([], [descriptor], [], 0)[1]) and len(line.encode(errors="replace")) <= select.PIPE_BUF
    except OSError, ValueError:
        return True  # no file, but an object in memory


def _write(line: str) -> None:
    with contextlib.suppress(OSError):
        sys.stderr.write(line)
        sys.stderr.flush()


class _UserCodeEvents(logging.Handler):
    """Turns the records of the logger `raftkv.machine` into events."""

    def __init__(self, log: MemberLogger) -> None:
        super().__init__()
        self._log = log

    def emit(self, record: logging.LogRecord) -> None:
        self._log.log(record.levelno, "user_code", reason=record.getMessage(), exc_info=record.exc_info)


class _ProcessLogger(logging.Logger):
    def isEnabledFor(self, level: int) -> bool:
        """A record that nobody reads would cost a tenth of a short connection. `setLevel` cannot prevent it, because it
        clears only the caches of the loggers of `logging.getLogger`."""
        return level >= _output.level


_output = _ErrorOutput()
_process_logger = _ProcessLogger(LIBRARY_LOGGER)
"""The logger of ``raftkv serve``. A member inside another program uses the one of `logging.getLogger` instead."""

_process_logger.addHandler(_output)
finish_log = atexit.register(_output.finish)


def open_log(settings: LogSettings, member_id: int) -> MemberLogger:
    """The log of this process, on the error output. It also gets what raftkv says about user code."""
    set_level(settings.level)
    is_terminal = sys.stderr.isatty()
    is_plain = settings.format == "plain" or (settings.format == "auto" and is_terminal)
    _output.setFormatter(_PlainFormat(has_colours=is_terminal) if is_plain else _JsonFormat())
    log, of_machine = MemberLogger(_process_logger, member_id), logging.getLogger(MACHINE_LOGGER)
    others = [each for each in of_machine.handlers if not isinstance(each, _UserCodeEvents)]
    of_machine.handlers = [*others, _UserCodeEvents(log)]
    return log


def set_level(name: str) -> None:
    """Write only events that are at least as important as `name` (a value of log.level)."""
    _output.setLevel(name.upper())
