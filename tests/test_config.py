"""Settings: every way to be wrong is named; later sources win; the relations hold."""

import re
from collections.abc import Mapping
from pathlib import Path

import pytest

from raftkv.addresses import join_address, split_address
from raftkv.config import load, overridden, with_values
from raftkv.errors import ConfigError
from raftkv.settings import AUTO_ID, BY_NAME, SETTINGS, Setting, Settings

THREE = "1=a:8001,2=b:8001,3=c:8001"
ROOT = Path(__file__).parent.parent


def refused(
    path: Path | None = None, env: Mapping[str, str] | None = None, flags: Mapping[str, str] | None = None
) -> ConfigError:
    with pytest.raises(ConfigError) as caught:
        load(path, env or {}, flags or {})
    return caught.value


def write(directory: Path, text: str) -> Path:
    path = directory / "test.toml"
    path.write_text(text)
    return path


# ---- what is there without being asked ----


def test_defaults_are_a_lone_member() -> None:
    settings = load(None, {}, {})
    assert settings.cluster.members == {1: "127.0.0.1:8001"}
    assert settings.client.port == 7001
    assert settings.raft.proposals_inflight_max == 0


@pytest.mark.parametrize("setting", SETTINGS, ids=lambda setting: setting.name)
def test_every_default_is_allowed_and_described(setting: Setting) -> None:
    text = setting.text(setting.default)
    loaded = load(None, {}, {setting.dashed: text, **({"peer-port": "0"} if setting.name == "node.id" else {})})
    assert setting.get(loaded) == (setting.default or setting.get(Settings()) or setting.get(loaded))
    assert setting.doc
    assert setting.expects


def test_spellings_are_unique() -> None:
    for spelling in ("name", "dashed", "variable"):
        assert len({getattr(setting, spelling) for setting in SETTINGS}) == len(SETTINGS)
    aliases = [setting.alias for setting in SETTINGS if setting.alias]
    assert sorted(aliases) == [
        "data",
        "extension",
        "id",
        "join",
        "machine",
        "members",
        "port",
        "rebuild",
        "shard",
        "wait",
    ]
    assert not {setting.dashed for setting in SETTINGS} & set(aliases)


def test_limits_carry_their_unit_in_the_name() -> None:
    for setting in SETTINGS:
        if setting.unit in ("bytes", "milliseconds"):
            assert {"bytes": "bytes", "milliseconds": "ms"}[setting.unit] in setting.key.split("_"), setting.name


# ---- sources ----


def test_later_sources_win(tmp_path: Path) -> None:
    path = write(tmp_path, "[client]\nport = 7100\nclients_max = 5\n[log]\nlevel = 'debug'\n")
    env = {"RAFTKV_CLIENT_PORT": "7200", "RAFTKV_LOG_LEVEL": "warning", "HOME": "/", "PATH": "x"}
    settings = load(path, env, {"port": "7300"})
    assert (settings.client.port, settings.client.clients_max, settings.log.level) == (7300, 5, "warning")


@pytest.mark.parametrize("flag", ["client-port", "client.port", "port"])
def test_a_flag_may_be_dashed_dotted_or_short(flag: str) -> None:
    assert load(None, {}, {flag: "7300"}).client.port == 7300


def test_a_setting_of_an_earlier_release_is_unknown(tmp_path: Path) -> None:
    assert "no such setting" in refused(write(tmp_path, "[client]\noutput_buffer_bytes_max = 100_000\n")).reason


@pytest.mark.parametrize(("text", "value"), [("yes", True), ("TRUE", True), ("1", True), ("off", False), ("no", False)])
def test_words_for_yes_and_no(text: str, value: bool) -> None:
    assert load(None, {}, {"client-dirty-reads": text}).client.dirty_reads is value


def test_tables_from_file_and_text_agree(tmp_path: Path) -> None:
    path = write(tmp_path, '[node]\nid = 2\n[cluster.members]\n1 = "a:8001"\n"2" = "b:8001"\n3 = "c:8001"\n')
    from_file, from_text = load(path, {}, {}), load(None, {}, {"members": THREE, "id": "2"})
    assert from_file.cluster.members == from_text.cluster.members == {1: "a:8001", 2: "b:8001", 3: "c:8001"}


