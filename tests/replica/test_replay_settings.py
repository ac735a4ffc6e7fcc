"""The audit of settings: none that a member has for itself changes the result of an entry."""

import ast
from contextlib import closing
from pathlib import Path

import pytest

import raftkv
from raftkv.settings import SETTINGS
from tests.support.cluster import Cluster

PACKAGE = Path(raftkv.__file__).parent
EXECUTES_ENTRIES = ("acl", "commands", "lua", "machine", "redis", "replica/system", "sharding")
SECTIONS_NEAR_STATE = {"effects", "machine", "redis", "session"}
IN_MACHINE_RECORD = {
    "redis.default_extensions",
    "machine.class",
    "machine.options",
    "redis.databases",
    "redis.extensions",
}
"""See test_machine_record.py and tests/extensions/."""

OTHER_VALUES = {
    "client.requirepass": "other",
    "client.transaction_commands_max": "1",
    "effects.concurrent_max": "1",
    "effects.outbox_bytes_max": "1048576",
    "effects.outbox_max": "1",
    "effects.paused": "yes",
    "effects.retry_ms_max": "100",
    "effects.retry_ms_min": "1",
    "effects.timeout_ms": "1",
    "effects.waiting_max": "1",
    "machine.accept_replay": "3",
    "machine.read_timeout_ms": "1",
    "machine.strict": "yes",
    "machine.warn_nondeterminism": "yes",
    "redis.enable_debug_command": "yes",
    "redis.eviction_policy": "allkeys-lfu",
    "redis.eviction_samples": "1",
    "redis.lfu_decay_minutes": "0",
    "redis.lfu_log_factor": "0",
    "redis.memory_percent_max": "1",
    "redis.memory_bytes_max": "1",
    "redis.notify_keyspace_events": "KEAmn",
    "redis.search_default_dialect": "3",
    "redis.version": "6.2.0",
    "session.replies_max": "1",
    "session.reply_bytes_max": "64",
    "session.reply_bytes_total_max": "65536",
    "session.sessions_max": "1",
    "session.ttl_ms": "1000",
    "session.ttl_ms_max": "60000",
}
OBSERVATIONS = (
    "redis.REDIS_VERSION",
    "redis.pcall('INFO')",
    "redis.pcall('CONFIG', 'GET', '*')",
    "redis.pcall('OBJECT', 'FREQ', 'k')",
    "redis.pcall('OBJECT', 'IDLETIME', 'k')",
    "redis.pcall('MEMORY', 'USAGE', 'k')",
    "redis.pcall('DEBUG', 'OBJECT', 'k')",
    "redis.pcall('PUBLISH', 'channel', 'message')",
    "redis.acl_check_cmd('GET', 'k')",
)
"""How a script might learn of a setting."""


def test_each_setting_near_the_state_is_audited():
    names = {setting.name for setting in SETTINGS if setting.section in SECTIONS_NEAR_STATE}
    missing = sorted(names - IN_MACHINE_RECORD - OTHER_VALUES.keys())
    assert not missing, f"Add {', '.join(missing)} to OTHER_VALUES in this test, with a value other than the default."


def test_code_that_executes_entries_imports_no_settings_but_constants():
    imported = {
        alias.name
        for folder in EXECUTES_ENTRIES
        for path in (PACKAGE / folder).rglob("*.py")
        if "settings import" in (text := path.read_text("utf-8")) or "config import" in text
        for node in ast.walk(ast.parse(text))
        if isinstance(node, ast.ImportFrom) and node.module.endswith((".settings", ".config"))
        for alias in node.names
    }
    assert imported == {"DEFAULTS", "GROUPS_MAX"}


@pytest.mark.long
@pytest.mark.parametrize(("name", "value"), OTHER_VALUES.items())
def test_a_follower_with_another_value_gets_the_same_state(name, value):
    with closing(Cluster(voters=3)) as cluster:
        cluster._flags[name.replace(".", "-").replace("_", "-")] = value
        cluster.restart(2)
        cluster.open(2)
        client = cluster.connect()
        client.pipeline("MULTI", f"SET k {'v' * 100}", "SET brief v PX 10", "GET missing", "EXEC")
        for session in client.pipeline("RAFT.SESSION OPEN", "RAFT.SESSION OPEN TTL 100000"):
            client.pipeline(f"RAFT.ONCE {session} 1 GETEX k", f"RAFT.ONCE {session} 2 INCR n")
        for count, observation in enumerate(OBSERVATIONS, 1):
            script = f"return redis.call('RPUSH', 'seen', cjson.encode({observation}))"
            assert client.call(b"EVAL", script.encode(), b"0") == count
        cluster.advance(300)
        replicas = cluster.replicas.values()
        assert len({(each.applied, each.machine.state_hash(), each.system_machine.digest()) for each in replicas}) == 1
