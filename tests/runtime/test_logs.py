"""The log of a member: its two formats, its level, and an output that fails."""

import errno
import io
import json
import logging
import os
import sys

import pytest

from raftkv.runtime.reporting.logs import library_log, open_log, set_level
from raftkv.settings import LogSettings
from raftkv.storage.files import Files


class FullDisk(io.StringIO):
    def flush(self) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")


def test_a_line_that_cannot_be_written_ends_nobody(monkeypatch: pytest.MonkeyPatch) -> None:
    log = open_log(LogSettings(), 1)
    monkeypatch.setattr(sys, "stderr", FullDisk())
    log.error("disk_full")


@pytest.mark.slow
def test_an_output_that_nobody_reads_stops_nobody(monkeypatch: pytest.MonkeyPatch) -> None:
    """Lines that the pipe does not take wait for a thread, and arrive in order when somebody reads again."""
    receive, send = os.pipe()
    with open(receive, "rb") as reader, open(send, "w") as output:
        monkeypatch.setattr(sys, "stderr", output)
        log = open_log(LogSettings(format="json"), 1)
        for number in range(2000):  # 200 KB; a pipe takes 64
            log.info("line", number=number, text="x" * 50)
        lines = [json.loads(reader.readline()) for _ in range(2000)]
        assert [line["number"] for line in lines] == list(range(2000))


def test_a_json_line_has_all_fields(capsys: pytest.CaptureFixture[str]) -> None:
    log = open_log(LogSettings(format="json"), 7)
    log.warning("disk_full", path="a b", left=0)
    try:
        raise ValueError("why")
    except ValueError as error:
        log.error("failed", exc_info=error)
    first, second = map(json.loads, capsys.readouterr().err.splitlines())
    assert first.pop("timestamp").endswith("Z")
    assert first == {"event": "disk_full", "level": "warning", "member": 7, "path": "a b", "left": 0}
    assert second["exception"].endswith("ValueError: why")


def test_a_plain_line_shows_where_each_value_ends(capsys: pytest.CaptureFixture[str]) -> None:
    open_log(LogSettings(format="plain"), 7).info("serving", reason="a b\nc", clients="h:1")
    assert capsys.readouterr().err.endswith(" clients=h:1 member=7 reason='a b\\nc'\n")


def test_the_level_can_change(capsys: pytest.CaptureFixture[str]) -> None:
    log = open_log(LogSettings(level="warning"), 7)
    log.info("first")
    set_level("info")
    log.info("second")
    text = capsys.readouterr().err
    assert ("first" in text, "second" in text) == (False, True)


def test_a_member_in_another_program_uses_the_logger_raftkv(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO, "raftkv")
    log = library_log(7)
    log.debug("not this")
    log.info("serving", progress="50 %s")
    [record] = caplog.records
    assert (record.name, record.getMessage()) == ("raftkv", "event='serving' member=7 progress='50 %s'")
    assert record.filename == "test_logs.py"


@pytest.mark.internal_errors("Input/output error|No space left")
@pytest.mark.parametrize(
    ("make_directory", "number", "is_full"),
    [
        (Files().make_directory, errno.ENOSPC, True),
        (Files().make_directory, errno.EDQUOT, True),
        (Files().make_directory, errno.EIO, False),
        pytest.param(os.makedirs, errno.ENOSPC, False, id="a file of the user"),
    ],
)
def test_a_full_disk_gets_advice_instead_of_a_traceback(caplog, monkeypatch, tmp_path, make_directory, number, is_full):
    def fail(*_):
        raise OSError(number, os.strerror(number))

    monkeypatch.setattr(os, "mkdir", fail)
    with pytest.raises(OSError, match=os.strerror(number)) as raised:
        make_directory(str(tmp_path / "new"))
    log = library_log(1)
    log.machine_raised("RedisMachine", "snapshot", raised.value)
    [record] = caplog.records
    assert os.strerror(number) in caplog.text
    assert ("to_do" in record.msg.fields, record.exc_info is None) == (is_full, is_full)
    assert log.internal_errors.count == 1
