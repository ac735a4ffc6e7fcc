"""``raftkv status`` against members that are there, absent, silent, protected or talking nonsense."""

import json
import re
import socket

import pytest

from raftkv.archive.dates import shown_date
from raftkv.cli.commands import app
from tests.cli.fake_member import HELLO, member, peer, status
from tests.support.command_line import CliRunner
from tests.support.ports import free_ports


def run(*arguments: str) -> tuple[int, str]:
    result = CliRunner().invoke(app, ["status", *arguments])
    return result.exit_code, result.output


def row(output: str, start: str) -> list[str]:
    """The cells of the first line that starts with `start`."""
    return next(line.split() for line in output.splitlines() if line.strip().startswith(start))


def test_a_whole_cluster() -> None:
    peers = [peer(2, connected=True, heard_ms=7), peer(3, connected=False, heard_ms=None)]
    leader = {"HELLO": HELLO, "RAFT.STATUS": status(1, leader=1, peers=peers)}
    follower = {"HELLO": HELLO, "RAFT.STATUS": status(2, leader=1)}
    with member(leader) as first, member(follower) as second:
        code, output = run(first, second)
        assert run(first, "--at", second) == (code, output)
    assert code == 0
    assert row(output, first) == [first, "1", "leader", "3", "1", "41", "40", "42", "42", "1h02m"]
    assert row(output, second)[2] == "follower"
    assert "as leader 1 sees them" in output
    assert row(output, "2 ") == ["2", "127.0.0.1:8002", "30", "43", "12", "yes", "7", "ms", "ago"]
    assert row(output, "3 ")[-2:] == ["no", "never"]


def test_a_long_silence_is_shown_in_seconds() -> None:
    leader = status(1, leader=1, peers=[peer(2, connected=False, heard_ms=40_300)])
    with member({"HELLO": HELLO, "RAFT.STATUS": leader}) as address:
        assert row(run(address)[1], "2 ")[-3:] == ["no", "40s", "ago"]


def test_members_that_were_not_named_are_found() -> None:
    with member({"HELLO": HELLO, "RAFT.STATUS": status(2, leader=1)}) as second:
        known = peer(2, connected=True, heard_ms=7, client_address=second)
        leader = {"HELLO": HELLO, "RAFT.STATUS": status(1, leader=1, peers=[known])}
        with member(leader) as first:
            code, output = run(first)
    assert code == 0
    assert row(output, second)[:3] == [second, "2", "follower"]


def test_an_absent_member_is_shown_and_the_others_still_count() -> None:
    absent = f"127.0.0.1:{free_ports(1)[0]}"
    with member({"HELLO": HELLO, "RAFT.STATUS": status(2, leader=1)}) as present:
        code, output = run(absent, present)
    assert code == 0  # a follower that knows its leader is enough
    assert f"{absent}" in output
    assert "unreachable: Connection refused" in output


def test_no_leader_is_exit_code_1() -> None:
    with member({"HELLO": HELLO, "RAFT.STATUS": status(2, leader=None)}) as address:
        code, output = run(address)
    assert code == 1
    assert row(output, address)[4] == "-"


def test_nobody_there_is_exit_code_1() -> None:
    code, output = run(f":{free_ports(1)[0]}")
    assert code == 1
    assert "unreachable" in output
    assert "No member answers" in output


