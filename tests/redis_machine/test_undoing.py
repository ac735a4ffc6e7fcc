"""A script, a transaction or an extension's command that meets one of raftkv's limits has written nothing."""

from functools import partial

import pytest

from raftkv.commands.replies import OK, Error
from raftkv.machine.interface import DEFERRED
from raftkv.machine.internal_commands import WITH_MESSAGES, configure_command, exec_command, watch_command
from raftkv.machine.undo import WRITES_UNDONE
from raftkv.redis.engine.limits import NOTHING_WRITTEN
from raftkv.redis.engine.versions import NEWEST, UNDO_SINCE
from raftkv.redis.extensions.defaults import default_extensions
from raftkv.redis.machine import with_extensions
from raftkv.redis.scripting.host import sha_of
from raftkv.testing.memory_log import MemoryLog
from tests.redis_machine.casework import context, words
from tests.support.limit_cases import (
    DATA,
    NUMBERS,
    OF_COMMANDS,
    OF_LUA,
    OF_SCRIPTS,
    OF_TRANSACTIONS,
    STEPS_MAX,
    TOO_MUCH_MEMORY,
    blobs,
    calling,
    lower_limits,
    script,
)
from tests.support.replies import says

COUNT = words("INCR {a}count")
ENDLESS = script("redis.call('INCR', KEYS[1]) while true do end")
PUBLISH = "redis.call('PUBLISH', 'channel', 'message')"


class Members:
    """One member that replies and publishes notifications, and one that does neither. They must stay equal."""

    def __init__(self, version=NEWEST):
        self.machines = [with_extensions([*default_extensions(), blobs]) for _ in range(2)]
        self.machines[0].report_events("KEA", lambda _channel, _message: None)
        self.partial_writes = []
        self.machines[0].keyspace.meter.on_partial_write = self.partial_writes.append
        self._logs = [MemoryLog(each) for each in self.machines]
        self._version, self._index = version, 0
        self.apply(configure_command({"script_steps_max": STEPS_MAX}), *DATA)

    def _context(self, index, wants_replies):
        entry = context(index)
        entry.version, entry.wants_replies = self._version, wants_replies
        return entry

    def apply(self, *commands):
        self._index += 1
        (replies, self.entry), (_, silent) = (
            log.apply(partial(self._context, self._index, log is self._logs[0]), list(commands)) for log in self._logs
        )
        assert self.entry.undone == silent.undone
        assert not self.entry.exceptions
        assert len({each.state_hash() for each in self.machines}) == 1
        return replies

    def call(self, argv):
        return self.apply(argv)[0]

    def execute(self, *commands, watched=()):
        return self.call(exec_command(list(commands), {}, list(watched)))

    @property
    def written(self):
        return self.machines[1].keyspace.databases[0].values.keys() - {b"{a}stream", *(argv[1] for argv in DATA)}

    @property
    def messages(self):
        return [message for channel, message, _ in self.entry.published if channel == b"channel"]


@pytest.fixture
def members(monkeypatch):
    lower_limits(monkeypatch)
    return Members()


@pytest.mark.parametrize("name", OF_SCRIPTS)
def test_a_script(members, name):
    [argv], text = OF_SCRIPTS[name]
    assert says(members.call(argv), text, WRITES_UNDONE)
    assert members.entry.undone.subject == f"script {sha_of(argv[1]).decode()}"
    assert not members.written
    assert not members.messages


def test_the_memory_of_a_script(members):
    members.call(configure_command({"script_steps_max": 0}))
    assert says(members.call(TOO_MUCH_MEMORY), "table.concat", WRITES_UNDONE)
    assert not members.written


@pytest.mark.parametrize("name", OF_SCRIPTS)
def test_a_function(members, name):
    [(_, body, *arguments)], text = OF_SCRIPTS[name]
    library = b"#!lua name=library\nredis.register_function('f', function(KEYS, ARGV) %b end)" % body
    assert members.call([b"FUNCTION", b"LOAD", library]) == b"library"
    assert says(members.call([b"FCALL", b"f", *arguments]), text, WRITES_UNDONE)
    assert not members.written


@pytest.mark.parametrize("name", sorted(OF_COMMANDS.keys() - {"JSON", "SORT", "extension value"}))
def test_a_call_from_an_extension(members, name):
    [argv], text = OF_COMMANDS[name]
    assert says(members.call([b"BLOBS.CALL", argv[0], b"{a}count", *argv[1:]]), text, WRITES_UNDONE)
    assert not members.written


def test_a_command_of_an_extension(members):
    [argv], text = OF_COMMANDS["extension value"]
    assert says(members.call(argv), text, WRITES_UNDONE)
    assert not members.written
    assert not members.messages


@pytest.mark.parametrize("name", OF_TRANSACTIONS)
def test_a_transaction(members, name):
    commands, text = OF_TRANSACTIONS[name]
    assert says(members.execute(COUNT, *commands, COUNT), text, WRITES_UNDONE)
    assert not members.written


def test_the_script_cache(members):
    assert says(members.execute(COUNT, [b"SCRIPT", b"LOAD", b" " * 6000]), "SCRIPT FLUSH", WRITES_UNDONE)
    assert not members.written


@pytest.mark.parametrize("read", ["HGETALL {a}hash", "HKEYS {a}hash", "SMEMBERS {a}set"])
def test_the_replies_of_a_transaction(members, read):
    members.apply(words(f"HSET {{a}}hash {NUMBERS} " + NUMBERS.replace(" ", "x x") + " " + NUMBERS.replace(" ", "y y")))
    members.apply(words("SADD {a}set " + NUMBERS.replace(" ", "x x")))
    assert not any(map(says, members.execute(COUNT, *[words(read)] * 50)))
    assert says(members.execute(COUNT, *[words(read)] * 200), "replies are too large", WRITES_UNDONE)
    assert members.call(words("GET {a}count")) == b"1"


