"""Scripts and functions: replies and errors as on a real redis-server. test_scripts_agree.py tests that all members
stay equal."""

import hashlib
from typing import Any

import pytest

from raftkv.commands.replies import OK, BigNumber, Error, SetReply, Simple, Verbatim
from tests.redis_machine.casework import NOT_INTEGER, Case, arity, cases, error, run_on_machine

NO_SCRIPT = Error("NOSCRIPT No matching script. Please use EVAL.")
READ_ONLY = "ERR Write commands are not allowed from read-only scripts."
NOT_READ_ONLY = error("Can not execute a script with write flag using *_ro command.")
WRONG_REPLY = error("wrong number or type of arguments")


def sha(text: str) -> str:
    return hashlib.sha1(text.encode()).hexdigest()


def failed(text: str, message: str, line: int = 1) -> Error:
    """Return the reply to a script that has ended with an error."""
    return Error(f"{message} script: {sha(text)}, on @user_script:{line}.")


def script(text: str, reply: Any, words: str = "0") -> tuple[str, Any]:
    """Return a step that runs a script. If `reply` is a text, the script must fail with this message in line 1."""
    if isinstance(reply, str):
        reply = failed(text, reply)
    quoted = text.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n")
    return f'EVAL "{quoted}" {words}', reply


ONE = "#!lua name=one\nredis.register_function('run', function(keys, args) return {keys, args} end)"
READER = (
    "#!lua name=reader\nredis.register_function{function_name='read', description='reads', flags={'no-writes'},"
    "callback=function(keys) return redis.call('get', keys[1]) end}"
)
BROKEN = "#!lua name=broken\nredis.register_function('fail', function()\n  return nil + 1\nend)"


def load(text: str, reply: Any, words: str = "") -> tuple[str, Any]:
    quoted = text.replace("\n", "\\n")
    return f'FUNCTION LOAD {words} "{quoted}"', reply


def not_registered(message: str) -> Error:
    return error(f"Error registering functions: {message}")


def _too_many_words(subcommand: str) -> Error:
    return error(f"unknown subcommand or wrong number of arguments for '{subcommand}'. Try FUNCTION HELP.")


