"""The code in docs/guides/extensions.md does what the page says."""

import re
from pathlib import Path

import pytest

from raftkv.errors import CommandError
from raftkv.testing import Harness

ROOT = Path(__file__).parents[2]
BLOCKS = re.findall(r"```python\n(.*?)```", (ROOT / "docs/guides/extensions.md").read_text(), re.DOTALL)


def test_the_first_block_is_the_example():
    assert (ROOT / "examples/stock.py").read_text().endswith(BLOCKS[0])


def test_the_guide_to_indexes_shows_its_example():
    [block] = re.findall(r"```python\n(.*?)```", (ROOT / "docs/guides/views.md").read_text(), re.DOTALL)
    assert (ROOT / "examples/lookup.py").read_text().endswith(block)


def test_the_blocks_run():
    page = {"__name__": __name__}
    exec("\n".join(BLOCKS).replace("from stock import stock", ""), page)
    page["test_reserve"]()
    page["test_upgrade"]()
    harness = Harness(extensions=[page["poll_2"]])
    harness.call("POLL.VOTE", "lunch", "ann", "soup")
    harness.call("POLL.CLOSE", "lunch")
    with pytest.raises(CommandError, match="CLOSED"):
        harness.call("POLL.VOTE", "lunch", "ann", "pasta")
    assert harness.call("POLL.TALLY", "lunch", "soup") == 1
