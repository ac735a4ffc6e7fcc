"""Commands and options in entries of an earlier version.

A script or an old log can bring such a line into an entry. It must give the error of that version, and change nothing.
"""

from typing import Any, Final

import pytest
from msgspec.structs import replace

from raftkv.commands.refusals import WRONG_TYPE
from raftkv.commands.replies import Error, unknown_command
from raftkv.machine.envelope import Envelope
from raftkv.machine.lineage import MINIMUM_BASE_VERSION
from raftkv.redis.engine.versions import NEWEST, SECOND_RELEASE
from raftkv.redis.registry import COMMANDS, SPECS
from raftkv.redis.scripting.calls import NOT_ALLOWED, UNKNOWN, WRONG_ARITY
from tests.redis_machine.casework import NOT_INTEGER, SYNTAX, MachineClient, arity, context, error, words
from tests.redis_machine.test_released_versions import RELEASED

DATA: Final = ("SET k a", "HSET h a 1", "ZADD z 1 a", "GEOADD g 1 1 bypolygon", "XADD s 1 f v", "XGROUP CREATE s g 0")
INVALID_ID: Final = error("Invalid stream ID specified as stream command argument")

OPTIONS_0_3: Final[dict[str, Error]] = {
    "SET k b IFEQ a": SYNTAX,
    "SET k b EX 0 IFNE x": SYNTAX,
    "SET k b GET IFDEQ 0123456789abcdef": SYNTAX,
    "SET h b ifdne 0123456789abcdef": SYNTAX,
    **{f"BITOP {operation} d k k": SYNTAX for operation in ("DIFF", "DIFF1", "ANDOR", "one")},
    "BITOP DIFF d k": SYNTAX,
    "ZRANK z a WITHSCORE": arity("zrank"),
    "ZREVRANK z a other": arity("zrevrank"),
    "HSCAN h 0 NOVALUES": SYNTAX,
    "HSCAN h 0 COUNT x NOVALUES": NOT_INTEGER,
    "ZSCAN z 0 MATCH a NOSCORES": SYNTAX,
    "ZSCAN z 0 NOVALUES": SYNTAX,
    "ZUNION 1 z AGGREGATE COUNT": SYNTAX,
    "ZINTER 1 k AGGREGATE COUNT": WRONG_TYPE,
    "ZUNIONSTORE d 1 z AGGREGATE COUNT WEIGHTS x": SYNTAX,
    "ZINTERSTORE d 1 z AGGREGATE count AGGREGATE SUM": SYNTAX,
    "GEOSEARCH g BYPOLYGON 3 0 0 3 0 3 4": SYNTAX,
    "GEOSEARCHSTORE d g BYPOLYGON 3 0 0 3 0 3 4": SYNTAX,
    **dict.fromkeys(
        ("XADD s ACKED * f v", "XADD s MAXLEN ~ 0 LIMIT 1 keepref * f v", "XADD s NOMKSTREAM IDMP p 1 * f v"),
        INVALID_ID,
    ),
    "XADD s IDMPAUTO p 9 f v": INVALID_ID,
    "XTRIM s MAXLEN 0 DELREF": SYNTAX,
    "XREAD STREAMS s +": INVALID_ID,
    "XREAD MAXSIZE 1 STREAMS s 0": SYNTAX,
    "XREADGROUP GROUP g c CLAIM 0 STREAMS s >": SYNTAX,
    "XREADGROUP GROUP g c MAXCOUNT 1 STREAMS s >": SYNTAX,
    "SCRIPT SHOW 1": error("unknown subcommand 'SHOW'. Try SCRIPT HELP."),
}
OPTIONS_0_18: Final[dict[str, Error]] = {
    "SISMEMBER none a XX": arity("sismember"),
    "MOVE k 1 REPLACE": arity("move"),
    **{f"{name} z 0 1 XX": SYNTAX for name in ("ZRANGE", "ZREVRANGE", "ZRANGEBYSCORE", "ZREVRANGEBYSCORE")},
    **{f"{name} z - + xx": SYNTAX for name in ("ZRANGEBYLEX", "ZREVRANGEBYLEX")},
}
OPTIONS_OF_VERSION: Final = {11: OPTIONS_0_3, 20: OPTIONS_0_18}
"""Version -> a line with an option or subcommand that it added -> the reply of the version before, after `DATA`."""

NEW_OPTIONS: Final = {line: reply for lines in OPTIONS_OF_VERSION.values() for line, reply in lines.items()}


NEW_COMMANDS: Final = ["BLMOVEM l m LEFT LEFT 0", "BZMOVE z m MIN 0"] + [
    " ".join([spec.name, *["1"] * (abs(spec.arity) - 1)])
    for spec in SPECS
    if spec.version > SECOND_RELEASE and not spec.wait_ms
]
OLD_REPLIES: Final = NEW_OPTIONS | {line: unknown_command(words(line)) for line in NEW_COMMANDS}