def test_machine_options_keep_the_types_of_the_file(tmp_path: Path) -> None:
    path = write(tmp_path, '[machine]\nclass = "my.thing:Machine"\noptions = { size = 3, name = "x", fast = true }\n')
    machine = load(path, {}, {}).machine
    assert (machine.class_, machine.options) == ("my.thing:Machine", {"size": 3, "name": "x", "fast": True})


@pytest.mark.parametrize(
    "name",
    [
        "RAFTKV_PORT",
        "RAFTKV_METRICS_PORT",
        "RAFTKV_HTTP_PORT",
        "RAFTKV_PORT_7001_TCP_ADDR",
        "RAFTKV_SERVICE_HOST",
        "RAFTKV_CLIENT_SERVICE_PORT",
        "RAFTKV_CONFIG",
        "RAFTKV_PURE",
    ],
)
def test_variables_that_are_no_settings(name: str) -> None:
    assert load(None, {name: "tcp://10.0.0.1:7001"}, {}) == Settings(cluster=load(None, {}, {}).cluster)


def test_an_automatic_number_needs_members_to_join() -> None:
    assert load(None, {"RAFTKV_NODE_ID": "auto"}, {"join": "db:8001"}).node.id == AUTO_ID
    for flags in ({}, {"join": "db:8001", "members": "1=db:8001"}, {"id": "0", "join": "db:8001"}):
        with pytest.raises(ConfigError, match=r"node\.id"):
            load(None, {}, {"id": "auto"} | flags)


# ---- every way to be wrong ----

WRONG_FILES = {
    "not TOML": ("[client\nport=1", "file", "is not TOML"),
    "unknown section": ("[cleint]\nport = 1", "cleint", "no such section; did you mean client?"),
    "key outside a section": ("client = 3", "client", "is a section"),
    "unknown key": ("[client]\nprot = 1", "client.prot", "no such setting; did you mean client.port?"),
    "words for a number": ('[client]\nport = "many"', "client.port", "must be a whole number from 0 to 65535"),
    "a file of Redis": ("# Redis\n\nport 6379\nbind 127.0.0.1\n", "file", "is a file of Redis. `raftkv settings`"),
    "fraction for a number": ("[client]\nport = 7001.5", "client.port", "must be a whole number"),
    "truth for a number": ("[client]\nport = true", "client.port", "must be a whole number"),
    "number for a truth": ("[client]\ndirty_reads = 1", "client.dirty_reads", "must be yes or no"),
    "number for text": ("[client]\nhost = 1", "client.host", "must be some text"),
    "empty text": ('[node]\ndata_dir = ""', "node.data_dir", "must be some text"),
    "out of range": ("[node]\nid = 0", "node.id", "must be auto, or a whole number from 1 to 2147483647"),
    "not one of the words": ('[storage]\nfsync = "no"', "storage.fsync", "must be always or off"),
    "bad name": ('[cluster]\nname = "a b"', "cluster.name", "1 to 64"),
    "list for a table": ("[cluster]\nmembers = ['a:1']", "cluster.members", "must be a table of id = host:port"),
    "member without number": ("[cluster]\nmembers = { a = 'a:1' }", "cluster.members", "must be a table"),
    "bad class": ('[machine]\nclass = "etcd"', "machine.class", "package.module:Class"),
}


@pytest.mark.parametrize("case", WRONG_FILES)
def test_wrong_file(tmp_path: Path, case: str) -> None:
    text, key, reason = WRONG_FILES[case]
    path = write(tmp_path, text)
    error = refused(path)
    assert (error.source, error.key) == (str(path), key)
    assert reason in error.reason
    assert all(part in str(error) for part in (str(path), key, error.reason))


AS_WRITTEN = (
    '[node]\nid = 2  # don\'t change\ndata_dir = "a\u00a0b"\n[log]\nlevel = "info"\n[client]\ndirty_reads = true\n'
)
AS_SAVED = {
    "with a byte order mark": AS_WRITTEN.encode("utf-8-sig"),
    "with line ends of Windows": AS_WRITTEN.replace("\n", "\r\n").encode(),
    "with line ends of old Macs": AS_WRITTEN.replace("\n", "\r").encode(),
    "with capitals": AS_WRITTEN.replace("info", "INFO").encode(),
    "with quotes": AS_WRITTEN.replace("2 ", '"2" ').replace("true", '"Yes"').encode(),
}


@pytest.mark.parametrize("how", AS_SAVED)
def test_files_as_people_save_them(tmp_path: Path, how: str) -> None:
    path = tmp_path / "raftkv.toml"
    path.write_bytes(AS_SAVED[how])
    assert load(path, {}, {}) == load(write(tmp_path, AS_WRITTEN), {}, {})


