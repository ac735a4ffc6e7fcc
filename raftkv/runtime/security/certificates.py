"""The certificates and the rules for TLS that are in force on this member.

The files may change at any time: certificates end, and tools replace them. This member reads the files again once a
minute, on SIGHUP, and when a client sends CONFIG SET. If the new ones are good, new connections use them. Connections
that exist go on as they are. If the new ones are wrong, the old ones stay in force, and the log says what is wrong.

A new certificate is tried before it is used: this member does a handshake with itself, in memory. So it finds a key
that does not fit, or a certificate that has ended, before a client does.
"""

import ssl
from collections.abc import Mapping
from fnmatch import fnmatchcase
from math import inf
from typing import Any, Final, Literal

from raftkv.errors import ConfigError, ProtocolError, Unavailable
from raftkv.runtime import clock
from raftkv.runtime.security.certificate_chain import Certificate, chain_of
from raftkv.settings import BY_NAME, Settings, TlsSettings
from raftkv.storage.files import Files
from raftkv.wire.peer import ANYBODY

LOOK_INTERVAL_MS: Final = 60_000
"""How often to look whether the files have changed."""

WARNING_DAYS: Final = 14
"""From so many days before its end on, the log has a warning about the certificate, once a day."""

DAY_S: Final = 86_400
FILE_BYTES_MAX: Final = 1024 * 1024
_FILES: Final = ("tls.cert_file", "tls.key_file", "tls.ca_cert_file")
_VERIFY_MODES: Final = {"yes": ssl.CERT_REQUIRED, "optional": ssl.CERT_OPTIONAL, "no": ssl.CERT_NONE}


class Contexts:
    """The TLS contexts for one set of files and settings. Raises ConfigError if the files are wrong.

    clients: for clients that connect to this member.
    listening, dialling: for members that connect to this one, and to which this one connects.
    """

    def __init__(self, settings: TlsSettings) -> None:
        self.clients = _context(settings, ssl.PROTOCOL_TLS_SERVER)
        chain = _chain(self.clients, settings)
        self.first_end = min(chain, key=lambda each: each.ends_s)
        """The certificate of the chain that ends first."""

        self.begins: str = chain[0].fields["notBefore"]
        """When the member's own certificate begins to be valid, as text."""

        self.begins_s, self.ends_s = ssl.cert_time_to_seconds(self.begins), chain[0].ends_s
        """When it begins and ends (Unix time)."""

        # `_chain` connects a client without a certificate, so `clients` must not ask for one before.
        self.clients.verify_mode = _VERIFY_MODES[settings.auth_clients]
        self.listening = _context(settings, ssl.PROTOCOL_TLS_SERVER)
        self.dialling = _context(settings, ssl.PROTOCOL_TLS_CLIENT)
        for context in (self.listening, self.dialling):
            context.verify_mode = ssl.CERT_REQUIRED


