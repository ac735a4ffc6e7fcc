"""Reads and validates the AWS_* environment variables.

obstore reads them, too, but validates few: it panics at the first request if a value is not allowed in a URL or a
header. The configuration that is made here overrides what it has read. Errors never quote a value, which may be secret.
"""

import ipaddress
import re
from collections.abc import Mapping
from typing import Final, NamedTuple

from raftkv.errors import InvalidRequest

_ALIASES: Final = {
    "endpoint": ("AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"),
    "region": ("AWS_REGION", "AWS_DEFAULT_REGION"),
    "session_token": ("AWS_SESSION_TOKEN", "AWS_TOKEN"),
}
"""Option -> its variables. The first one with a value counts. Any other option `name` has the variable AWS_NAME."""

_KEYS: Final = ("access_key_id", "secret_access_key")
_URLS: Final = ("endpoint", "endpoint_url_sts", "metadata_endpoint", "container_credentials_full_uri")
_OPTIONS: Final = (
    *_KEYS,
    *_URLS,
    "checksum_algorithm",
    "container_authorization_token_file",
    "container_credentials_relative_uri",
    "disable_bulk_delete",
    "imdsv1_fallback",
    "region",
    "request_payer",
    "role_arn",
    "role_session_name",
    "s3_express",
    "server_side_encryption",
    "session_token",
    "skip_signature",
    "sse_bucket_key_enabled",
    "sse_customer_key_base64",
    "sse_kms_key_id",
    "unsigned_payload",
    "virtual_hosted_style_request",
    "web_identity_token_file",
)

_URL: Final = re.compile(
    r"https?://(?:[\w.~%:-]+@)?(?P<host>[\w.-]+|\[[0-9A-Fa-f:.]+\])(?::(?P<port>[0-9]{1,5}))?(?:/[\w.~%/:@+=&?-]*)?",
    re.ASCII,
)
_AMAZON: Final = re.compile(r"https?://[\w.-]+\.amazonaws\.com(?:\.cn)?(?:[:/].*)?")


class S3Environment(NamedTuple):
    """The S3 configuration that the environment gives.

    options: the configuration of obstore's `S3Store`, as pairs. ca_bundle: a file with further CA certificates.
    """

    options: tuple[tuple[str, str], ...]
    allows_http: bool
    ca_bundle: str


def read_environment(variables: Mapping[str, str]) -> S3Environment:
    """Whitespace around a value is dropped: a Secret that was made with `echo` has a newline. Raises InvalidRequest."""
    given = {option: value for option in _OPTIONS if (value := _value_of(option, variables)) is not None}
    # Not every store has DeleteObjects, and files are deleted one by one anyway.
    options = {"disable_bulk_delete": "true", **given}
    endpoint = options.get("endpoint", "")
    if endpoint:
        options["endpoint_url_s3"] = endpoint
    elif not re.fullmatch(r"[A-Za-z0-9-]+", options.get("region", "us-east-1")):  # it becomes part of the host name
        raise InvalidRequest("AWS_REGION must be the name of a region, such as eu-central-1")
    if not endpoint or _AMAZON.fullmatch(endpoint):
        options.setdefault("checksum_algorithm", "sha256")  # Object Lock requires it, but some other stores reject it
    allows_http = endpoint.startswith("http://")
    return S3Environment(
        options=tuple((f"aws_{option}", value) for option, value in options.items()),
        allows_http=allows_http,
        ca_bundle="" if allows_http else variables.get("AWS_CA_BUNDLE", "").strip(),
    )


def _value_of(option: str, variables: Mapping[str, str]) -> str | None:
    """Return the value of an option from its environment variables. None: none of the option's variables is set."""
    names = [name for name in _ALIASES.get(option, [f"AWS_{option.upper()}"]) if name in variables]
    for name in names:
        if value := variables[name].strip():
            _validate(option, name, value)
            return value
    if not names:
        return None
    if option in (*_KEYS, "endpoint"):
        # Treating it as unset could send the data to another server, or with the machine's role.
        raise InvalidRequest(f"{names[0]} is empty. Give it a value, or unset it")
    return ""


def _validate(option: str, name: str, value: str) -> None:
    if not value.isprintable():
        raise InvalidRequest(f"{name} contains a line break or another unprintable character. Remove it")
    if option in _URLS and not _is_url(value):
        raise InvalidRequest(f"{name} must be an address such as https://HOST:PORT, without quotes or spaces")


def _is_url(text: str) -> bool:
    url = _URL.fullmatch(text)
    if url is None or int(url["port"] or 0) > 65535:
        return False
    host = url["host"]
    if host.startswith("[") or host.rpartition(".")[2].isdigit():
        try:
            ipaddress.ip_address(host.strip("[]"))
        except ValueError:
            return False
    return True
