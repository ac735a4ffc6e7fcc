"""The filters of `raftkv outbox`, and what it refuses before it connects."""

import pytest

from raftkv.cli.commands import app
from raftkv.cli.outbox import EffectFilter
from raftkv.errors import InvalidRequest
from tests.support.command_line import CliRunner

ROW = {"id": "7.1", "name": "deliver", "arguments": ["/hook/10", 5, {"url": "é"}, "last"]}


@pytest.mark.parametrize(
    ("ids", "names", "arguments", "if_whole", "if_truncated"),
    [
        (["7.1", "7.2"], ["mail", "deliver"], ["/hook/10", "5", '{"url": "é"}'], True, True),
        (["7.10"], [], ["other"], False, False),
        ([], ["deliv"], [], False, False),
        ([], [], ["/hook/1"], False, None),
        ([], [], ["5", "é"], False, None),
        ([], [], [""], False, None),
        ([], [], ["last"], True, None),
    ],
)
def test_a_filter_matches_exactly(ids, names, arguments, if_whole, if_truncated):
    matches = EffectFilter(ids, names, arguments).matches
    assert (matches(ROW), matches(ROW | {"truncated": True})) == (if_whole, if_truncated)


def test_an_address_is_no_id():
    with pytest.raises(InvalidRequest, match="--at"):
        EffectFilter([":7002"], [], [])


@pytest.mark.parametrize(("more", "error"), [([], "needs IDs"), (["--name", "a", "--count", "1"], "takes neither")])
def test_a_discard_needs_an_unambiguous_selection(more, error):
    result = CliRunner().invoke(app, ["outbox", "--discard", "--yes", *more])
    assert (result.exit_code, error in result.output) == (2, True)