def test_a_no_break_space_is_named(tmp_path: Path) -> None:
    path = tmp_path / "raftkv.toml"
    path.write_bytes(AS_WRITTEN.replace(" = ", "\u00a0= ").encode())
    assert re.search(r"line 2, column 3.*no-break spaces", refused(path).reason)


def test_missing_and_unreadable_files(tmp_path: Path) -> None:
    assert "No such file" in refused(tmp_path / "nowhere.toml").reason
    assert "is a folder" in refused(tmp_path).reason
    (tmp_path / "latin.toml").write_bytes(b'[node]\ndata_dir = "\xe4"')
    assert "is not TOML" in refused(tmp_path / "latin.toml").reason


def test_an_empty_variable_does_not_remove_the_password_of_the_file(tmp_path) -> None:
    file = tmp_path / "raftkv.toml"
    file.write_text('[client]\nrequirepass = "secret"\n')
    assert load(file, {"RAFTKV_CLIENT_REQUIREPASS": ""}, {}).client.requirepass == "secret"


def test_wrong_variable() -> None:
    error = refused(env={"RAFTKV_CLIENT_PORT": "many"})
    assert (error.source, error.key, error.value) == ("variable RAFTKV_CLIENT_PORT", "client.port", "many")
    assert "did you mean RAFTKV_CLIENT_PORT?" in refused(env={"RAFTKV_CLEINT_PORT": "1"}).reason


@pytest.mark.parametrize("name", ["raft-request-timeout-ms", "peer-handshake-timeout-ms"])
def test_a_time_in_which_no_cluster_can_work_is_refused(name: str) -> None:
    """With 1 ms, nearly every write got -UNKNOWN, or the members never connected to each other."""
    assert refused(flags={name: "1"}).reason == "must be a whole number, 100 or more"


def test_wrong_flag() -> None:
    assert refused(flags={"port": "many"}).source == "flag --port"
    assert "did you mean client-port?" in refused(flags={"cleint-port": "1"}).reason
    assert refused(flags={"client-dirty-reads": "maybe"}).reason == "must be yes or no"


def test_a_secret_is_never_shown() -> None:
    flags = {"client-requirepass": "hunter2"}
    assert "hunter2" not in repr(load(None, {}, flags))
    path_error = refused(env={}, flags=flags | {"port": "x"})
    assert "hunter2" not in str(path_error)


@pytest.mark.parametrize("text", ["[client]\nrequire_pass = 'hunter2'", "[clients]\nrequirepass = 'hunter2'"])
def test_a_secret_with_a_misspelt_name_is_not_shown_either(tmp_path: Path, text: str) -> None:
    """The error goes to the log."""
    assert "hunter2" not in str(refused(write(tmp_path, text)))
    assert "hunter2" not in str(refused(env={"RAFTKV_CLIENT_REQUIREPAS": "hunter2"}))


@pytest.mark.parametrize("text", ["1=a:1,1=b:1", "1", "1=a:1,b", "x=a:1", "0=a:1"])
def test_wrong_member_tables(text: str) -> None:
    assert refused(flags={"members": text}).key == "cluster.members"


# ---- relations: each names the setting that somebody has set ----

