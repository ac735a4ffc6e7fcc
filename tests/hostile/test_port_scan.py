"""What somebody without password, secret or certificate learns from each port. SECURITY.md has the same as a table."""

import contextlib
import re
import socket
import ssl
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path

import pytest

from raftkv.version import VERSION
from tests.acl.compare_users import TABLE
from tests.hostile.test_unauthenticated import CHALLENGE_BYTES, HELLO, KNOCK, NONCE, PROOF, message
from tests.hostile.test_unauthenticated_tls import client_hello
from tests.integration.cluster import Cluster, Member, free_ports, wait_until
from tests.integration.conftest import ca
from tests.support.certificates import CertificateAuthority
from tests.support.redis_server import encode_command

__all__ = ["ca"]

pytestmark = [pytest.mark.processes, pytest.mark.long]

INTERNAL = ("limited", "onbehalf", "raft.sessionkey", "raft.users")
COMMANDS = sorted({*(spec.name for spec in TABLE.values()), *INTERNAL} - {"auth", "quit"})
WEB = b"GET / HTTP/1.1\r\nHost: x\r\n\r\n"
GARBAGE = b"\0\xffSSH-2.0-x\r\n\r\n" * 5
LOGIN_MS = 1500
PASSWORD = "correct-horse"


class Target:
    """One member, and what unauthenticated clients must not learn of it."""

    def __init__(self, directory: Path, *argv: str) -> None:
        [self.http_port] = free_ports(1)
        flags = ("--http-port", str(self.http_port), "--client-requirepass", PASSWORD)
        limits = ("--client-login-timeout-ms", str(LOGIN_MS), "--peer-handshake-timeout-ms", str(LOGIN_MS))
        self.cluster = Cluster(directory, 1, *flags, *limits, *argv)

    @property
    def member(self) -> Member:
        return self.cluster.members[1]

    def told(self, heard: bytes) -> set[str]:
        """Return which facts about the member are in `heard`."""
        [cluster_id] = set(re.findall(r"cluster_id=(\w+)", self.member.log_text()))
        facts = {
            "version": VERSION,
            "cluster": cluster_id,
            "peer port": str(self.member.peer_port),
            "HTTP port": str(self.http_port),
            "directory": str(self.member.data),
            "password": PASSWORD,
        }
        whole = rb"(?<![\d.])%b(?!\.?\d)"  # /metrics has many numbers, and a part of one may look like a port
        return {name for name, fact in facts.items() if re.search(whole % re.escape(fact.encode()), heard)}


@pytest.fixture(scope="module")
def plain(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Target]:
    target = Target(tmp_path_factory.mktemp("plain"))
    with target.cluster:
        wait_until("it has loaded its data", lambda: "cluster_id=" in target.member.log_text())
        yield target


@pytest.fixture(scope="module")
def encrypted(ca: CertificateAuthority, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Target]:
    flags = ca.flags("required", tls_members="required")
    argv = [arg for name, value in flags.items() for arg in (f"--{name.replace('_', '-')}", value)]
    target = Target(tmp_path_factory.mktemp("encrypted"), *argv)
    with target.cluster:
        wait_until("it has loaded its data", lambda: "cluster_id=" in target.member.log_text())
        yield target


def hear(port: int, said: bytes, context: ssl.SSLContext | None = None) -> bytes:
    """Connect, say this, and return everything until the member closes the connection."""
    heard = b""
    with contextlib.ExitStack() as stack:
        sock = stack.enter_context(socket.create_connection(("127.0.0.1", port), timeout=15))
        with contextlib.suppress(ConnectionError, ssl.SSLError):
            if context is not None:
                sock = stack.enter_context(context.wrap_socket(sock, server_hostname="localhost"))
            sock.sendall(said)
            while data := sock.recv(65536):
                heard += data
    return heard


def test_the_client_port_tells_which_commands_exist(plain: Target) -> None:
    port = plain.member.port
    assert hear(port, b"") == b""
    assert b"no TLS" in hear(port, client_hello(ssl.create_default_context()))
    web = hear(port, WEB)
    assert b"speaks the protocol of Redis" in web
    lines = [
        [name.encode(), *[b"x"] * count] for name in COMMANDS for count in range(4) if name not in ("auth", "quit")
    ]
    replies = hear(port, b"".join(map(encode_command, lines))) + hear(port, GARBAGE)
    usual = rb"-NOAUTH .*|-ERR unknown (?:sub)?command .*|-ERR wrong number of arguments .*|-EXECABORT .*|\+RESET"
    others = {reply for reply in replies.split(b"\r\n") if reply and not re.fullmatch(usual, reply)}
    assert others == {b"-ERR Protocol version is not an integer or out of range"}  # HELLO x
    assert plain.told(web + replies) == set()


