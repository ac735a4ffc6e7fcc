"""From redis-server's arguments and files to the settings of a member."""

import hashlib
import os
import shlex
from pathlib import Path

import pytest

from raftkv.cli.redis_server.configuration import translate
from raftkv.cli.redis_server.directives import DirectiveReader
from raftkv.errors import ConfigError
from raftkv.server.file_modes import exposed_settings_file
from raftkv.settings import AUTO_ID, BY_NAME, DEFAULTS, SETTINGS


@pytest.fixture(autouse=True)
def in_empty_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def configured(line="", **env):
    return translate(DirectiveReader(shlex.split(line)).read(), env)


def refusal(line):
    with pytest.raises(ConfigError) as raised:
        configured(line)
    return str(raised.value)


def test_the_defaults_are_those_of_redis():
    found = configured()
    client, peer = found.settings.client, found.settings.peer
    assert (client.host, client.port, client.protected_mode, peer.host, peer.port) == ("*", 6379, True, "127.0.0.1", 0)
    assert found.settings.node.data_dir == "member"
    values = [found.value_of(name) for name in ("dir", "save", "appendonly", "dbfilename")]
    assert values == [os.getcwd(), "3600 1 300 100 60 10000", "no", "dump.rdb"]


def test_flags_override_the_file_which_overrides_variables_and_the_settings_file():
    Path("own.toml").write_text("[client]\nport = 1")
    Path("redis.conf").write_text("client-port 3")
    env = {"RAFTKV_CONFIG": "own.toml"}
    assert configured(**env).settings.client.port == 1
    env["RAFTKV_CLIENT_PORT"] = "2"
    ports = [configured(line, **env).settings.client.port for line in ("", "redis.conf", "redis.conf --port 4")]
    assert ports == [2, 3, 4]


@pytest.mark.parametrize(
    ("line", "name", "value"),
    [
        ("'--PORT 7'", "client.port", 7),
        ("--requirepass --port", "client.requirepass", "--port"),
        ("--requirepass 'a \"b'", "client.requirepass", 'a "b'),
        ("--save --port 7", "client.port", 7),
        ("--maxmemory 1MB", "redis.memory_bytes_max", (1 + 96) << 20),
        ("--maxmemory 0", "redis.memory_bytes_max", 0),
        ("--maxmemory 1gb --redis-memory-bytes-max 5", "redis.memory_bytes_max", 5),
        ("--client-output-buffer-limit pubsub 1k 2 3 --client-output-buffer-limit normal 0 0 0",
         "client.pubsub_buffer_limit", "1000 2 3"),
        ("--node-id auto --cluster-join a:1 --peer-port 8001", "node.id", AUTO_ID),
        ("--daemonize yes --daemonize NO --replicaof no one --supervised auto --port 0 --port 7", "client.port", 7),
        ("--appendfsync no --appendonly no --save ''", "storage.fsync", "always"),
        ("--bind '*'", "client.host", "0.0.0.0"),
        ("--bind '::*'", "client.host", "::"),
        ("--bind '* -::*'", "client.host", "*"),
        ("--bind 0.0.0.0 ::", "client.host", "*"),
        ("--bind 10.0.0.1", "client.host", "10.0.0.1"),
        ("--bind -::1 127.0.0.1", "client.host", "127.0.0.1"),
    ],
)  # fmt: skip
def test_a_directive_gives_its_setting(line, name, value):
    assert BY_NAME[name].get(configured(line).settings) == value


@pytest.mark.parametrize(
    ("bind", "host", "more_hosts"),
    [
        ("0.0.0.0 -::1", "0.0.0.0", ("-::1",)),
        ("::1 *", "0.0.0.0", ("::1",)),
        ("127.0.0.1 -::*", "::", ("127.0.0.1",)),
        ("127.0.0.1 10.0.0.1 -::1", "10.0.0.1", ("127.0.0.1", "-::1")),
    ],
)
def test_protected_mode_sees_the_address_that_other_machines_can_reach(bind, host, more_hosts):
    settings = configured(f"--bind {bind}").settings
    assert (settings.client.host, settings.redis_conf.more_hosts) == (host, more_hosts)


HASH = "#" + hashlib.sha256(b"secret").hexdigest()


@pytest.mark.parametrize(
    ("rules", "password"),
    [
        ("nopass ~* &*", ""),
        (f"{HASH} ~* &*", "secret"),
        ("nopass sanitize-payload ~* &*", ""),
        (f"sanitize-payload {HASH} ~* &* alldbs", "secret"),
    ],
)
def test_a_user_line_may_repeat_requirepass(rules, password):
    line = f"--user default on {rules} +@all --requirepass"
    assert configured(f"{line} '{password}'").settings.client.requirepass == password
    for other in {"", "secret", "other"} - {password}:
        assert "contradicts requirepass" in refusal(f"{line} '{other}'")