RELATIONS = [
    ({"raft-heartbeat-interval-ms": "134"}, "raft.heartbeat_interval_ms", "three heartbeat intervals"),
    ({"raft-election-timeout-ms-min": "100"}, "raft.election_timeout_ms_min", "three heartbeat intervals"),
    ({"raft-election-timeout-ms-min": "800"}, "raft.election_timeout_ms_min", "must be below"),
    ({"raft-election-timeout-ms-max": "400"}, "raft.election_timeout_ms_max", "must be below"),
    ({"raft-no-leader-wait-ms": "6000"}, "raft.no_leader_wait_ms", "at most raft.request_timeout_ms"),
    ({"peer-reconnect-ms-min": "600"}, "peer.reconnect_ms_min", "at most peer.reconnect_ms_max"),
    ({"peer-reconnect-ms-max": "10"}, "peer.reconnect_ms_max", "at most"),
    ({"session-ttl-ms-max": "1000"}, "session.ttl_ms_max", "session.ttl_ms must be at most"),
    ({"effects-retry-ms-max": "10"}, "effects.retry_ms_max", "effects.retry_ms_min must be at most"),
    ({"tls-clients": "optional"}, "tls.clients", "TLS needs a certificate (tls.cert_file)"),
    ({"tls-clients": "optional", "tls-cert-file": "a"}, "tls.clients", "set tls.ca_cert_file; if they need none"),
    ({"tls-members": "optional", "tls-cert-file": "a"}, "tls.members", "so set tls.ca_cert_file"),
    ({"members": THREE, "id": "4"}, "node.id", "member 4 is not in cluster.members ([1, 2, 3])"),
    ({"members": THREE, "peer-port": "8002"}, "peer.port", "the others dial member 1 at a:8001"),
    ({"members": "1=a:8001,2=a:8001"}, "cluster.members", "two members have the same address"),
    ({"members": "1=a:8001,2=b"}, "cluster.members", "member 2: 'b' is not host:port"),
    ({"members": "1=a:8001,2=b:99999"}, "cluster.members", "is not a port from 1 to 65535"),
    ({"members": THREE, "cluster-min-majority": "4"}, "cluster.min_majority", "number of members (3)"),
    ({"peer-port": "7001"}, "peer.port", "must differ"),
    ({"port": "8001"}, "client.port", "must differ"),
    ({"port": "8001", "client-host": "0.0.0.0"}, "client.port", "must differ"),
    ({"client-advertise": "nowhere"}, "client.advertise", "is not host:port"),
    ({"peer-advertise": "::1:8001"}, "peer.advertise", "needs brackets"),
    ({"members": "1=a:8001,2=a..b:1"}, "cluster.members", "member 2: 'a..b' in 'a..b:1' is neither a host name nor"),
    ({"join": "a:7001, b"}, "cluster.join", "'b' is not host:port"),
    ({"client-routing": "redirect", "client-host": "::"}, "client.routing", "set client.advertise"),
    (
        {"raft-append-bytes-max": str(1 << 27), "raft-inflight-bytes-max": str(1 << 28)},
        "raft.append_bytes_max",
        "frame",
    ),
    ({"peer-frame-bytes-max": str(1 << 28)}, "peer.frame_bytes_max", "at most peer.queue_bytes_max"),
    ({"raft-inflight-bytes-max": "1024"}, "raft.inflight_bytes_max", "at most raft.inflight_bytes_max"),
    ({"client-query-buffer-bytes-max": "65536"}, "client.query_buffer_bytes_max", "client.turn_bytes must be at most"),
]


@pytest.mark.parametrize(
    ("flags", "key", "reason"), RELATIONS, ids=lambda value: value if isinstance(value, str) else ""
)
def test_broken_relation(flags: dict[str, str], key: str, reason: str) -> None:
    error = refused(flags=flags)
    assert error.key == key
    assert error.source.startswith("flag --")
    assert reason in error.reason


def test_relations_that_hold_at_their_edge() -> None:
    load(None, {}, {"raft-heartbeat-interval-ms": "133"})
    load(None, {}, {"members": THREE, "cluster-min-majority": "3"})
    load(None, {}, {"members": THREE, "peer-port": "9000", "peer-advertise": "a:8001"})
    load(None, {}, {"port": "8001", "client-host": "10.0.0.1", "peer-host": "10.0.0.2"})
    load(None, {}, {"port": "0", "peer-port": "0"})


def test_the_example_members_form_one_cluster() -> None:
    loaded = [load(ROOT / "conf" / f"node{number}.toml", {}, {}) for number in (1, 2, 3)]
    assert [settings.node.id for settings in loaded] == [1, 2, 3]
    assert [settings.client.port for settings in loaded] == [7001, 7002, 7003]
    assert len({settings.node.data_dir for settings in loaded}) == 3
    for settings in loaded:
        assert settings.cluster == loaded[0].cluster
        assert settings.peer.address == settings.cluster.members[settings.node.id]


# ---- at run time ----


def test_changed_checks_like_load() -> None:
    before = load(None, {}, {})
    after = with_values({"client.clients_max": "7"}, "CONFIG SET", before)
    assert (before.client.clients_max, after.client.clients_max) == (10_000, 7)
    for name, text in (("client.clients_max", "0"), ("raft.heartbeat_interval_ms", "500"), ("nothing", "1")):
        with pytest.raises(ConfigError) as caught:
            with_values({name: text}, "CONFIG SET", before)
        assert caught.value.source == "CONFIG SET"


