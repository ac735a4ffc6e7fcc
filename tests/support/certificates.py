"""Certificates for tests: a CA, and files that it has signed."""

import ssl
import subprocess
from datetime import datetime
from pathlib import Path

import trustme


class CertificateAuthority:
    """Writes its files into `directory`: ca.pem, member.pem, client.pem, and those that `issue` is asked for."""

    def __init__(self, directory: Path) -> None:
        self._ca = trustme.CA()
        self._directory = directory
        self.ca_file = str(directory / "ca.pem")
        self._ca.cert_pem.write_to_path(self.ca_file)
        # If they were issued at their first use, a test's threads could write the same file at once.
        self.member_file = self.issue("member")
        self.client_file = self.issue("client")

    def issue(self, name: str, *names: str, ends: datetime | None = None) -> str:
        """Return a file with a new key and certificate for this machine, and for `names`."""
        path = self._directory / f"{name}.pem"
        issued = self._ca.issue_cert("localhost", "127.0.0.1", *names, not_after=ends)
        # Renaming replaces the file at once. A member must never see half a certificate.
        issued.private_key_and_cert_chain_pem.write_to_path(str(path.with_suffix(".new")))
        path.with_suffix(".new").rename(path)
        return str(path)

    def flags(self, clients: str = "required", **more: str) -> dict[str, str]:
        """The settings of a member with TLS, as `tests.support.cluster.Cluster` takes them."""
        return {"tls_clients": clients, "tls_cert_file": self.member_file, "tls_ca_cert_file": self.ca_file} | more

    def client_context(self, *, has_certificate: bool = True) -> ssl.SSLContext:
        context = ssl.create_default_context(cafile=self.ca_file)
        if has_certificate:
            context.load_cert_chain(self.client_file)
        return context


def certificate_of(port: int) -> str:
    """The certificate that the member at this port shows, as text."""
    asked = subprocess.run(
        ["openssl", "s_client", "-connect", f"127.0.0.1:{port}"], input=b"", capture_output=True, check=False
    )
    text = subprocess.run(["openssl", "x509", "-noout", "-text"], input=asked.stdout, capture_output=True, check=False)
    return text.stdout.decode()
