"""Where the secret of the members comes from, and the files it may be in."""

import errno
import threading
from pathlib import Path

import pytest

from raftkv.config import with_values
from raftkv.datadir import secret
from raftkv.errors import ConfigError
from raftkv.runtime.clock import new_secret
from raftkv.server.file_modes import exposed_files
from raftkv.settings import Settings
from raftkv.storage.files import Files


class Log:
    def __init__(self) -> None:
        self.warnings: list[str] = []

    def warning(self, event: str, **_: object) -> None:
        self.warnings.append(event)


def find(files: Files | None = None, **values: object) -> secret.Secret | None:
    return secret.find(settings(**values), new_secret, Log(), files)


def settings(**values: object) -> Settings:
    return with_values({name.replace("__", "."): value for name, value in values.items()}, "test")


def are_equal(*secrets: secret.Secret | None) -> bool:
    return len({each and each.prove(b"text") for each in secrets}) == 1


@pytest.fixture(autouse=True)
def state(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    return tmp_path / "state" / "raftkv" / "peer-secret"


def test_members_of_one_user_share_a_secret_that_the_first_one_makes(state: Path) -> None:
    assert are_equal(find(), find(), find(cluster__members={1: "localhost:8001", 2: "[::1]:8002"}))
    assert state.stat().st_mode & 0o777 == 0o600
    assert [path.name for path in state.parent.iterdir()] == ["peer-secret"]


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
def test_a_secret_is_the_same_however_an_editor_has_saved_it(tmp_path: Path, encoding: str) -> None:
    """Nobody sees what stands before and behind it."""
    paths = tmp_path / "secret", tmp_path / "saved"
    paths[0].write_text("s" * 32)
    paths[1].write_bytes(("s" * 32 + "\r\n").encode(encoding))
    for path in paths:
        path.chmod(0o600)
    assert are_equal(*(find(peer__secret_file=str(path)) for path in paths))


def test_of_many_that_come_first_one_makes_the_secret(state: Path) -> None:
    found: list[secret.Secret | None] = []
    barrier = threading.Barrier(8)

    def come() -> None:
        barrier.wait()
        found.append(find())

    threads = [threading.Thread(target=come) for _ in range(8)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert len(found) == 8
    assert are_equal(*found)
    assert [path.name for path in state.parent.iterdir()] == ["peer-secret"]


def test_a_user_without_a_home_directory(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("XDG_STATE_HOME")
    monkeypatch.setattr("os.path.expanduser", lambda path: path)
    assert find() is not None, "a lone member needs nobody who knows its secret"
    with pytest.raises(ConfigError, match=r"this user has no home directory.*set peer\.secret_file"):
        find(cluster__members={1: "127.0.0.1:8001", 2: "127.0.0.1:8002"})


def test_a_home_directory_that_cannot_be_written() -> None:
    class ReadOnly(Files):
        def make_directory(self, directory: str) -> None:
            raise OSError(errno.EROFS, "Read-only file system", directory)

    log = Log()
    assert secret.find(settings(), new_secret, log, ReadOnly()) is not None
    assert log.warnings == ["no_secret_for_others"]
    with pytest.raises(ConfigError, match="Read-only file system"):
        find(ReadOnly(), cluster__join="127.0.0.1:7001")


@pytest.mark.parametrize("mode", [0o660, 0o777])
def test_a_single_member_starts_without_a_secret_that_others_can_change(state: Path, mode: int) -> None:
    exposed, log = find(), Log()
    state.chmod(mode)
    own = secret.find(settings(), new_secret, log)
    assert own is not None
    assert not are_equal(own, exposed)
    assert log.warnings == ["no_secret_for_others"]
    for values in ({"cluster__join": "127.0.0.1:7001"}, {"peer__secret_file": str(state)}):
        with pytest.raises(ConfigError, match="other users can read or change it"):
            find(None, **values)


@pytest.mark.parametrize(
    "values",
    [
        {"peer__host": "0.0.0.0"},
        {"peer__host": "::"},
        {"peer__host": "10.0.0.1"},
        {"peer__advertise": "10.0.0.1:8001"},
        {"cluster__members": {1: "127.0.0.1:8001", 2: "other.example:8001"}},
    ],
    ids=str,
)
def test_beyond_this_machine_a_secret_is_needed(state: Path, values: dict[str, object]) -> None:
    with pytest.raises(ConfigError, match=r"peer\.secret_file.*raftkv secret.*peer\.trust_network"):
        find(None, **values)
    assert not state.exists()
    assert find(None, **values, peer__trust_network=True) is None


def test_a_file_of_ones_own(tmp_path: Path) -> None:
    path = tmp_path / "own"
    secret.make(Files(), str(path), new_secret)
    own = find(peer__secret_file=str(path), peer__host="0.0.0.0")
    assert are_equal(own, find(peer__secret_file=str(path), peer__trust_network=True))
    assert not are_equal(own, find())
    with pytest.raises(FileExistsError):
        secret.make(Files(), str(path), new_secret)


@pytest.mark.parametrize(
    ("text", "mode", "reason"),
    [
        ("x" * 40, 0o644, "other users can read or change it"),
        ("x" * 40, 0o620, "other users can read or change it"),
        ("x" * 31 + "\n\n", 0o600, "holds 31 characters"),
        ("x" * 5000, 0o600, "holds 5000 characters"),
    ],
)
def test_files_that_are_refused(tmp_path: Path, text: str, mode: int, reason: str) -> None:
    path = tmp_path / "own"
    path.write_text(text)
    path.chmod(mode)
    with pytest.raises(ConfigError, match=reason) as caught:
        find(peer__secret_file=str(path))
    assert "xxx" not in str(caught.value)
    path.chmod(0o640)
    path.write_text("x" * 32)
    assert find(peer__secret_file=str(path)) is not None


def test_a_second_secret_is_accepted_but_not_proven(tmp_path) -> None:
    paths = [str(tmp_path / name) for name in ("first", "second", "other")]
    for path in paths:
        secret.make(Files(), path, new_secret)
    singles = [find(peer__secret_file=path) for path in paths]
    both = find(peer__secret_file=paths[0], peer__accepted_secret_file=paths[1])
    assert [both.is_proof(each.prove(b"text"), b"text") for each in singles] == [True, True, False]
    assert [each.is_proof(both.prove(b"text"), b"text") for each in singles] == [True, False, False]
    assert not both.is_proof(b"", b"text")

    with pytest.raises(ConfigError, match=r"set peer\.secret_file, too"):
        find(peer__accepted_secret_file=paths[1])
    Path(paths[1]).write_text("")
    with pytest.raises(ConfigError, match=r"peer\.accepted_secret_file.*holds 0 characters"):
        find(peer__secret_file=paths[0], peer__accepted_secret_file=paths[1])


@pytest.mark.parametrize(("mode", "warnings"), [(0o644, 1), (0o660, 0)])
def test_a_mounted_secret_may_have_any_mode(tmp_path, monkeypatch, mode, warnings) -> None:
    """Nobody can change its mode where it is mounted."""
    path = tmp_path / "secret"
    path.write_text("x" * 40)
    path.chmod(mode)
    monkeypatch.setattr(Files, "is_read_only", lambda _self, _path: True)
    settings = with_values({"peer.secret_file": str(path), "node.data_dir": str(tmp_path / "none")}, "test")
    assert secret.named_by(settings) is not None
    assert ["0440" in warning for warning in exposed_files(settings)] == [True] * warnings
