"""The chain of a member's certificate. Handshakes fail as soon as any certificate in it has ended.

Python decodes only the certificates of a peer and of trusted authorities. So a client in memory does a handshake with
the member's context, and the chain is followed through the names of the issuers.
"""

import ssl
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any, Final

_NO_CHECK_TIME: Final = 0x200000
"""X509_V_FLAG_NO_CHECK_TIME of OpenSSL, for which Python has no name. A member whose certificate has ended must still
start: it has data, and clients without TLS."""


@dataclass(frozen=True, slots=True)
class Certificate:
    """A certificate. `fields`: as from `getpeercert`. `setting`: the one that names its file."""

    fields: Mapping[str, Any]
    setting: str

    @property
    def ends_s(self) -> int:
        return ssl.cert_time_to_seconds(self.fields["notAfter"])

    @property
    def name(self) -> str:
        """One line for people. It has no equals sign, because clients split such a field of INFO into pairs."""
        subject = dict(pair for part in self.fields["subject"] for pair in part)
        text = subject.get("commonName") or " ".join(subject.values())
        return f"{text.replace('=', ' ')!r} in {self.setting}"


def chain_of(server: ssl.SSLContext, cert_file: str) -> list[Certificate]:
    """Return the certificate of `server`, and then its issuers, as far as its files have them. Raises SSLError if the
    certificate cannot be used."""
    client = _client_trusting(file=cert_file)
    chain = [Certificate(_handshake(client, server), "tls.cert_file")]
    unused = dict(_authorities(client, "tls.cert_file")) | dict(_authorities(server, "tls.ca_cert_file"))
    while named := [der for der, each in unused.items() if each.fields["subject"] == chain[-1].fields["issuer"]]:
        # A reissued authority keeps its key, so its latest certificate counts. A new one may only have the same name.
        signers = [der for der in named if _verifies(der, server)] or named
        chain.append(max((unused[der] for der in signers), key=lambda each: each.ends_s))
        unused = {der: each for der, each in unused.items() if der not in named}
    return chain


def _authorities(context: ssl.SSLContext, setting: str) -> Iterator[tuple[bytes, Certificate]]:
    for der, fields in zip(context.get_ca_certs(binary_form=True), context.get_ca_certs(), strict=True):
        yield der, Certificate(fields, setting)


def _verifies(der: bytes, server: ssl.SSLContext) -> bool:
    """Whether this authority alone verifies the certificates that `server` sends."""
    try:
        _handshake(_client_trusting(der=der), server)
    except ssl.SSLError:
        return False
    return True


def _client_trusting(file: str | None = None, der: bytes | None = None) -> ssl.SSLContext:
    """A client that trusts these certificates, whoever has signed them."""
    client = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    client.check_hostname = False
    client.verify_flags = ssl.VerifyFlags(client.verify_flags | ssl.VERIFY_X509_PARTIAL_CHAIN | _NO_CHECK_TIME)
    client.load_verify_locations(file, cadata=der)
    return client


def _handshake(client: ssl.SSLContext, server: ssl.SSLContext) -> Mapping[str, Any]:
    """Return the fields of the server's certificate. Raises SSLError."""
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    client_end = client.wrap_bio(to_client, to_server)
    turns = [client_end, server.wrap_bio(to_server, to_client, server_side=True)]
    while turns:
        end = turns.pop(0)
        try:
            end.do_handshake()
        except ssl.SSLWantReadError:
            turns.append(end)
    return client_end.getpeercert() or {}