@pytest.mark.parametrize(
    "line",
    [
        "app on nopass ~* &* +@all",
        "default off nopass ~* &* +@all",
        "default on ~* &* +@all",
        f"default on {HASH} #{'0' * 64} ~* &* +@all",
        "default on nopass ~app:* &* +@all",
        "default on nopass ~* +@all",
        "default on nopass ~* &* db=0 +@all",
        "default on nopass ~* &* +@all -flushall",
    ],
)
def test_a_user_line_with_another_meaning_is_refused(line):
    assert "ACL SETUSER" in refusal(f"--user {line} --user default on nopass ~* &* +@all")
    assert configured(f"--user {line} --user ''").settings == configured().settings


def test_only_a_given_password_of_the_default_user_is_restored():
    lines = ["--requirepass a", "--requirepass ''", "", "--requirepass a --client-user joiner"]
    assert [configured(line).settings.redis_conf.has_password for line in lines] == [True, True, False, False]
    assert configured(RAFTKV_CLIENT_REQUIREPASS="a").settings.redis_conf.has_password


def test_every_setting_of_raftkv_is_a_directive():
    flags = [word for each in SETTINGS for word in (f"--{each.dashed}", each.text(each.default))]
    settings = configured(shlex.join(flags)).settings
    assert [each.name for each in SETTINGS if each.get(settings) != each.get(DEFAULTS)] == ["cluster.members"]


def test_dir_is_the_base_of_the_member_and_of_relative_paths():
    Path("data").mkdir()
    Path("data/more.conf").write_text("peer-secret-file secret\nbackup-directory s3://bucket")
    settings = configured(
        "--dir /missing --dir " + shlex.quote(f"{os.getcwd()}/data") + " --include more.conf"
    ).settings
    assert settings.peer.secret_file == f"{os.getcwd()}/data/secret"
    assert settings.backup.directory == "s3://bucket"
    assert configured("--dir data", RAFTKV_NODE_DATA_DIR="own").settings.node.data_dir == f"{os.getcwd()}/data/member"
    assert configured(RAFTKV_NODE_DATA_DIR="own").settings.node.data_dir == "own"


def test_only_values_other_than_redis_defaults_are_listed_as_without_effect():
    usual = "--appendfsync everysec --rdbcompression yes --proto-max-bulk-len 512mb --disable-thp YES --logfile ''"
    assert configured(f"{usual} --acllog-max-len 5 --save '' --dbfilename a").without_effect == []
    assert configured("--logfile a --appendfsync no --hz 20").without_effect == ["appendfsync", "hz", "logfile"]


@pytest.mark.parametrize(
    ("line", "remedy"),
    [
        ("requirepas hunter2", "Did you mean requirepass?"),
        ("hunter2", "unknown directive"),
        ("requirepass=hunter2", "as in: port 6379"),
        ("requirepass hunter2 # mine", "takes one value, not 3"),
        ('requirepass "hunter2', "unbalanced quotes"),
        ("requirepass", "takes one value, not 0"),
        ("rename-command CONFIG hunter2", "ACL SETUSER"),
        ("user app on >hunter2", "ACL SETUSER"),
        ("aclfile users.acl", "client-users-file"),
        ("replicaof primary 6379", "cluster-join"),
        ("slaveof primary 6379", "cluster-join"),
        ("cluster-enabled yes", "client-routing"),
        ("tls-port 6380", "tls-clients"),
        ("tls-key-file-pass hunter2", "must not have a password"),
        ("tls-alt-key-file-pass hunter2", "must not have a password"),
        ("tls-alt-cert-file other.pem", "tls-cert-file"),
        ("tls-expected-peer-name db.example.com", "tls-member-names"),
        ("tls-groups X25519", "OpenSSL chooses"),
        ("preload-file rdb:/a.rdb", "raftkv import"),
        ("maxclients-reserved 5", "no connections are reserved"),
        ("client-default-resp 3", "HELLO 3"),
        ("role readers +@read", "ACL SETUSER"),
        ("unixsocket redis.sock", "connect to the port"),
        ("port 0", "Give a port"),
        ("port 70000", "between 0 and 65535"),
        ("loadmodule json.so", "built in"),
        ("daemonize yes", "--daemonize no"),
        ("supervised systemd", "--supervised no"),
        ("supervised upstart", "--supervised no"),
        ("bind 127.0.0.1 10.0.0.1 10.0.0.2", "one address"),
        ("bind 10.0.0.1 ::", "one address"),
        ('bind ""', "one address"),
        ("dir missing", "Create it"),
        ('dir ""', "Create it"),
        (r'dir "a\x00"', "null byte"),
        ("dbfilename ../dump.rdb", "not a path"),
        ("appenddirname member", "another name"),
        ("appenddirname set-aside", "another name"),
        ("appendfilename dump.rdb", "another name"),
        ("include missing.conf", "cannot be read"),
        ("include /dev/zero", "1 MiB"),
        ("machine-class register", "raftkv serve"),
        ("tls-clients required", "needs a certificate"),
    ],
)
def test_a_refusal_has_the_place_and_the_remedy_but_no_password(line, remedy):
    Path("redis.conf").write_text(f"# comment\n\n{line}\n")
    for arguments, place in (
        ("redis.conf", "redis.conf:3: "),
        (shlex.join(["--hz", "5", f"--{line}"]), "argument 3: "),
    ):
        message = refusal(arguments)
        assert message.startswith(place)
        assert remedy in message
        assert "hunter2" not in message