def test_the_client_port_does_not_tell_which_users_exist(plain: Target) -> None:
    with plain.member.client() as operator:
        operator("AUTH", PASSWORD)
        operator("ACL", "SETUSER", "zoe", "on", ">" + PASSWORD)
        operator("ACL", "SETUSER", "off", "off", ">" + PASSWORD)
    asked = [[b"AUTH", user, b"x"] for user in (b"default", b"zoe", b"off", b"nobody")]
    heard = {hear(plain.member.port, encode_command(argv)) for argv in asked}
    assert heard == {b"-WRONGPASS invalid username-password pair or user is disabled.\r\n"}


def test_the_peer_port_tells_nothing(plain: Target) -> None:
    port = plain.member.peer_port
    for said in (b"", WEB, GARBAGE, client_hello(ssl.create_default_context()), message(HELLO, 7, "x", 1)):
        assert hear(port, said) == b""
    challenge = hear(port, message(KNOCK, 2, 1, NONCE) + message(PROOF, NONCE))
    assert len(challenge) in (0, CHALLENGE_BYTES)
    assert plain.told(challenge) == set()


def test_with_tls_an_unauthenticated_client_sees_only_the_certificate(
    encrypted: Target, ca: CertificateAuthority
) -> None:
    member, unauthenticated = encrypted.member, ca.client_context(has_certificate=False)
    for said in (WEB, GARBAGE, b"PING\r\n"):
        assert b"only clients with TLS" in hear(member.port, said)
        assert hear(member.peer_port, said) == b""
    for port in (member.port, member.peer_port):
        assert hear(port, b"") == b""
        assert hear(port, b"PING\r\n" + message(KNOCK, 2, 1, NONCE), unauthenticated) == b""
    with pytest.raises(ssl.SSLError), socket.create_connection(("127.0.0.1", member.port), timeout=15) as sock:
        ssl.create_default_context().wrap_socket(sock, server_hostname="localhost")  # it knows no such CA


def test_a_certificate_that_does_not_fit_opens_no_port(
    encrypted: Target, ca: CertificateAuthority, tmp_path: Path
) -> None:
    """Somebody has a certificate, but not that of member 2."""
    other, ended = CertificateAuthority(tmp_path), datetime(2020, 1, 1, tzinfo=UTC)
    files = {
        "right": ca.issue("right", "member-2.raftkv"),
        "expired": ca.issue("expired", "member-2.raftkv", ends=ended),
        "of another CA": other.issue("other", "member-2.raftkv"),
        "of member 3": ca.issue("third", "member-3.raftkv"),
        "of a client": ca.client_file,
    }
    served, proven = set(), set()
    for name, file in files.items():
        context = ssl.create_default_context(cafile=ca.ca_file)
        context.load_cert_chain(file)
        if hear(encrypted.member.port, b"QUIT\r\n", context):
            served.add(name)
        if len(hear(encrypted.member.peer_port, message(KNOCK, 2, 1, NONCE) + message(PROOF, b""), context)) > 50:
            proven.add(name)
    assert served == files.keys() - {"expired", "of another CA"}
    assert proven == {"right"}


def test_the_http_port_tells_how_the_member_is(plain: Target) -> None:
    def get(path: str) -> bytes:
        return hear(plain.http_port, b"GET %b HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: close\r\n\r\n" % path.encode())

    assert plain.told(get("/metrics")) == {"version", "cluster"}
    assert b"zoe" not in get("/metrics")
    for path in ("/", "/livez", "/readyz", "/api/state", "/api/backup/x", "/etc/passwd"):
        assert plain.told(get(path)) == set()
    assert get("/api/state").startswith(b"HTTP/1.1 401 ")


def test_a_thousand_unauthenticated_clients_cause_few_log_lines(plain: Target) -> None:
    member = plain.member
    before = len(member.log_text().splitlines())
    for number in range(200):
        for port in (member.port, member.peer_port, plain.http_port):
            with socket.create_connection(("127.0.0.1", port), timeout=15) as sock, contextlib.suppress(OSError):
                sock.sendall((WEB, GARBAGE, b"*1\r\n$-5\r\n", b"x" * 100_000, b"\x16\3\1")[number % 5])
    assert len(member.log_text().splitlines()) - before < 50
