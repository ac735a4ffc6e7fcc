"""Send many hostile inputs to three real members, then rushes of long commands from several clients at once, and print
how long anybody else had to wait: `make hostile`."""

import argparse
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from random import Random

from rich.progress import track

from raftkv.settings import DEFAULTS
from tests.hostile.campaign import Campaign, Input, inputs
from tests.hostile.rushes import DATABASES, OF_SCRIPTS
from tests.integration.cluster import Cluster

WAIT_S_MAX = 1.0
"""What other clients may have to wait, where no value is above 10 MB."""
SCRIPT_WAIT_S_MAX = DEFAULTS.raft.stall_ms_max / 2000
"""What they may have to wait for scripts that run into their limit: three runs of five seconds. If a script looked
short, a follower may run it only after the leader, and the next script may be in the log by then."""


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.hostile", description=__doc__)
    parser.add_argument("--seed", type=int, default=1, help="the same seed sends the same inputs")
    parser.add_argument("--inputs", type=int, default=20_000, help="how many to send")
    options = parser.parse_args()
    chance = Random(options.seed)
    databases = ("--redis-databases", str(DATABASES))
    with (
        tempfile.TemporaryDirectory() as directory,
        Cluster(Path(directory), 3, *databases) as cluster,
        Campaign(cluster) as campaign,
    ):
        report = campaign.send(chance, _shown(inputs(chance, options.inputs), options.inputs))
        rushes = campaign.rush()
        campaign.check()
        errors = campaign.errors()
    what = f"{report.sent} inputs and {len(rushes)} rushes"
    print(f"{what}: no process ended, no election, equal states, all data there after a restart")
    print("longest waits of other clients:")
    for wait_s, hostile in (*report.waits[:10], *rushes):
        print(f"  {wait_s:6.3f} s  {hostile}")
    for error, count in errors.most_common(10):
        print(f"other clients saw {count} x {error}")
    is_late = any(wait_s > (SCRIPT_WAIT_S_MAX if OF_SCRIPTS in name else WAIT_S_MAX) for wait_s, name in rushes)
    return int(is_late or report.waits[0][0] > WAIT_S_MAX or bool(errors))


def _shown(sent: Iterator[Input], total: int) -> Iterator[Input]:
    """Show a progress bar on a terminal."""
    return iter(track(sent, "sending", total, disable=not sys.stdout.isatty()))


if __name__ == "__main__":
    sys.exit(main())
