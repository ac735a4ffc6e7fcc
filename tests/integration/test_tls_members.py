"""Members that prove by certificates who they are, and a running cluster that begins to use TLS."""

import socket
import subprocess
import sys
from pathlib import Path

import pytest
import trio

import raftkv
from raftkv.wire.peer import Knock, Proof, encode_frame
from tests.integration.cluster import Cluster, Member, free_ports, wait_until
from tests.support.certificates import CertificateAuthority

pytestmark = pytest.mark.processes


def variables(ca: CertificateAuthority, member: Member, members: str) -> dict[str, str]:
    certificate = ca.issue(f"member{member.id}", f"member-{member.id}.raftkv")
    files = {"RAFTKV_TLS_CERT_FILE": certificate, "RAFTKV_TLS_CA_CERT_FILE": ca.ca_file}
    return {"RAFTKV_TLS_MEMBERS": members} | files


def test_a_running_cluster_changes_to_tls(ca: CertificateAuthority, tmp_path: Path) -> None:
    """Two members can use TLS already when the cluster begins. The third one gets it, and then insists on it."""
    cluster = Cluster(tmp_path)
    first, *others = cluster
    for member in others:
        member.env = variables(ca, member, "optional")
    with cluster:
        cluster.wait_linked()
        cluster.wait_leader()
        cluster.wait_equal()
        first.kill()
        with cluster.wait_leader(others).client() as client:
            assert client("SET", "a", "1") == b"OK"
        first.env = variables(ca, first, "required")
        first.start()
        cluster.wait_linked()
        with first.client() as client:
            assert client("GET", "a") == b"1"
        _check_unauthenticated_clients(ca, first)


def is_closed(sock: socket.socket) -> bool:
    """Whether the member closes this connection without an answer. The kernel reports an error if the member has not
    read everything before."""
    try:
        return sock.recv(100) == b""
    except ConnectionResetError:
        return True


def _check_unauthenticated_clients(ca: CertificateAuthority, member: Member) -> None:
    """A client has a certificate of the same CA. That does not make it a member."""
    knock = encode_frame(Knock(2, member.id, bytes(32)))
    with socket.create_connection(("127.0.0.1", member.peer_port), timeout=10) as plain:
        plain.sendall(knock)
        assert is_closed(plain)
    context = ca.client_context()
    with (
        socket.create_connection(("127.0.0.1", member.peer_port), timeout=10) as sock,
        context.wrap_socket(sock, server_hostname="localhost") as client,
    ):
        client.sendall(knock)
        assert client.recv(1000)
        client.sendall(encode_frame(Proof(b"")))
        assert is_closed(client)
    log = member.log.read_text()
    assert "it uses no TLS, but tls.members is required" in log
    assert "its certificate has neither the name member-2.raftkv" in log


@pytest.mark.long
@pytest.mark.parametrize("newest", ["TLSv1.2", "TLSv1.3"])
def test_everything_of_raftkv_works_with_tls(ca: CertificateAuthority, tmp_path: Path, newest: str) -> None:
    """A member joins, the command line asks and makes a backup, and the client library writes. Nobody has a secret.

    newest: the newest version of TLS that the members' machines allow."""
    openssl_file = tmp_path / "openssl.cnf"
    openssl_file.write_text(f"openssl_conf=a\n[a]\nssl_conf=b\n[b]\nsystem_default=c\n[c]\nMaxProtocol={newest}\n")
    cluster = Cluster(tmp_path, 1)
    [first] = cluster
    peer_port, client_port = free_ports(2)
    second = Member(2, client_port, peer_port, tmp_path / "second", ["--join", f"127.0.0.1:{first.port}"])
    for member in (first, second):
        member.env = variables(ca, member, "required") | {
            "RAFTKV_TLS_CLIENTS": "required",
            "OPENSSL_CONF": str(openssl_file),
        }
    tls = ["--tls", "--cacert", ca.ca_file, "--cert", ca.client_file]
    command = [sys.executable, "-m", "raftkv", *tls]
    try:
        first.start()
        second.start()
        at = f"127.0.0.1:{client_port}"

        def listed() -> str | None:
            done = subprocess.run([*command, "member", "list", "--at", at], capture_output=True, text=True, check=False)
            return done.stdout if done.returncode == 0 and done.stdout.count("voter") == 2 else None

        wait_until("the second member has joined", listed)
        with raftkv.connect_sync([at], tls=ca.client_context()) as client:
            assert client.call("SET", "a", "1") == b"OK"
            assert client.leader == f"127.0.0.1:{first.port}"
        backup = subprocess.run([*command, "backup", at, str(tmp_path / "backup")], capture_output=True, check=False)
        assert backup.returncode == 0, backup.stderr
        plain = subprocess.run(
            [sys.executable, "-m", "raftkv", "status", at], capture_output=True, text=True, check=False
        )
        assert "serves only clients with TLS" in plain.stdout
    finally:
        first.kill()
        second.kill()


async def test_a_caller_that_fails_after_the_tls_handshake_is_closed(ca: CertificateAuthority, tmp_path: Path) -> None:
    """A socket that is only dropped sends no close_notify, so the caller's stream would raise."""
    settings = {"tls.members": "required", "tls.cert_file": ca.member_file, "tls.ca_cert_file": ca.ca_file}
    with raftkv.local_members(1) as addresses:
        async with raftkv.open_server(data=tmp_path / "data", id=1, members=addresses, settings=settings):
            host, port = addresses[1].split(":")
            async with await trio.open_ssl_over_tcp_stream(host, int(port), ssl_context=ca.client_context()) as stream:
                await stream.send_all(b"\xff" * 64)
                assert await stream.receive_some() == b""
