"""A short run of the model and the fuzzer. `make fuzz` has a long one."""

import pytest

from raftkv.extensions.json import editing, limits, text
from tests.documents.model import run


@pytest.mark.long
def test_random_commands_agree_with_the_model():
    digest = "9a43902f4d60db26769bc76687d5b116275d55c0ae96fb7b1cc2f3325a53d1a5"
    assert run(500) == digest, "log entries would replay differently: make a new version of the extension"


@pytest.mark.long
def test_random_commands_of_0_6_0_replay_as_they_ran(monkeypatch):
    monkeypatch.setattr(limits, "ROOT_IS_NOT_READ_SINCE", float("inf"))
    assert run(500) == "e61f2f133f422aab88096e2abc24e8e4e66c4e0425c252faad018f18310dbede"


@pytest.mark.long
def test_random_commands_of_0_5_0_replay_as_they_ran(monkeypatch):
    monkeypatch.setattr(limits, "ROOT_IS_NOT_READ_SINCE", float("inf"))
    monkeypatch.setattr(limits, "ERROR_POSITIONS_SINCE", float("inf"))
    monkeypatch.setattr(limits, "REVISED_SINCE", float("inf"))
    assert run(500) == "13f36a91469cf4e189bfc9536908bd3971fd60202fd682a6cbd6bd5d7b4faef0"


def test_the_model_finds_a_bug(monkeypatch):
    monkeypatch.setattr(editing, "_DELETED", None)  # deleting an element also deletes the nulls beside it
    with pytest.raises(AssertionError, match="DEL"):
        run(500)


def test_a_library_that_writes_other_text_is_refused(monkeypatch):
    real = text.to_text
    monkeypatch.setattr(text, "to_text", lambda value: real(value).replace(b"e16", b"e+16"))
    with pytest.raises(ImportError, match="msgspec"):
        text.check_library()