@pytest.mark.slow
@pytest.mark.parametrize("columns", [200, 80, 50])
def test_an_address_is_never_cut_into_pieces(columns: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """Above 80 columns the gaps are wider. Below, the terminal breaks the lines."""
    monkeypatch.setenv("FORCE_COLOR", "1")  # rich then takes the output for a terminal
    monkeypatch.setenv("COLUMNS", str(columns))
    with member({"HELLO": HELLO, "RAFT.STATUS": status(1, leader=1)}) as address:
        _, output = run(address)
    first, second = (re.sub("\x1b.*?m", "", line) for line in output.splitlines()[-2:])
    assert second.startswith(f"{address} ")
    assert len(first) == len(second) <= 80


def test_the_output_is_plain_text_in_a_pipe() -> None:
    with member({"HELLO": HELLO, "RAFT.STATUS": status(1, leader=1)}) as address:
        _, output = run(address, f":{free_ports(1)[0]}")
    assert output.isascii()
    assert "\x1b" not in output
    assert all(line == line.rstrip() for line in output.splitlines())


def test_of_two_who_claim_to_lead_the_newer_term_is_shown() -> None:
    old = status(1, leader=1, term=3, peers=[peer(2, connected=True, heard_ms=1)])
    new = status(2, leader=2, term=4, peers=[peer(1, connected=True, heard_ms=1)])
    with (
        member({"HELLO": HELLO, "RAFT.STATUS": old}) as first,
        member({"HELLO": HELLO, "RAFT.STATUS": new}) as second,
    ):
        _, output = run(first, second)
    assert "as leader 2 sees them" in output


def test_the_password_is_sent_and_a_refusal_shown() -> None:
    seen: list[list[str]] = []
    with member({"HELLO": Exception("WRONGPASS no"), "RAFT.STATUS": 1}, seen) as address:
        code, output = run(address, "--password", "secret")
    assert code == 1
    assert seen[0] == ["HELLO", "3", "AUTH", "default", "secret", "SETNAME", "raftkv"]
    assert "error: the password is wrong: set the variable RAFTKV_CLIENT_REQUIREPASS" in output
    assert "secret" not in output


def test_a_silent_member_costs_its_timeout_only() -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        code, output = run(f":{silent.getsockname()[1]}", "--timeout-ms", "50")
    assert code == 1
    assert "unreachable: timed out" in output


def test_other_servers_are_told_apart() -> None:
    with member({"HELLO": HELLO, "RAFT.STATUS": "what?"}) as strange, member({"HELLO": HELLO}) as closing:
        code, output = run(strange, closing)
    assert code == 1
    assert "error: RAFT.STATUS answered str, not a map" in output
    assert "unreachable: closed the connection" in output


def test_a_bad_address_is_exit_code_2() -> None:
    code, output = run("7001")
    assert code == 2
    assert "'7001' is not host:port, such as :7001 for a port of this machine" in output


def info(**changes: object) -> str:
    fields = {"enabled": 1, "member": 2, "safe_index": 40, "safe_time": 1_900_000_000, "safe_age_seconds": 7}
    return "".join(f"backup_{name}:{value}\r\n" for name, value in (fields | {"problem": ""} | changes).items())


@pytest.mark.parametrize(
    ("reply", "end"),
    [
        (info(), ", 7 s ago); member 2 writes it"),
        (info(safe_age_seconds=600), ", 10 min ago); member 2 writes it; backups are behind"),
        (info(problem="/b: Not a directory"), "; backups fail: /b: Not a directory"),
        (info(safe_time=0, member=0), "archive: no backup yet; no member writes it"),
        ("backup_enabled:0\r\n", "archive: none"),
        (Exception("NOPERM no 'info' for this user"), "archive: unknown: NOPERM no 'info' for this user"),
        ("loading:0\r\n", "1h02m"),  # a member of 0.2.0
    ],
)
def test_the_archive_has_a_line_and_does_not_change_the_exit_code(reply: object, end: str) -> None:
    with member({"HELLO": HELLO, "RAFT.STATUS": status(1, leader=1), "INFO": reply}) as address:
        code, output = run(address)
    assert code == 0
    assert row(output, address)[2] == "leader"
    assert output.endswith(f"{end}\n")


def test_the_line_on_the_archive_is_the_leaders_and_json_has_that_of_each_member() -> None:
    with (
        member({"HELLO": HELLO, "RAFT.STATUS": status(2, leader=1), "INFO": info(safe_time=5)}) as follower,
        member({"HELLO": HELLO, "RAFT.STATUS": status(1, leader=1), "INFO": info(problem="\x1b[2J")}) as leader,
    ):
        output = run(follower, leader)[1]
        answers = json.loads(run(follower, leader, "--json")[1])
    assert f"archive: safe until {shown_date(1_900_000_000_000)} (" in output
    assert "\x1b" not in output
    assert list(answers) == [follower, leader]
    assert answers[leader]["archive"]["problem"] == "\x1b[2J"
    assert answers[follower]["archive"] == {
        "enabled": True,
        "member": 2,
        "safe_index": 40,
        "safe_time": 5,
        "safe_age_seconds": 7,
        "problem": None,
    }


@pytest.mark.parametrize(("info", "code"), [(b"", 0), (b"snapshot_last_status:err", 1), (b"disk_is_full:1", 2)])
def test_check_gives_the_verdict_as_the_exit_code(info: bytes, code: int) -> None:
    with member({"HELLO": HELLO, "RAFT.STATUS": status(1, leader=1), "INFO": b"used_memory:1\r\n" + info}) as address:
        assert [run(address, *flags)[0] for flags in ((), ["--check"], ["--check", "--json"])] == [0, code, code]
    assert run(address, "--check", "--timeout-ms", "100")[0] == 2