def executed(argv: list[bytes], version: int) -> tuple[Any, bool]:
    """Return the reply in an entry of this version, and whether the keys are as before."""
    client = MachineClient()
    for line in DATA:
        client.call(*words(line))

    def keys() -> list[Any]:
        return [(key, client.call(b"DUMP", key)) for key in sorted(client.machine.keyspace.databases[0].values)]

    before, entry = keys(), context(client.index + 1)
    entry.version = version
    [reply] = client.machine.handle_write(entry, [argv])
    return reply, keys() == before


def test_each_spec_with_new_options_has_a_line() -> None:
    specs = {each.name for spec in SPECS for each in (spec, *spec.subcommands) if each.new_options}
    specs |= {
        each.name for spec in SPECS for each in spec.subcommands if each.version > max(SECOND_RELEASE, spec.version)
    }
    assert specs <= {COMMANDS[argv[0]].meant(argv).name for argv in map(words, NEW_OPTIONS)}


def test_no_option_is_added_to_a_released_version() -> None:
    released = {version: len(lines) for version, lines in OPTIONS_OF_VERSION.items() if version <= RELEASED}
    assert released == {11: 31}, f"Members of that version reject the option: give it version {RELEASED + 1}."


@pytest.mark.parametrize(
    ("version", "line"), [(version, line) for version, lines in OPTIONS_OF_VERSION.items() for line in lines]
)
def test_an_option_begins_with_its_version(version: int, line: str) -> None:
    argv = words(line)
    assert version <= MINIMUM_BASE_VERSION or COMMANDS[argv[0]].version_for(argv) == version
    assert executed(argv, version - 1) == (NEW_OPTIONS[line], True)


def test_a_command_can_get_options_in_several_versions() -> None:
    spec = replace(COMMANDS[b"SET"], new_options=(11, lambda argv: b"IFEQ" in argv[3:]))
    spec = replace(spec, later_options=((99, lambda argv: b"SOON" in argv[3:]),))
    lines = ("SET k v", "SET k v IFEQ a", "SET k v SOON", "SET k v IFEQ a SOON")
    assert [spec.version_for(words(line)) for line in lines] == [1, 11, 99, 99]


@pytest.mark.parametrize("line", OLD_REPLIES)
def test_an_old_entry_gives_the_old_error(line: str) -> None:
    assert executed(words(line), SECOND_RELEASE) == (OLD_REPLIES[line], True)


@pytest.mark.parametrize("line", OLD_REPLIES)
def test_a_script_in_an_old_entry_gets_the_old_error(line: str) -> None:
    wanted = UNKNOWN if line in NEW_COMMANDS else NOT_ALLOWED if line.startswith("SCRIPT") else NEW_OPTIONS[line]
    if wanted == arity(words(line)[0].decode().lower()):
        wanted = WRONG_ARITY
    script = b"return redis.pcall(unpack(ARGV))"
    assert executed([b"EVAL", script, b"0", *words(line)], SECOND_RELEASE) == (wanted, True)


@pytest.mark.parametrize("line", ["'xread', 'maxcount', 1, 'streams', 's', 0", "'zrank', 'z', 'a', 'withscore'"])
def test_old_entries_find_no_keys_in_lines_with_new_options(line: str) -> None:
    """A script can store what the rules of its user say, so all members must say the same."""
    script = f"return tostring(redis.acl_check_cmd({line}))".encode()
    argv = Envelope([b"EVAL", script, b"0"], permissions=b"on ~other +@all").encode()
    assert [executed(argv, version)[0] for version in (SECOND_RELEASE, NEWEST)] == [b"true", b"false"]


@pytest.mark.parametrize("line", ["'sismember', 's', 'a', 'xx'", "'move', 'k', 1, 'replace'"])
def test_an_option_that_changes_the_arity_is_unknown_to_scripts_of_the_version_before(line: str) -> None:
    assert executed([b"EVAL", f"return redis.pcall({line})".encode(), b"0"], 19) == (WRONG_ARITY, True)
    script = f"return tostring(redis.acl_check_cmd({line}))".encode()
    argv = Envelope([b"EVAL", script, b"0"], permissions=b"on ~other +@all").encode()
    assert [executed(argv, version)[0] for version in (11, NEWEST)] == [b"true", b"false"]


def test_scripts_get_what_redis_7_4_has_only_in_new_entries() -> None:
    pop = [b"EVAL", b"return redis.pcall('bzpopmin', 'z', 0)", b"0"]
    assert executed(pop, SECOND_RELEASE) == (NOT_ALLOWED, True)
    assert executed(pop, NEWEST) == ([b"z", b"a", b"1"], False)
    assert executed([b"EVAL", b"return redis.call('blpop', 'none', 0)", b"0"], NEWEST) == (None, True)
    script = b"""redis.call('xgroup', 'create', 'n', 'g', 0, 'mkstream')
        redis.call('xgroup', 'createconsumer', 'n', 'g', 'c')
        return cjson.encode({redis.call('xinfo', 'consumers', 'n', 'g'), redis.call('xinfo', 'stream', 'n', 'full')})"""
    for version in (SECOND_RELEASE, NEWEST):
        shown, _ = executed([b"EVAL", script, b"0"], version)
        assert (b'"idle",0,"inactive",-1' in shown, b"active-time" in shown) == (version == NEWEST,) * 2
