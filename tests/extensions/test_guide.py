"""The code in docs/guides/extensions.md does what the page says."""

from pathlib import Path

import pytest

from raftkv.errors import CommandError
from raftkv.testing import Harness
from tests.support.edited_schemas import blocks_of, imported

ROOT = Path(__file__).parents[2]
*BLOCKS, INDEX_BLOCK = blocks_of("extensions")


def test_the_first_block_is_the_example():
    assert (ROOT / "examples/stock.py").read_text().endswith(BLOCKS[0])


def test_the_last_block_is_the_example_of_an_index():
    assert (ROOT / "examples/lookup.py").read_text().endswith(INDEX_BLOCK)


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


CHOICES = """
@poll_3.read
def choices(db: raftkv.DatabaseHandle, key: bytes, voter: str) -> list[str]:
    return db.get(key, RankedBallot).votes[voter]
"""


def test_the_migration_in_the_guide_to_changing_code():
    source = "\n".join([*BLOCKS, *blocks_of("changing-code"), CHOICES])
    page = imported(source.replace("from stock import stock", ""))
    old, new = Harness(extensions=[page.poll]), Harness(extensions=[page.poll_3])
    old.call("POLL.VOTE", "lunch", "ann", "soup")
    new.call("RESTORE", "lunch", 0, old.call("DUMP", "lunch"))
    assert new.call("POLL.CHOICES", "lunch", "ann") == [b"soup"]
