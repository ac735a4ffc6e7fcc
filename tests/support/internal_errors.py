"""A pytest plugin that fails a test if a member logs an unexpected traceback.

Members contain most exceptions, so all replies may be right in spite of a bug. A test declares those that it expects,
by regular expressions that are searched in the log event and its traceback:

    @pytest.mark.internal_errors("ZeroDivisionError: boom")

Members in the test's process are watched through their logger. For other processes, call `watch` with the log file, as
`tests.integration.cluster.Member` does.
"""

import logging
import re
from pathlib import Path

import pytest

from raftkv.runtime.reporting.logs import LIBRARY_LOGGER

EVENT_START = re.compile(r"^(?=\d{4}-\d\d-\d\dT|\{\")", re.MULTILINE)
INTERNAL_ERROR = re.compile(r"Traceback \(most recent call last\)|machine_raised.*asked| data_differs ")
"""An exception that is reported without being raised has no traceback. Nor has a report of different histories."""

FAILED_EFFECT = re.compile(r"effect.failed")
"""An effect raises whenever the service that it calls is down."""

_events: list[str] = []
_offsets: dict[Path, int] = {}


def watch(log: Path) -> None:
    """Check all that is appended to this file from now on."""
    _offsets.setdefault(log, log.stat().st_size)


def watch_this_process() -> None:
    logging.getLogger(LIBRARY_LOGGER).addFilter(_note_record)


def unwatch(log: Path) -> None:
    """Check what the file has so far, and ignore the rest."""
    if log in _offsets:
        _read(log)
        _offsets.pop(log, None)


def take() -> list[str]:
    """Return the internal errors since the last call."""
    for log in list(_offsets):
        _read(log)
    events = _events.copy()
    del _events[: len(events)]
    return events


def _read(log: Path) -> None:
    try:
        with log.open("rb") as file:
            file.seek(_offsets[log])
            text = file.read().decode(errors="replace")
            _offsets[log] = file.tell()
    except FileNotFoundError:
        del _offsets[log]
        return
    for event in EVENT_START.split(text):
        _note(event)


def _note(event: str) -> None:
    if INTERNAL_ERROR.search(event) and not FAILED_EFFECT.search(event.partition("\n")[0]):
        _events.append(event)


def _note_record(record: logging.LogRecord) -> bool:
    if record.exc_info:
        _note(logging.Formatter().format(record))
    return True


def pytest_configure(config):
    config.addinivalue_line("markers", "internal_errors(*patterns): members may log exceptions that match")
    watch_this_process()


def check(item):
    expected = [pattern for mark in item.iter_markers("internal_errors") for pattern in mark.args]
    unexpected = [event for event in take() if not any(re.search(pattern, event) for pattern in expected)]
    if unexpected:
        advice = "If the test expects it, mark it with @pytest.mark.internal_errors(PATTERN)"
        pytest.fail(f"A member logged an internal error. {advice}.\n\n{unexpected[0]}", pytrace=False)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item):
    """Check before the teardown, which deletes the logs of a test that has passed."""
    result = yield
    check(item)
    return result


@pytest.hookimpl(wrapper=True)
def pytest_runtest_teardown(item):
    result = yield
    check(item)
    return result