def test_arguments_that_do_not_fit_together_are_refused():
    assert "--peer-port" in refusal("--cluster-join other:6379")
    assert "Remove one" in refusal("--dir . --node-data-dir other")
    assert "expected a flag" in refusal("-p 6379")
    assert "storage-fsync" in refusal("--appendfsync always --storage-fsync off")


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
@pytest.mark.parametrize("newline", ["\n", "\r\n", "\r"])
def test_a_file_works_as_editors_save_it(encoding, newline):
    Path("redis.conf").write_text("port 7\n  # it's a comment\nrequirepass größe\n", encoding, newline=newline)
    client = configured("redis.conf").settings.client
    assert (client.port, client.requirepass) == (7, "größe")


def test_an_include_loop_is_refused_but_a_file_may_be_included_twice():
    Path("a.conf").write_text("include b.conf\ninclude b*.conf\ninclude none*.conf")
    Path("b.conf").write_text("port 7")
    assert configured("a.conf").settings.client.port == 7
    Path("b.conf").write_text("include ./a.conf")
    assert refusal("a.conf") == "b.conf:1: include: './a.conf' includes itself through this line. Remove the loop"


def test_includes_are_limited():
    for number in range(300):
        Path(str(number)).write_text(f"include {number + 1}")
    assert "at most 200 files" in refusal("0")


def test_a_reload_keeps_what_came_through_a_pipe():
    reading, writing = os.pipe()
    os.write(writing, b"requirepass secret")
    os.close(writing)
    reader = DirectiveReader([f"/dev/fd/{reading}"])
    passwords = [translate(reader.read(), {}).settings.client.requirepass for _ in range(2)]
    os.close(reading)
    assert passwords == ["secret", "secret"]


@pytest.mark.parametrize(("line", "warnings"), [("requirepass a", 1), ("# requirepass a", 0), ('requirepass ""', 0)])
def test_a_password_that_everybody_can_read_gets_a_warning(line, warnings):
    Path("redis.conf").write_text(line)
    Path("redis.conf").chmod(0o644)
    assert len(list(exposed_settings_file("redis.conf"))) == warnings


def test_one_start_names_every_refused_line_in_order():
    lines = [
        "daemonize yes",
        "hz 10",
        "rename-command A B",
        "nonsense 1",
        'requirepass "a',
        "include missing.conf",
        "rename-command C D",
        "maxmemory much",
        "dbfilename a/b",
        "bind 10.0.0.1 10.0.0.2",
        "user app on",
        "machine-class register",
    ]
    Path("redis.conf").write_text("\n".join(lines))
    places = [line.partition(": ")[0] for line in refusal("redis.conf --a=b c --tls-port 1").splitlines()]
    assert places == [*(f"redis.conf:{number}" for number in range(1, 13) if number != 2), "argument 2", "argument 4"]


def test_the_reading_of_a_file_without_settings_ends_early():
    Path("redis.conf").write_text("x\n" * 500_000)
    *errors, last = refusal("redis.conf").splitlines()
    assert (len(errors), last) == (100, "these are the first 100 errors. The rest was not checked")


def test_the_directives_of_redis_8_12_and_valkey_9_2_without_effect_are_listed():
    usual = "--backupdirname backupdir --off-cpu-tracking yes --repl-compression 0 --log-format legacy --tls-groups ''"
    assert configured(usual).without_effect == []
    given = {
        "bitmap-default-roaring": "yes",
        "hash-min-template-entries": "4",
        "hide-user-data-from-log": "yes",
        "io-threads-client-types": "master normal",
        "rdbcompression": "zstd",
        "repl-compression": "lz4",
        "watchdog-period": "5",
    }
    found = configured(" ".join(f"--{name} {value}" for name, value in given.items()))
    assert (found.without_effect, found.value_of("hide-user-data-from-log")) == (list(given), "no")