class Certificates:
    """The present `Contexts`. `contexts` is None while TLS is off."""

    def __init__(self, settings: Settings, log: Any) -> None:
        """Raises ConfigError if TLS is on, and the files are wrong."""
        self._log = log
        self._settings = settings.tls
        self._seen = _read_all(settings.tls)
        self._looked_ms = clock.now_ms() - LOOK_INTERVAL_MS  # so the log has a warning at once
        self._warned_s = 0
        self._try_again_s = inf
        """When the newest certificate begins to be valid, if it was refused because it came too early."""

        self.contexts = make_contexts(settings.tls)

    def follow(self, settings: Settings) -> None:
        """Use these settings, and the present content of the files."""
        seen = _read_all(settings.tls)
        if settings.tls == self._settings and seen == self._seen and clock.wall_ms() // 1000 < self._try_again_s:
            return
        self._settings, self._seen, self._try_again_s = settings.tls, seen, inf
        try:
            self.contexts = self.check(settings)
        except ConfigError as error:
            self._log.error("certificate_refused", reason=f"{error}; the old certificate stays in force")
        else:
            self._warned_s = 0
            if self.contexts is not None:
                self._log.info("certificate_in_force", file=settings.tls.cert_file, days_left=self.days_left)
            else:
                self._log.unresolved.discard("certificate_refused")

    def check(self, settings: Settings) -> Contexts | None:
        """Return what these settings would give. Raises ConfigError if they are wrong."""
        new, old, now_s = make_contexts(settings.tls), self.contexts, clock.wall_ms() // 1000
        if new is not None and old is not None and old.begins_s <= now_s < old.ends_s:
            if new.ends_s < now_s:
                raise _wrong("tls.cert_file", settings.tls, "has ended already")
            if now_s < new.begins_s:
                self._try_again_s = new.begins_s
                raise _wrong("tls.cert_file", settings.tls, f"is not valid before {new.begins}")
        return new

    def on_tick(self, settings: Settings, now_ms: int) -> None:
        if now_ms - self._looked_ms < LOOK_INTERVAL_MS:
            return
        self._looked_ms = now_ms
        self.follow(settings)
        days_left, now_s, file = self.days_left, clock.wall_ms() // 1000, self._settings.cert_file
        if self.contexts is None or days_left is None or now_s - self._warned_s < DAY_S:
            return
        if now_s < self.contexts.begins_s:
            self._warned_s = now_s
            reason = f"nobody can connect with TLS before {self.contexts.begins}; is this machine's clock right?"
            self._log.warning("certificate_begins_later", file=file, reason=reason)
        elif days_left < WARNING_DAYS:
            self._warned_s = now_s
            reason = "nobody can connect with TLS when it has ended; put a new one into its place"
            ending = self.contexts.first_end
            file = getattr(self._settings, BY_NAME[ending.setting].attribute)
            self._log.warning(
                "certificate_ends", file=file, certificate=ending.name, days_left=days_left, reason=reason
            )

    @property
    def for_clients(self) -> ssl.SSLContext | None:
        """Return the TLS context of the client port. None: no client can use TLS."""
        return None if self.contexts is None or self._settings.clients == "off" else self.contexts.clients

    @property
    def days_left(self) -> int | None:
        """How many days the whole chain is still valid. Negative: it has ended. None: TLS is off."""
        return None if self.contexts is None else (self.contexts.first_end.ends_s - clock.wall_ms() // 1000) // DAY_S


def make_contexts(settings: TlsSettings) -> Contexts | None:
    """Return the TLS contexts, or None if TLS is off. Raises ConfigError if it is on, and the files are wrong."""
    return None if settings.clients == settings.members == "off" else Contexts(settings)


def context_for_asking(settings: Settings) -> ssl.SSLContext | Literal[False]:
    """Return the TLS context for connections of this member to the client ports of others. False: without TLS. Raises
    ConfigError."""
    if settings.tls.clients == "off":
        return False
    context = _context(settings.tls, ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = True
    return context


def _context(settings: TlsSettings, side: ssl._SSLMethod) -> ssl.SSLContext:
    for name in _FILES:
        _read(name, settings)
    context = ssl.SSLContext(side)
    context.check_hostname = False
    context.options |= ssl.OP_NO_RENEGOTIATION
    if side is ssl.PROTOCOL_TLS_SERVER:
        # A ticket for a quicker handshake next time would arrive after the handshake. If a client closes its connection
        # without having read the ticket, its kernel reports an error to this member, and the client's last commands
        # are lost. Clients of a database connect seldom.
        context.num_tickets = 0
    context.minimum_version = ssl.TLSVersion.TLSv1_3 if settings.protocols == "TLSv1.3" else ssl.TLSVersion.TLSv1_2
    if settings.ciphers:
        try:
            context.set_ciphers(settings.ciphers)
        except ssl.SSLError:
            raise _wrong("tls.ciphers", settings, "OpenSSL knows none of these ciphers for TLS 1.2") from None
    wanted: list[bytes] = []

    def no_password() -> bytes:
        """Without this function, OpenSSL would ask for a password on the terminal."""
        wanted.append(b"")
        return b""

    try:
        context.load_cert_chain(settings.cert_file, settings.key_file or None, password=no_password)
    except OSError as error:
        locked = "its key needs a password; write the key without one, and protect the file (chmod 600)"
        raise _wrong("tls.cert_file", settings, locked if wanted else _reason(error, settings)) from error
    if settings.ca_cert_file:
        try:
            context.load_verify_locations(settings.ca_cert_file)
        except OSError as error:
            raise _wrong("tls.ca_cert_file", settings, _reason(error, settings)) from error
    return context


def _reason(error: OSError, settings: TlsSettings) -> str:
    if not isinstance(error, ssl.SSLError):
        return str(error.strerror)
    if error.reason == "KEY_VALUES_MISMATCH":
        return f"does not fit the key in {settings.key_file or 'the same file'}"
    return f"is no good PEM file in UTF-8 with a certificate ({error.reason or error.strerror})"


def _chain(context: ssl.SSLContext, settings: TlsSettings) -> list[Certificate]:
    """Return the certificate chain that `context` presents. Raises ConfigError if a handshake with `context` fails."""
    try:
        return chain_of(context, settings.cert_file)
    except ssl.SSLCertVerificationError as error:
        raise _wrong("tls.cert_file", settings, f"cannot be used: {error.verify_message}") from error
    except ssl.SSLError as error:
        raise _wrong("tls.cert_file", settings, f"cannot be used: {error.reason or error.strerror}") from error


def check_names(certificate: Mapping[str, Any] | None, member_id: int, settings: Settings) -> None:
    """Raise ProtocolError if this is no certificate of the member. Clients may have certificates of the same
    CA, so a good signature is not enough. `member_id` may be ANYBODY."""
    names = [name.lower() for kind, name in (certificate or {}).get("subjectAltName", ()) if kind == "DNS"]
    wanted = f"member-{member_id}.{settings.cluster.name}".lower()
    allowed = [each.strip().lower() for each in settings.tls.member_names.split(",") if each.strip()]
    if member_id == ANYBODY:
        allowed.append(f"member-[1-9]*.{settings.cluster.name}".lower())
    if wanted not in names and not any(fnmatchcase(name, pattern) for name in names for pattern in allowed):
        raise ProtocolError(f"its certificate has neither the name {wanted} nor one of tls.member_names: {names}")


def _wrong(name: str, settings: TlsSettings, reason: str) -> ConfigError:
    return ConfigError("settings", name, getattr(settings, BY_NAME[name].attribute), reason)


def _read(name: str, settings: TlsSettings) -> bytes:
    """The content of the file in a setting. Empty if it names none. Raises ConfigError."""
    path = str(getattr(settings, BY_NAME[name].attribute))
    try:
        return Files().read_small(path, FILE_BYTES_MAX) if path else b""
    except FileNotFoundError as error:
        raise Unavailable("settings", name, path, "there is no such file") from error
    except (OSError, ValueError) as error:
        raise _wrong(name, settings, f"cannot be read: {getattr(error, 'strerror', error)}") from error


def _read_all(settings: TlsSettings) -> list[bytes]:
    """The content of all files, to see whether one has changed. Empty for a file that cannot be read."""
    contents = []
    for name in _FILES:
        try:
            contents.append(_read(name, settings))
        except ConfigError:
            contents.append(b"")
    return contents