def test_settings_that_depend_on_each_other_change_together() -> None:
    before = load(None, {}, {})
    with pytest.raises(ConfigError):
        with_values({"session.ttl_ms": "100000000"}, "CONFIG SET", before)
    after = with_values({"session.ttl_ms": "100000000", "session.ttl_ms_max": "100000000"}, "CONFIG SET", before)
    assert after.session.ttl_ms == 100_000_000


def test_a_member_follows_the_cluster_even_where_its_own_values_do_not_fit() -> None:
    own = load(None, {}, {"session-ttl-ms": "10", "session-ttl-ms-max": "10"})
    decided = {"session.ttl_ms": "60000", "redis.memory_bytes_max": "many", "of.a_newer_version": "1"}
    followed = overridden(own, decided)
    assert followed.session.ttl_ms == 60_000
    assert followed.redis.memory_bytes_max == 0


def test_text_of_values() -> None:
    settings = load(None, {}, {"members": THREE})
    shown = {name: setting.text(setting.get(settings)) for name, setting in BY_NAME.items()}
    assert (shown["client.dirty_reads"], shown["cluster.members"], shown["client.port"]) == ("yes", THREE, "7001")


@pytest.mark.parametrize(
    "text", ["a:1", "127.0.0.1:65535", "[::1]:8001", "raftkv_1.my-net.example.:1", f"{'a' * 63}:1", "7up.example:1"]
)
def test_addresses_survive_a_round_trip(text: str) -> None:
    assert join_address(*split_address(text)) == text


BAD_ADDRESSES = [
    *("", "a", "a:", ":1", "a:0", "a:65536", "a:-1", "a:x", "::1:1", "a:\u0661", "a..b:1", "-a:1", "a-:1", ".:1"),
    *("a b:1", "a\n:1", "\u00e4:1", "a/b:1", "1.2.3:1", "10.0.0.256:1", "[a]:1"),
    *(f"{'a' * 64}:1", f"{'a.' * 130}:1", "a:" + "1" * 5000),
]


@pytest.mark.parametrize("text", BAD_ADDRESSES)
def test_bad_addresses(text: str) -> None:
    with pytest.raises(ValueError, match=r"\S"):
        split_address(text)


# ---- the home directory ----

PATHS = [setting for setting in SETTINGS if setting.unit == "path"]


@pytest.fixture
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    (tmp_path / "home").mkdir()
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    monkeypatch.chdir(tmp_path)
    return tmp_path / "home"


@pytest.mark.parametrize("setting", PATHS, ids=lambda setting: setting.name)
def test_a_tilde_is_the_home_directory_in_every_source(setting: Setting, home: Path) -> None:
    write(home, f'[{setting.section}]\n{setting.key} = "~/b"')
    for settings in (
        load(None, {setting.variable: "~/b"}, {}),
        load(None, {}, {setting.dashed: "~/b"}),
        load("~/test.toml", {}, {}),
        with_values({setting.name: "~/b"}, "test"),
    ):
        assert setting.get(settings) == str(home / "b")


@pytest.mark.parametrize("name", ["node.data_dir", "backup.directory"])
def test_files_in_a_folder_named_tilde_stay_in_use_until_they_are_moved(name: str, home: Path) -> None:
    old, new = home.parent / "~" / "b", home / "b"
    old.mkdir(parents=True)
    (old / "log").touch()
    new.mkdir()
    (new / "other").touch()
    assert old.samefile(str(BY_NAME[name].get(load(None, {}, {name: "~/b"}))))
    (old / "log").rename(new / "log")
    assert BY_NAME[name].get(load(None, {}, {name: "~/b"})) == str(new)


def test_a_file_in_a_folder_named_tilde_stays_in_use(home: Path) -> None:
    old = home.parent / "~" / "users"
    old.parent.mkdir()
    old.touch()
    assert old.samefile(load(None, {}, {"client.users_file": "~/users"}).client.users_file)


@pytest.mark.usefixtures("home")
@pytest.mark.parametrize("path", ["./~/b", "a/~/b", "~no such user/b"])
def test_other_tildes_are_names(path: str) -> None:
    assert load(None, {}, {"data": path}).node.data_dir == path


@pytest.mark.usefixtures("home")
def test_a_tilde_without_a_home_directory_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("HOME")
    monkeypatch.setattr("os.getuid", lambda: 2**31 - 7)  # as in a container with any user number
    assert "no home directory" in refused(flags={"data": "~/b"}).reason
    assert "no home directory" in refused(Path("~/test.toml")).reason
