"""Turns the errors of obstore into OSErrors that name their cause.

The library has the details only as text, with many lines, and with times that differ at each attempt. The errno says
what a retry can achieve:

    ENOENT      the file does not exist
    EAGAIN      the server is overloaded, or has failed for a moment
    EHOSTDOWN   the server does not answer
    EIO         the same request will fail again
"""

import errno
import re
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from obstore import exceptions

from raftkv.storage.panics import panics_contained

_RESPONSE: Final = re.compile(r"<Code>(.*?)</Code>(?:.*?<Message>(.*?)</Message>)?", re.DOTALL)
_STATUS: Final = re.compile(r"status code: (([0-9]{3})[A-Za-z ]*)")
_SERVER: Final = re.compile(r"Error performing \w+ (https?://)(?:[^/\s]*@)?([^/\s]+)")
_CERTIFICATE: Final = re.compile(r"InvalidCertificate\(\s*(\w+)")

_TRANSIENT_STATUSES: Final = ("408", "429", "500", "502", "503", "504")
_SET_REGION: Final = "Set AWS_REGION to the region of the bucket"
_ADVICE: Final = {
    "AuthorizationHeaderMalformed": _SET_REGION,
    "IllegalLocationConstraintException": _SET_REGION,
    "InvalidObjectState": "The file is in a storage class such as Glacier. Restore it in the bucket first",
}


@contextmanager
def as_os_errors(path: str) -> Iterator[None]:
    """Every call of the library belongs in such a block."""
    with panics_contained("obstore"):
        try:
            yield
        except (exceptions.BaseError, OSError, ValueError) as error:
            code, reason = _explained(str(error))
            is_not_found = isinstance(error, FileNotFoundError | exceptions.NotFoundError)
            if is_not_found and "NoSuchBucket" not in reason:
                code = errno.ENOENT
            raise OSError(code, reason, path) from error


def _explained(text: str) -> tuple[int, str]:
    """Return the errno, and the reason in one line."""
    status = _STATUS.search(text)
    code = errno.EAGAIN if status and status[2] in _TRANSIENT_STATUSES else errno.EIO
    if response := _RESPONSE.search(text):
        reason = ": ".join(filter(None, response.groups()))
        advice = _ADVICE.get(response[1])
        return code, f"{reason.rstrip('.')}. {advice}" if advice else reason
    if status:
        return code, f"the server answers {status[1].strip()}"
    if "redirect without LOCATION" in text:
        return errno.EIO, f"the bucket is in another region. {_SET_REGION}"
    found = _SERVER.search(text)
    server = "".join(found.groups()) if found else "the server"
    if certificate := _CERTIFICATE.search(text):
        advice = "For a private CA, name its certificate in AWS_CA_BUNDLE"
        return errno.EIO, f"the TLS certificate of {server} is not trusted ({certificate[1]}). {advice}"
    if found or "HTTP error" in text:
        causes = re.findall(r'message: "(.*?)"', text)
        return errno.EHOSTDOWN, f"no answer from {server}" + (f" ({causes[-1]})" if causes else "")
    return errno.EIO, text.partition("\n")[0]
