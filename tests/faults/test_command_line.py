"""The arguments of `make faults`."""

import pytest

from tests.faults.__main__ import main, parse_workload
from tests.faults.workloads.transfers import Transfers


def test_options_get_the_types_of_their_fields():
    assert parse_workload("transfers:scripts=true,ttls=False,restores=3") == Transfers(scripts=True, restores=3)


@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("bank", "unknown workload 'bank'"),
        ("queues:job=1", "queues has no option 'job'"),
        ("queues:jobs=many", "Expected `int`"),
        ("queues:command=LPOP", "must be one of BLPOP"),
        ("locks locks", "only once"),
        ("locks --shards 0", "invalid positive value"),
        ("locks --faults flood", "unknown fault 'flood'"),
        ("locks --faults kill,reshard", "reshard needs --shards 2"),
        ("locks --faults upgrade", "upgrade needs --release"),
        ("locks --faults upgrade --release 0000000", "release 0000000"),
        ("journal", "journal needs --archive"),
        ("change-stream --shards 2 --unsplit --faults split", "leave out --unsplit"),
    ],
)
def test_an_impossible_run_is_refused(line, error, capsys):
    with pytest.raises(SystemExit, match="2"):
        main(line.split())
    assert error in capsys.readouterr().err
