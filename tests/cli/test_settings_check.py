"""``raftkv settings --check FILE``."""

from pathlib import Path

import pytest

from raftkv.cli.commands import app
from raftkv.errors import InvalidRequest
from tests.support.command_line import CliRunner

UNSAFE = (
    "Clients on other machines are refused until the cluster has a password (client.requirepass) or users"
    " (client.users_file)"
)


def checked(directory: Path, text: str, mode: int = 0o600) -> str:
    """Return what the command says. Raises InvalidRequest if something is wrong."""
    path = directory / "raftkv.toml"
    path.write_text(text)
    path.chmod(mode)
    result = CliRunner().invoke(app, ["settings", "--check", str(path)])
    if isinstance(result.exception, InvalidRequest):
        raise result.exception
    assert result.exit_code == 0, result.output
    return result.output.removeprefix(f"{path} ")


def test_a_file_that_is_right(tmp_path: Path) -> None:
    """A port that serves nobody is named. A password is not shown."""
    assert checked(tmp_path, "").splitlines() == ["is right, and changes 0 settings"]
    assert checked(tmp_path, "client.port = 7").splitlines()[0] == "is right, and changes 1 setting"
    text = '[client]\nhost = "0.0.0.0"\npubsub_buffer_limit = "5 0 0"\n'
    assert checked(tmp_path, text).splitlines()[1:] == [
        "  client.host = 0.0.0.0",
        "  client.pubsub_buffer_limit = 5 0 0",
        UNSAFE,
    ]
    said = checked(tmp_path, text + "requirepass = 'hunter2'")
    assert "hunter2" not in said
    assert UNSAFE not in said


@pytest.mark.slow
@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("[client]\nport = 'x'", "client.port = 'x': must be a whole number"),
        ("[peer]\nhost = '0.0.0.0'", "so they need a secret: set peer.secret_file"),
        ("[peer]\nsecret_file = '/nowhere'", "peer.secret_file = '/nowhere': cannot be read"),
        (
            "[tls]\nclients = 'required'\nauth_clients = 'no'\ncert_file = '/nowhere'",
            "tls.cert_file = '/nowhere': there is no such file",
        ),
        ("[client]\nusers_file = '/nowhere'", "Error loading ACLs, opening file '/nowhere'"),
        ("[machine]\nclass = 'nowhere:Class'", "machine.class = 'nowhere:Class'"),
    ],
)
def test_files_that_are_wrong(tmp_path: Path, text: str, reason: str) -> None:
    """Also what only a start would find."""
    with pytest.raises(InvalidRequest) as raised:
        checked(tmp_path, text)
    assert reason in str(raised.value)


def test_a_password_that_all_can_read(tmp_path: Path) -> None:
    assert "can read" in checked(tmp_path, "[client]\nrequirepass = 'hunter2'", 0o644)
    assert "can read" not in checked(tmp_path, "[client]\n# requirepass = 'x'\nrequirepass = ''", 0o644)