def test_eight_reads_may_be_as_large_as_their_data(members):
    members.call([b"RPUSH", b"{a}numbers", *[b"1"] * 20_000])
    assert len(members.execute(COUNT, *[words("SORT_RO {a}numbers")] * 8)) == 9
    assert says(members.execute(COUNT, *[words("SORT_RO {a}numbers")] * 9), "too much work")


def test_reads_that_differ_between_members_take_no_random_numbers_of_the_entry(members):
    members.execute(words("RANDOMKEY"), words("SRANDMEMBER {a}set"), words("SPOP {a}set"))


# ---- what needs no undo


@pytest.mark.parametrize("name", OF_LUA)
def test_a_script_that_has_only_published_is_stopped(members, name):
    end, text = OF_LUA[name]
    first, second = members.apply(script(PUBLISH), script(f"{PUBLISH} {PUBLISH} {end}"))
    assert first is None
    assert says(second, text, NOTHING_WRITTEN)
    assert members.entry.undone is None
    assert members.messages == [b"message"]
    reply, messages = members.call([WITH_MESSAGES, b"", *script(f"{PUBLISH} {end}")])
    assert says(reply, NOTHING_WRITTEN)
    assert messages == []


@pytest.mark.parametrize("name", sorted(OF_TRANSACTIONS.keys() - {"extension value", "unforeseen work"}))
def test_a_transaction_that_has_not_written_is_stopped(members, name):
    commands, text = OF_TRANSACTIONS[name]
    failing = words("INCR {a}set")
    assert says(members.execute(script(PUBLISH), failing, *commands, COUNT), text, NOTHING_WRITTEN)
    assert members.entry.undone is None
    assert not members.written
    assert not members.messages
    assert members.execute(COUNT) == [1]


@pytest.mark.parametrize(
    "end",
    [
        "redis.call('INCR', '{a}set')",
        "error('stack overflow')",
        "return redis.error_reply('ERR the script was ended')",
        "error(redis.pcall('DUMP', '{a}long'))",
        "local function f() f() end error(select(2, pcall(f)))",
        "local t = {} t[1] = t cjson.encode(t)",
        "cjson.decode(('['):rep(1001))",
        "unpack({}, 1, 9000)",
        "string.find('', ('()'):rep(40))",
        "redis.call('SETRANGE', '{a}string', 6e8, 'x')",
        "redis.pcall('RESTORE', 'k', 0, ARGV[1]) redis.call('RESTORE', 'k', 0, 'x')",
    ],
)
def test_own_errors_caught_errors_and_limits_of_redis_keep_the_writes(members, end):
    argv = [*script(f"redis.call('INCR', KEYS[1]) {end}"), OF_COMMANDS["RESTORE"].commands[0][-1]]
    assert isinstance(members.call(argv), Error)
    failed, count = members.execute(argv, COUNT)
    assert isinstance(failed, Error)
    assert count == 3
    assert not members.partial_writes


def test_the_writes_of_a_command_that_has_failed_count(members):
    caught = "redis.pcall('BLOBS.STORE', '{a}stored', '{a}blob', 2000)"
    assert says(members.call(script(f"{caught} while true do end")), WRITES_UNDONE)
    failing = script("redis.call('INCR', KEYS[1]) error('own')")
    assert says(members.execute(failing, *OF_COMMANDS["DUMP"].commands), WRITES_UNDONE)
    assert not members.written


# ---- the rest of the entry


def test_earlier_commands_run_once_and_later_ones_are_deferred(members):
    counting = script("return redis.call('INCR', KEYS[1])")
    reading = [b"EVAL_RO", *script("return 0")[1:]]
    *earlier, undone, later = members.apply(
        counting, reading, exec_command([counting, reading], {}, []), words("JSON.SET {a}j $ 1"), ENDLESS, COUNT
    )
    assert earlier == [1, 0, [2, 0], OK]
    assert says(undone, WRITES_UNDONE)
    assert later is DEFERRED
    assert members.call(COUNT) == 3


def test_an_undone_transaction_releases_its_watches(members):
    stamp = members.call(watch_command([b"{a}count"]))
    assert says(members.execute(ENDLESS, watched=[(0, b"{a}count", stamp)]), WRITES_UNDONE)
    assert members.machines[0].keyspace.watches.count == 0


# ---- older entries


def test_older_entries_keep_their_writes_and_report_them(monkeypatch):
    lower_limits(monkeypatch)
    members, name = Members(UNDO_SINCE - 1), sha_of(ENDLESS[1]).decode()
    assert members.call(ENDLESS).text.endswith(
        "(script-steps-max). What it had written is kept. Do less in one script, or restore the automatic limit with"
        f" CONFIG SET script-steps-max 0. Script: {name}"
    )
    [claiming] = OF_COMMANDS["XCLAIM"].commands
    too_many = "ERR at most 2 IDs are possible at a time; the command was not carried out"
    assert members.execute(claiming, COUNT) == [Error(too_many), 2]
    assert members.call(calling(claiming)).text.endswith("on @user_script:1.")
    assert members.execute(ENDLESS, COUNT)[1] == 5
    members.call(script("while true do end"))
    members.execute(claiming)
    assert [each.subject for each in members.partial_writes] == [
        f"script {name}",
        "XCLAIM in a transaction",
        f"script {sha_of(calling(claiming)[1]).decode()}",
        f"script {name} in a transaction",
    ]
