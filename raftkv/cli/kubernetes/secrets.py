"""Fills the chart's Secret with a password and a certificate. The first pod that finds one missing writes it.

The chart cannot do this: a tool that renders it again, such as Argo CD, would get new random values each time.
"""

from __future__ import annotations

import base64
import os
import socket
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Final

from raftkv.cli.kubernetes.api import Api, Data
from raftkv.errors import YourFault
from raftkv.runtime import clock

PASSWORD, CERTIFICATE = "password", "tls.crt"
LIFE: Final = timedelta(days=100 * 365)
"""Nobody renews this certificate. Those who want a short life bring their own."""


def fill_secret(directory: Path, needs_password: bool, names: str) -> None:
    """`directory`: where the Secret is mounted. If it has everything, the API server is not asked."""
    needed = [name for name, is_needed in ((PASSWORD, needs_password), (CERTIFICATE, names)) if is_needed]

    def missing(data: Data) -> Data:
        made: dict[str, bytes] = {}
        if needs_password and PASSWORD not in data:
            made[PASSWORD] = clock.new_secret()[:32].encode()
        if names and CERTIFICATE not in data:
            made |= new_certificate(names.split(","))
        return {name: base64.b64encode(value).decode() for name, value in made.items()}

    if not all((directory / name).exists() for name in needed):
        set_name = socket.gethostname().partition(".")[0].rpartition("-")[0]
        Api(os.environ.get("SECRET", set_name)).change_secret(missing)  # the chart sets it in further groups


def new_certificate(names: list[str]) -> dict[str, bytes]:
    """Return a certificate that signs itself, with the file names of a Secret for TLS."""
    try:
        from cryptography import x509
        from cryptography.hazmat.primitives import hashes, serialization
        from cryptography.hazmat.primitives.asymmetric import ec
    except ImportError:
        raise YourFault("to make a certificate, install the extra 'kubernetes', as deploy/Dockerfile does") from None
    key, now = ec.generate_private_key(ec.SECP256R1()), datetime.now(UTC)
    subject = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "raftkv")])
    builder = x509.CertificateBuilder(
        subject, subject, key.public_key(), x509.random_serial_number(), now - timedelta(days=1), now + LIFE
    )
    builder = builder.add_extension(x509.SubjectAlternativeName(map(x509.DNSName, names)), critical=False)
    pem = serialization.Encoding.PEM
    certificate = builder.sign(key, hashes.SHA256()).public_bytes(pem)
    private = key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    return {CERTIFICATE: certificate, "ca.crt": certificate, "tls.key": private}
