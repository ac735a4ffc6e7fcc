"""The warning about certificates follows the earliest end in the member's chain."""

from contextlib import closing
from datetime import UTC, datetime, timedelta
from functools import cache

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from raftkv.health.report import read_info
from tests.support.cluster import Cluster


@cache
def key_of(holder):
    return ec.generate_private_key(ec.SECP256R1())


def name_of(holder):
    """The holder "ca*" has the name of "ca", but another key."""
    return x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, holder.rstrip("*"))])


def pem_of(described):
    """`described` is "holder/issuer/days left"."""
    holder, issuer, days = described.split("/")
    begins, ends = (datetime.now(UTC) + timedelta(days=each, hours=12) for each in (-30, int(days)))
    key, serial = key_of(holder).public_key(), x509.random_serial_number()
    builder = x509.CertificateBuilder(name_of(issuer), name_of(holder), key, serial, begins, ends)
    for extension in (
        x509.BasicConstraints(ca=holder != "member", path_length=None),
        x509.SubjectKeyIdentifier.from_public_key(key),
        x509.AuthorityKeyIdentifier.from_issuer_public_key(key_of(issuer).public_key()),
    ):
        builder = builder.add_extension(extension, critical=False)
    return builder.sign(key_of(issuer), SHA256()).public_bytes(Encoding.PEM)


OWN, CA = "'member' in tls.cert_file", "'ca' in tls.ca_cert_file"
CASES = {
    "the CA": ("member/ca/365", "ca/ca/5", 5, CA),
    "an expired CA": ("member/ca/365", "ca/ca/-2", -2, CA),
    "an intermediate": ("member/mid/365 mid/ca/5", "ca/ca/900", 5, "'mid' in tls.cert_file"),
    "a trusted intermediate": ("member/mid/365", "ca/ca/900 mid/ca/5", 5, "'mid' in tls.ca_cert_file"),
    "the CA of an intermediate": ("member/mid/365 mid/ca/900", "ca/ca/5", 5, CA),
    "an authority outside the chain": ("member/ca/365", "old/old/-2 ca/ca/900", 365, OWN),
    "a reissued CA": ("member/ca/365", "ca/ca/-2 ca/ca/900 ca/ca/5", 365, OWN),
    "an unfinished rotation": ("member/ca/365", "ca*/ca*/900 ca/ca/5", 5, CA),
    "a finished rotation": ("member/ca*/365", "ca*/ca*/900 ca/ca/5", 365, OWN),
    "a CA that an expired one has signed, too": ("member/ca/365 ca/old/5", "ca/ca/900 old/old/-2", 365, OWN),
    "authorities that have signed each other": ("member/ca/365", "ca/old/5 old/ca/900", 5, CA),
    "a name that would break INFO": ("member/a=b,\r\n/365", "a=b,\r\n/ca/5", 5, r"'a b,\r\n' in tls.ca_cert_file"),
}


@pytest.mark.parametrize(("sent", "trusted", "days_left", "name"), CASES.values(), ids=CASES)
def test_info_has_the_certificate_that_ends_first(tmp_path, sent, trusted, days_left, name):
    cert_file, ca_file = tmp_path / "member.pem", tmp_path / "ca.pem"
    key = key_of("member").private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    cert_file.write_bytes(key + b"".join(map(pem_of, sent.split(" "))))
    ca_file.write_bytes(b"".join(map(pem_of, trusted.split(" "))))
    flags = {"tls_clients": "optional", "tls_cert_file": str(cert_file), "tls_ca_cert_file": str(ca_file)}
    with closing(Cluster(1, **flags)) as cluster:
        info = read_info(cluster.connect().ask("INFO server").decode())
    assert (info["tls_certificate_days_left"], info["tls_certificate_ending_first"]) == (str(days_left), name)
