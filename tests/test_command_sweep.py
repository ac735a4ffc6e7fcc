"""The lines and the summary of `benchmarks.commands`."""

import pytest

from benchmarks import commands
from benchmarks.command_lines import LINES, RELATIVES, commands_in, preparation
from benchmarks.samples import Result, Sample
from raftkv.commands.replies import Error
from tests.redis_machine.casework import MachineClient


def test_a_line_expands_to_commands():
    assert commands_in("MSET [k# #.5]*2; GET [x]*3") == [[b"MSET", b"k0", b"0.5", b"k1", b"1.5"], [b"GET", b"xxx"]]


def test_the_summary_has_the_worst_line_first_and_the_geometric_mean_last(capsys):
    times = [("raftkv", power, 3 * 2**power) for power in range(11)] + [("redis", power, 3) for power in range(11)]
    samples = [Sample(row, f"GET {power}", 0, {"cpu_us": cpu_us}) for row, power, cpu_us in times]
    commands.show(Result({"Redis": "8.8"}, samples), ["raftkv", "redis"])
    _, worst, *_, mean = map(str.split, capsys.readouterr().out.splitlines())
    assert (worst[:2], mean[-1]) == (["GET", "10"], "32")


@pytest.mark.long
def test_each_line_can_be_repeated_without_an_error():
    client = MachineClient()
    for line in (*LINES, *RELATIVES, *RELATIVES.values()):
        if all(command[0].lower() in client.machine.commands for command in commands_in(line)):
            for command in [*preparation(line), *commands_in(line) * 2]:
                assert not isinstance(client.call(*command), Error), line
