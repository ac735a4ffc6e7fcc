"""Which lines a real server gets, which of its differences are allowed, and how its program is found."""

from pathlib import Path
from typing import Any

import pytest

from raftkv.commands.refusals import WRONG_TYPE
from raftkv.commands.replies import OK
from tests.redis_machine.casework import Case, error, words
from tests.redis_machine.newer_servers import as_in_redis_7, with_fields_of
from tests.redis_machine.servers import REDIS_7, Server
from tests.support.server_programs import server_program

VALKEY = Server("valkey", frozenset({(b"lcs",), (b"set", b"keepttl")}))
NEGATIVE_TIME = error("invalid expire time, must be >= 0")


@pytest.mark.parametrize(
    ("line", "is_sent"),
    [
        ("SET a 1 NX", True),
        ("nosuch KEEPTTL", True),
        ("LCS a b", False),
        ("set a 1 KeepTTL", False),
        ("EVAL script 0 set a 1 KEEPTTL", False),
        ("LSET l 2147483647 x", True),
        ("LSET l 4294967296 x", False),
        ("LREM l -9223372036854775808 x", False),
        ("ZADD z XX 1 m", True),
        (f"ZADD z 1 {'m' * 65}", True),
        (f"ZADD z XX 1 {'m' * 65}", False),
    ],
)
def test_a_server_gets_only_what_it_has(line: str, is_sent: bool) -> None:
    assert VALKEY.has(words(line)) is is_sent
    assert Case("one line", [(line, OK)]).is_for(VALKEY) is is_sent


def test_no_server_gets_a_search_that_picks_among_many_places() -> None:
    search = "GEORADIUS g 1 1 1 km COUNT 3"
    sequence = [(0, words(line)) for line in (search, "GEOADD g" + " 1 1 m" * 101, f"{search} ANY", search)]
    assert list(VALKEY.lines_of(sequence)) == sequence[:-1]
    assert list(REDIS_7.lines_of(sequence)) == sequence[:-1]


def test_only_newer_servers_get_xsetid_after_an_entry_was_deleted() -> None:
    sequence = [(0, words(line)) for line in ("XSETID s 1", "XDEL s 5", "XSETID s 1")]
    assert list(VALKEY.lines_of(sequence)) == sequence
    assert list(REDIS_7.lines_of(sequence)) == sequence[:-1]


def test_a_case_that_moves_the_time_is_for_no_real_server() -> None:
    assert not Case("later", [("@advance 1000", None)]).is_for(VALKEY)


def test_a_case_can_name_its_servers() -> None:
    case = Case("newer", [("@only redis8 valkey", None), ("SET a 1", OK)])
    assert (case.is_for(VALKEY), case.is_for(REDIS_7)) == (True, False)


@pytest.mark.parametrize(
    ("line", "ours", "known", "wrong"),
    [
        ("OBJECT ENCODING l", b"quicklist", b"listpack", b"hashtable"),
        ("HEXPIRE h -1 FIELDS 1 f", NEGATIVE_TIME, error("invalid expire time in 'hexpire' command"), WRONG_TYPE),
        ("HGETEX s EX x FIELDS 1 f", WRONG_TYPE, error("value is not an integer"), error("syntax error")),
        ("HSETEX h XX EX -1 FIELDS 1 f v", NEGATIVE_TIME, 0, 1),
        (r"EVAL return(redis.error_reply(ARGV[1])) 0 \r\nx", error("x"), error("  x"), error("  y")),
    ],
)
def test_a_known_difference_hides_no_other(line: str, ours: Any, known: Any, wrong: Any) -> None:
    assert as_in_redis_7(VALKEY, words(line), ours, known) == ours
    assert as_in_redis_7(VALKEY, words(line), ours, wrong) != ours
    assert as_in_redis_7(REDIS_7, words(line), ours, known) != ours


@pytest.mark.parametrize(
    ("line", "ours", "known", "wrong"),
    [
        ("ZSCORE z m", b"0.1", b"0.10000000000000001", b"0.10000000000000002"),
        ("BLPOP l inf", error("timeout is out of range"), error("timeout is negative"), error("syntax error")),
        ("BITPOS a 1 x", error("value is not an integer or out of range"), -1, 3),
    ],
)
def test_an_answer_of_redis_7_hides_no_other_difference(line: str, ours: Any, known: Any, wrong: Any) -> None:
    assert as_in_redis_7(REDIS_7, words(line), ours, known) == ours
    assert as_in_redis_7(REDIS_7, words(line), ours, wrong) != ours


@pytest.mark.parametrize(
    ("line", "ours", "theirs"),
    [
        ("HEXPIRE h 5 FIELDS 1 f", WRONG_TYPE, error("value is not an integer")),
        ("HSETEX h XX EX 5 FIELDS 1 f v", NEGATIVE_TIME, 0),
        ("HSETEX h EX -1 FIELDS 1 f v", NEGATIVE_TIME, 0),
        ("HTTL h FIELDS 0 f", error("the command has raised an exception"), error("syntax error")),
    ],
)
def test_other_errors_about_fields_are_differences(line: str, ours: Any, theirs: Any) -> None:
    assert as_in_redis_7(VALKEY, words(line), ours, theirs) == theirs


def _program(path: Path, says: str) -> str:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f"#!/bin/sh\necho '{says}'\n")
    path.chmod(0o755)
    return str(path)


def test_a_name_means_a_program_with_the_right_version(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    old = _program(tmp_path / "redis-server", "Redis server v=7.0.15")
    assert server_program(old, tmp_path) == old
    with pytest.raises(SystemExit, match="no micromamba"):
        server_program("redis8", tmp_path)
    cached = _program(tmp_path / "redis8" / "bin" / "redis-server", "Redis server v=8.8.0")
    assert server_program("redis8", tmp_path) == cached
    on_path = _program(tmp_path / "redis-server", "Redis server v=8.0.1")
    assert server_program("redis8", tmp_path) == on_path


def test_a_newer_field_of_xinfo_is_compared_if_the_server_has_it() -> None:
    ours = [[b"pel-count", 1, b"nacked-count", 1]]
    assert with_fields_of([[b"pel-count", 1]], ours) == [[b"pel-count", 1]]
    assert with_fields_of([[b"pel-count", 1, b"nacked-count", 0]], ours) == ours
