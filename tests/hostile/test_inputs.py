"""A small part of the campaign of hostile inputs. `make hostile` sends many more, and prints the longest wait."""

from pathlib import Path
from random import Random

import pytest

from tests.hostile.campaign import Campaign, inputs
from tests.integration.cluster import Cluster

pytestmark = [pytest.mark.processes, pytest.mark.long, pytest.mark.timed]

INPUTS = 1000


def test_absurd_commands_end_nobody(tmp_path: Path) -> None:
    chance = Random(15)
    with Cluster(tmp_path) as cluster, Campaign(cluster) as campaign:
        report = campaign.send(chance, inputs(chance, INPUTS))
        assert report.sent == INPUTS
        assert not campaign.errors()
        campaign.check()
