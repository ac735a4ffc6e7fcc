"""Fills the chart's Secret with a password and a certificate.

The chart cannot do this: a tool that renders it again, such as Argo CD, would get new random values each time.

An empty Secret means a new release, or a forced upgrade. So only an empty pod 1 fills it at once. All other pods first
wait for one that has a copy (`copies.py`), and a pod with data never generates a password.
"""

import base64
import os
import socket
import time
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Final

from raftkv.cli.kubernetes.api import Api, Data
from raftkv.cli.kubernetes.copies import CERTIFICATE, PASSWORD, sync_secret
from raftkv.datadir import auto_id
from raftkv.errors import InvalidRequest
from raftkv.runtime import clock
from raftkv.storage.files import Files

DATA_DIR: Final = "/data/member"
RETRY_S: Final = 1.0
WRITE_BACK_S: Final = 30.0
"""Twice the interval at which a follower checks the Secret."""

LIFE: Final = timedelta(days=100 * 365)
"""Nobody renews this certificate. Those who want a short life bring their own."""


def fill_secret(directory: Path, needs_password: bool, names: str) -> None:
    """Add the missing password and certificate to the Secret.

    `directory`: where the Secret is mounted. If it has everything, the API server is not asked.
    """
    needed = {name for name, is_needed in ((PASSWORD, needs_password), (CERTIFICATE, names)) if is_needed}
    if all((directory / name).exists() for name in needed):
        return
    set_name, _, ordinal = socket.gethostname().partition(".")[0].rpartition("-")
    secret = os.environ.get("SECRET", set_name)
    api = Api(secret)
    has_data = auto_id.examine(Files(), DATA_DIR) is not None
    is_first_pod = ordinal == "1" and "RAFTKV_CLUSTER_GROUP" not in os.environ
    deadline_s = time.monotonic() + (0 if is_first_pod and not has_data else WRITE_BACK_S)

    def missing(data: Data) -> Data:
        made: dict[str, bytes] = {}
        if needs_password and PASSWORD not in data:
            if has_data:
                raise InvalidRequest(_lost_password(secret))
            made[PASSWORD] = clock.new_secret()[:32].encode()
        if names and CERTIFICATE not in data:
            made |= new_certificate(names.split(","))
        return {name: base64.b64encode(value).decode() for name, value in made.items()}

    while not needed <= sync_secret(api, DATA_DIR).keys():
        if time.monotonic() < deadline_s:
            time.sleep(RETRY_S)
        else:
            api.change("secrets", missing)


def _lost_password(secret: str) -> str:
    return (
        f"the Secret {secret} has no password, and no pod has restored it. This pod has data, so a new password would"
        " lock out its clients. A running pod has the password in RAFTKV_CLIENT_REQUIREPASS. Set it with: kubectl patch"
        f""" secret {secret} --patch '{{"stringData":{{"password":"..."}}}}'"""
    )


def new_certificate(names: list[str]) -> dict[str, bytes]:
    """Return a certificate that signs itself, with the file names of a Secret for TLS."""
    try:
        from cryptography import x509
        from cryptography.hazmat.primitives import hashes, serialization
        from cryptography.hazmat.primitives.asymmetric import ec
    except ImportError:
        raise InvalidRequest(
            "to make a certificate, install the extra 'kubernetes', as deploy/Dockerfile does"
        ) from None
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