CASES = cases(
    {
        "members of a set are in order for a script": [
            ("SADD s c a 10 b 9", 5),
            script("return redis.call('sort', KEYS[1], 'by', 'nosort')", [b"10", b"9", b"a", b"b", b"c"], "1 s"),
            script("return redis.call('sort_ro', KEYS[1], 'by', '_', 'desc', 'limit', 1, 2)", [b"b", b"a"], "1 s"),
        ],
        "results become replies": [
            script("return 3.99", 3),
            script("return -3.99", -3),
            script("return {1/0, 0/0, 1e30}", [-(2**63)] * 3),
            script("return 'text'", b"text"),
            script("return true", 1),
            script("return false", None),
            script("return", None),
            script("return 1, 2", 1),
            script("return {1, {2, 'x'}, nil, 4}", [1, [2, b"x"]]),
            script("return {a = 1}", []),
            script("return {ok = 'fine'}", Simple("fine")),
            script("return {err = 'MY error'}", Error("MY error")),
            script("return {err = 'a\\r\\nb'}", Error("a  b")),
            script("return {err = 1}", []),
            script("return {double = 0.1}", 0.1),
            script("return {map = {a = {map = {b = 2}}}}", {b"a": {b"b": 2}}),
            script("return {set = {a = true}}", SetReply([b"a"])),
            script("return {big_number = '123'}", BigNumber(b"123")),
            script("return {verbatim_string = {format = 'txt', string = 'x'}}", Verbatim(b"x")),
            script("redis.setresp(3) return {true, false}", [True, False]),
            script("return function() end", None),
        ],
        "replies become results": [
            ("HSET h f 1", 1),
            ("ZADD z 1.5 m", 1),
            script("return redis.call('set', 'a', 0.5)", OK),
            script("return redis.call('get', 'a')", b"0.5"),
            script("return type(redis.call('get', 'none'))", b"boolean"),
            script("return redis.call('hgetall', 'h')", [b"f", b"1"]),
            script("return redis.call('zscore', 'z', 'm')", b"1.5"),
            script("redis.setresp(3) return redis.call('hgetall', 'h')", {b"f": b"1"}),
            script("redis.setresp(3) return redis.call('hgetall', 'h').map.f", b"1"),
            script("redis.setresp(3) return redis.call('zscore', 'z', 'm')", 1.5),
            script("redis.setresp(3) return type(redis.call('get', 'none'))", b"nil"),
            script("return redis.call('set', 'a', 'b').ok", b"OK"),
            script("return redis.pcall('incr', 'a').err", b"ERR value is not an integer or out of range"),
        ],
        "errors of commands": [
            ("SET a x", OK),
            script("return redis.call('incr', 'a')", "ERR value is not an integer or out of range"),
            script("return redis.pcall('incr', 'a')", NOT_INTEGER),
            script(
                "return redis.call('lpush', 'a', 'b')",
                "WRONGTYPE Operation against a key holding the wrong kind of value",
            ),
            script("return redis.call()", "ERR Please specify at least one argument for this redis lib call"),
            script("return redis.call({})", "ERR Lua redis lib command arguments must be strings or integers"),
            script("return redis.call('nosuch')", "ERR Unknown Redis command called from script"),
            script("return redis.call('object', 'nosuch', 'a')", "ERR Unknown Redis command called from script"),
            script("return redis.call('get')", "ERR Wrong number of args calling Redis command from script"),
            script(
                "return redis.call('object', 'encoding')", "ERR Wrong number of args calling Redis command from script"
            ),
            *(
                script(f"return redis.call({words})", "ERR This Redis command is not allowed from script")
                for words in (
                    *(
                        "'eval', 'return 1', 0",
                        "'fcall', 'f', 0",
                        "'script', 'flush'",
                        "'function', 'flush'",
                        "'multi'",
                    ),
                    *("'watch', 'a'", "'client', 'id'", "'config', 'get', 'x'", "'subscribe', 'a'"),
                )
            ),
        ],
        "errors of scripts": [
            (
                'EVAL "return 1\\n+ nil" 0',
                failed("return 1\n+ nil", "ERR user_script:2: attempt to perform arithmetic on a nil value", 2),
            ),
            script("error('x')", "ERR user_script:1: x"),
            script("error({err = 'MY x'})", "MY x"),
            script("error()", "ERR nil"),
            script(
                "return nosuch", "ERR user_script:1: Script attempted to access nonexistent global variable 'nosuch'"
            ),
            script("x = 1", "ERR user_script:1: Attempt to modify a readonly table"),
            script("redis.x = 1", "ERR user_script:1: Attempt to modify a readonly table"),
            (
                'EVAL "return (" 0',
                error("Error compiling script (new function): user_script:1: unexpected symbol near '<eof>'"),
            ),
            script("return pcall(redis.call, 'nosuch')", None),
        ],
        "what was written before an error stays": [
            script(
                "redis.call('set', 'a', 'x') redis.call('incr', 'a')", "ERR value is not an integer or out of range"
            ),
            ("GET a", b"x"),
        ],
        "an error without a code loses its line ends": [
            ("@only redis7 redis8", None),
            script("return redis.error_reply(string.char(13, 10, 120, 13)).err", b"ERR x"),
        ],
        "functions of the library": [
            script("return redis.error_reply('My error')", Error("My error")),
            script("return redis.error_reply('CODE')", error("CODE")),
            script("return redis.error_reply('-MY error')", Error("MY error")),
            script("return redis.error_reply('MY ' .. string.char(10, 120, 10)).err", b"MY x"),
            script("return redis.error_reply()", WRONG_REPLY),
            script("return redis.status_reply('fine')", Simple("fine")),
            script("return redis.status_reply({})", WRONG_REPLY),
            script("return redis.sha1hex('a')", b"86f7e437faa5a7fce15d1ddcb9eaeaea377667b8"),
            script("return redis.sha1hex(1) == redis.sha1hex('1') and redis.sha1hex(nil) == redis.sha1hex('')", 1),
            script("return redis.sha1hex()", "ERR wrong number of arguments"),
            script("return redis.log(redis.LOG_WARNING, 'x')", None),
            script("return redis.log(1)", "ERR redis.log() requires two arguments or more."),
            script("return redis.log('x', 'x')", "ERR First argument must be a number (log level)."),
            script("return redis.setresp()", "ERR redis.setresp() requires one argument."),
            script("return redis.setresp(4)", "ERR RESP version must be 2 or 3."),
            script("return redis.setresp(1/0)", "ERR RESP version must be 2 or 3."),
            script("return redis.replicate_commands()", 1),
            script("return redis.set_repl(redis.REPL_ALL)", None),
            script(
                "return redis.set_repl(99)",
                "ERR Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.",
            ),
            script("return {redis.breakpoint(), redis.debug('x')}", [None]),
            script("return redis.acl_check_cmd('get', 'a')", 1),
            script("return redis.acl_check_cmd('nosuch')", "ERR Invalid command passed to redis.acl_check_cmd()"),
            script("return redis.acl_check_cmd()", "ERR Please specify at least one argument for this redis lib call"),
            script("return redis.acl_check_cmd({})", "ERR Lua redis lib command arguments must be strings or integers"),
        ],
        "commands about the connection": [
            script(
                "return {redis.call('ping'), redis.call('ping', 'x'), redis.call('echo', 1.5)}",
                [Simple("PONG"), b"x", b"1.5"],
            ),
            script("return redis.pcall('ping', 'x', 'y')", error("wrong number of arguments for 'ping' command")),
            script("return #redis.call('time')", 2),
            script("return redis.call('publish', 'channel', 'x')", 0),
            script("redis.call('select', 3) return redis.call('set', 'a', 1)", OK),
            ("GET a", None),
            ("@select 3", None),
            ("GET a", b"1"),
            script("return redis.call('select', 99)", "ERR DB index is out of range"),
            script("return redis.pcall('select', 'x')", NOT_INTEGER),
            script("return redis.call('randomkey')", b"a"),
            script("redis.call('mset', 'b', 1, 'c', 1) return #redis.call('keys', '*')", 3),
            ("FLUSHDB", OK),
            script("return redis.call('randomkey')", None),
        ],
        "keys and arguments": [
            ('EVAL "return {KEYS, ARGV}" 1 a b c', [[b"a"], [b"b", b"c"]]),
            ('EVAL "return 1"', arity("eval")),
            ('EVAL "return 1" x', NOT_INTEGER),
            ('EVAL "return 1" -1', error("Number of keys can't be negative")),
            ('EVAL "return 1" 2 a', error("Number of keys can't be greater than number of args")),
        ],
        "the first line of a script": [
            ('EVAL "#!lua\\nreturn 1" 0', 1),
            ("EVAL \"#!lua flags=no-writes,allow-oom\\nreturn redis.call('get', 'a')\" 0", None),
            (
                "EVAL \"#!lua flags=no-writes\\nreturn redis.pcall('set', 'a', 1)\" 0",
                Error(READ_ONLY),
            ),
            ('EVAL "#!lua flags=bad\\nreturn 1" 0', error("Unexpected flag in script shebang: bad")),
            ('EVAL "#!lua name=x\\nreturn 1" 0', error("Unknown lua shebang option: name=x")),
            ('EVAL "#!python\\nreturn 1" 0', error("Unexpected engine in script shebang: #!python")),
            ('EVAL "#!lua" 0', error("Invalid script shebang")),
        ],
        "scripts that are known": [
            ("SCRIPT FLUSH", OK),
            (f"EVALSHA {sha('return 7')} 0", NO_SCRIPT),
            ("EVALSHA x x", NO_SCRIPT),
            (f"SCRIPT EXISTS {sha('return 7')} x", [0, 0]),
            script("return 7", 7),
            (f"EVALSHA {sha('return 7').upper()} 0", 7),
            (f"EVALSHA_RO {sha('return 7')} 0", 7),
            (f"EVALSHA_RO {sha('return 9')} 0", NO_SCRIPT),
            ('SCRIPT LOAD "return 8"', sha("return 8").encode()),
            ('SCRIPT LOAD "return 8"', sha("return 8").encode()),
            (f"EVALSHA {sha('return 8')} 0", 8),
            (f"EVALSHA {sha('return 8')} 1", error("Number of keys can't be greater than number of args")),
            ("FLUSHALL", OK),
            (f"SCRIPT EXISTS {sha('return 7').upper()} {sha('return 8')}", [1, 1]),
            ("SCRIPT FLUSH ASYNC", OK),
            ("SCRIPT FLUSH now", error("SCRIPT FLUSH only support SYNC|ASYNC option")),
            (f"EVALSHA {sha('return 8')} 0", NO_SCRIPT),
            (
                'SCRIPT LOAD "return ("',
                error("Error compiling script (new function): user_script:1: unexpected symbol near '<eof>'"),
            ),
            ("SCRIPT KILL", Error("NOTBUSY No scripts in execution right now.")),
            ("SCRIPT DEBUG no", OK),
            ("SCRIPT DEBUG maybe", error("Use SCRIPT DEBUG YES/SYNC/NO")),
            ("SCRIPT nosuch", error("unknown subcommand 'nosuch'. Try SCRIPT HELP.")),
        ],
        "scripts that only read": [
            ("SET a 1", OK),
            ("EVAL_RO \"return redis.call('get', KEYS[1])\" 1 a", b"1"),
            (
                "EVAL_RO \"return redis.call('del', 'a')\" 0",
                failed("return redis.call('del', 'a')", READ_ONLY),
            ),
            ('EVAL_RO "#!lua\\nreturn 1" 0', NOT_READ_ONLY),
            ('EVAL_RO "#!lua flags=no-writes\\nreturn 1" 0', 1),
            ("GET a", b"1"),
        ],
        "functions": [
            ("FUNCTION FLUSH", OK),
            load(ONE, b"one"),
            load(ONE, error("Library 'one' already exists")),
            load(ONE, b"one", "REPLACE"),
            load(ONE, error("Unknown option given: now"), "now"),
            load(READER, b"reader"),
            load(BROKEN, b"broken"),
            ("SET a 1", OK),
            ("FCALL run 1 a b", [[b"a"], [b"b"]]),
            ("FCALL RUN 0", [[], []]),
            ("FCALL nosuch 0", error("Function not found")),
            ("FCALL nosuch x", error("Function not found")),
            ("FCALL run x", error("Bad number of keys provided")),
            ("FCALL run 3", error("Number of keys can't be greater than number of args")),
            ("FCALL_RO run 0", NOT_READ_ONLY),
            ("FCALL_RO read 1 a", b"1"),
            (
                "FCALL fail 0",
                Error(
                    "ERR user_function:3: attempt to perform arithmetic on a nil value"
                    " script: fail, on @user_function:3."
                ),
            ),
            (
                "FUNCTION STATS",
                {b"running_script": None, b"engines": {b"LUA": {b"libraries_count": 3, b"functions_count": 3}}},
            ),
            (
                "FUNCTION LIST LIBRARYNAME r* WITHCODE",
                [
                    {
                        b"library_name": b"reader",
                        b"engine": b"LUA",
                        b"functions": [
                            {b"name": b"read", b"description": b"reads", b"flags": SetReply([Simple("no-writes")])}
                        ],
                        b"library_code": READER.encode(),
                    }
                ],
            ),
            ("FUNCTION LIST LIBRARYNAME", error("library name argument was not given")),
            ("FUNCTION LIST x", error("Unknown argument x")),
            ("FUNCTION DELETE reader", OK),
            ("FUNCTION DELETE reader", error("Library not found")),
            ("FCALL_RO read 1 a", error("Function not found")),
            ("FUNCTION KILL", Error("NOTBUSY No scripts in execution right now.")),
            ("FUNCTION FLUSH now", error("FUNCTION FLUSH only supports SYNC|ASYNC option")),
            ("FUNCTION FLUSH SYNC x", _too_many_words("FLUSH")),
            ("FUNCTION RESTORE x FLUSH y", _too_many_words("RESTORE")),
            ("FUNCTION FLUSH SYNC", OK),
            ("FUNCTION LIST", []),
        ],
        "libraries that are refused": [
            ("FUNCTION FLUSH", OK),
            load("return 1", error("Missing library metadata")),
            load("#!lua name=a", error("Invalid library metadata")),
            load("#!lua\nreturn 1", error("Library name was not given")),
            load("#!lua name=a name=b\n", error("Invalid metadata value, name argument was given multiple times")),
            load("#!lua name=a x=b\n", error("Invalid metadata value given: x=b")),
            load("#!python name=a\n", error("Engine 'python' not found")),
            load("#!lua name=a\nreturn 1", error("No functions registered")),
            load(
                "#!lua name=a\nreturn (",
                error("Error compiling function: user_function:2: unexpected symbol near '<eof>'"),
            ),
            load(
                "#!lua name=a\nredis.call('get', 'a')",
                not_registered("ERR user_function:2: Script attempted to access nonexistent global variable 'call'"),
            ),
            load(
                "#!lua name=a\nmath.floor(1)",
                not_registered("ERR user_function:2: Script attempted to access nonexistent global variable 'math'"),
            ),
            *(
                load(f"#!lua name=a\nredis.register_function{arguments}", not_registered(f"ERR {message}"))
                for arguments, message in {
                    "()": "wrong number of arguments to redis.register_function",
                    "('a', 1)": "second argument to redis.register_function must be a function",
                    "({}, 1)": "first argument to redis.register_function must be a string",
                    "('a')": "calling redis.register_function with a single argument is only applicable to Lua table"
                    " (representing named arguments).",
                    "{}": "redis.register_function must get a function name argument",
                    "{function_name='a'}": "redis.register_function must get a callback argument",
                    "{function_name={}}": "function_name argument given to redis.register_function must be a string",
                    "{callback=1}": "callback argument given to redis.register_function must be a function",
                    "{flags=1}": "flags argument to redis.register_function must be a table representing function"
                    " flags",
                    "{flags={'x'}}": "unknown flag given",
                    "{x=1}": "unknown argument given to redis.register_function",
                    "('a b', function() end)": "Library names can only contain letters, numbers, or underscores(_) and"
                    " must be at least one character long",
                }.items()
            ),
            load(ONE, b"one"),
            load(ONE.replace("name=one", "name=other"), error("Function run already exists")),
        ],
        "a library that registers a name twice": [
            ("@only redis7 valkey", None),
            load(
                "#!lua name=a\nlocal f, r = function() end, redis.register_function r('x', f) r('x', f)",
                not_registered("ERR Function already exists in the library"),
            ),
        ],
        "FUNCTION DUMP and RESTORE": [
            ("FUNCTION FLUSH", OK),
            load(ONE, b"one"),
            (
                "FUNCTION DUMP",
                b"\xf5" + b"\x40" + bytes((len(ONE),)) + ONE.encode() + b"\n\x00\x0f\x82\xa3\xd5\x03\x9a\x87\x0c",
            ),
            ("FUNCTION RESTORE x", error("DUMP payload version or checksum are wrong")),
            (
                "FUNCTION RESTORE x sometimes",
                error("Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE."),
            ),
        ],
    }
)


@pytest.mark.parametrize("case", CASES, ids=lambda case: case.name)
def test_case(case: Case) -> None:
    run_on_machine(case)
