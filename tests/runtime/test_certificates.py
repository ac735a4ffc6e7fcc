"""Certificates that end, and files that cannot be used."""

import subprocess
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest
import trustme

from raftkv.client.tls import make_context
from raftkv.errors import ConfigError, ProtocolError, Unavailable
from raftkv.runtime import clock
from raftkv.runtime.security.certificates import DAY_S, LOOK_INTERVAL_MS, Certificates, check_names, make_contexts
from raftkv.settings import ClusterSettings, Settings, TlsSettings
from tests.support.certificates import CertificateAuthority


class Events:
    """A log that remembers the names of its events."""

    def __init__(self) -> None:
        self.seen: list[str] = []

    def __getattr__(self, level: str) -> Any:
        return lambda event, **fields: self.seen.append(event)


def write(path: Path, days: int, begins_in: int = -30) -> Settings:
    """Settings with a certificate that ends in `days`."""
    begins, ends = (datetime.now(UTC) + timedelta(days=each, hours=1) for each in (begins_in, days))
    issued = trustme.CA().issue_cert("localhost", not_before=begins, not_after=ends)
    issued.private_key_and_cert_chain_pem.write_to_path(str(path))
    return Settings(tls=TlsSettings(clients="optional", cert_file=str(path), auth_clients="no"))


def test_the_expiry_of_a_certificate_is_announced_once_a_day(tmp_path: Path) -> None:
    log = Events()
    certificates = Certificates(settings := write(tmp_path / "a.pem", 10), log)
    assert certificates.days_left == 10
    for looks in range(1, 4):
        certificates.on_tick(settings, certificates._looked_ms + LOOK_INTERVAL_MS * looks)
    assert log.seen == ["certificate_ends"]


def test_a_certificate_that_has_expired_does_not_replace_a_good_one(tmp_path: Path) -> None:
    """But a member starts with it, since it has data, and clients without TLS."""
    log = Events()
    good = Certificates(write(tmp_path / "a.pem", 10), log)
    ended = write(tmp_path / "a.pem", -3)
    good.follow(ended)
    assert (good.days_left, log.seen) == (10, ["certificate_refused"])
    assert Certificates(ended, log).days_left == -3


def test_a_certificate_that_comes_too_early_waits(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Once, it replaced the good one at once, and no client with TLS could connect until it was valid."""
    log = Events()
    certificates = Certificates(write(tmp_path / "a.pem", 10), log)
    early = write(tmp_path / "a.pem", 90, begins_in=3)
    for _ in range(2):
        certificates.follow(early)
    assert (certificates.days_left, log.seen) == (10, ["certificate_refused"])
    later_ms = clock.wall_ms() + 4 * DAY_S * 1000
    monkeypatch.setattr(clock, "wall_ms", lambda: later_ms)
    for _ in range(2):
        certificates.follow(early)
    assert (certificates.days_left, log.seen) == (86, ["certificate_refused", "certificate_in_force"])


def test_a_member_that_begins_with_such_a_certificate_says_so(tmp_path: Path) -> None:
    log = Events()
    certificates = Certificates(settings := write(tmp_path / "a.pem", 90, begins_in=3), log)
    certificates.on_tick(settings, certificates._looked_ms + LOOK_INTERVAL_MS)
    assert log.seen == ["certificate_begins_later"]


@pytest.mark.tools
def test_reasons_why_files_cannot_be_used(tmp_path: Path) -> None:
    path = tmp_path / "a.pem"
    good = write(path, 10).tls
    locked = tmp_path / "locked.key"
    command = ["openssl", "pkey", "-in", str(path), "-aes128", "-passout", "pass:secret", "-out", str(locked)]
    subprocess.run(command, check=True, capture_output=True)
    other = tmp_path / "other.pem"
    write(other, 10)
    for key_file, reason in ((locked, "its key needs a password"), (other, "does not fit the key")):
        with pytest.raises(ConfigError, match=reason):
            make_contexts(TlsSettings(clients="optional", cert_file=good.cert_file, key_file=str(key_file)))
    with pytest.raises(Unavailable, match="there is no such file"):
        make_contexts(TlsSettings(clients="optional", cert_file=str(tmp_path / "missing")))


@pytest.mark.slow
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
@pytest.mark.parametrize("line_end", ["\n", "\r\n"])
def test_certificates_as_people_save_them(tmp_path: Path, encoding: str, line_end: str) -> None:
    """Members and clients read them."""
    ca = CertificateAuthority(tmp_path)
    for file in (ca.ca_file, ca.client_file):
        path = Path(file)
        path.write_bytes(path.read_text().replace("\n", line_end).encode(encoding))
    files = {"cert_file": ca.client_file, "ca_cert_file": ca.ca_file}
    contexts = make_contexts(TlsSettings(clients="required", **files))
    assert contexts is not None
    for context in (contexts.clients, make_context(**files)):
        assert len(context.get_ca_certs()) == 1


def test_a_certificate_names_one_member() -> None:
    certificate = {"subjectAltName": (("DNS", "Member-2.prod"), ("DNS", "db2.example"), ("IP Address", "10.0.0.2"))}
    settings = Settings(cluster=ClusterSettings(name="prod"))
    check_names(certificate, 2, settings)
    for wrong in (certificate, None, {}):
        with pytest.raises(ProtocolError, match=r"member-3\.prod"):
            check_names(wrong, 3, settings)
    check_names(certificate, 3, Settings(tls=TlsSettings(member_names="x, *.example")))
