"""A bucket of S3, or of another server with its protocol, as a `Store`.

The usual variables, such as AWS_ACCESS_KEY_ID, AWS_REGION and AWS_ENDPOINT_URL, configure the library obstore
(`s3_environment.py`). Without keys, it asks for those of the machine or the pod.

A member gives up after about a second: it reports the failure, and another member takes over. A tool retries for
minutes, because it would have to begin anew.
"""

import builtins
import errno
import os
import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import cache, partial
from typing import Any, Final

import obstore
from obstore.store import S3Store

from raftkv.errors import InvalidRequest
from raftkv.storage.files import PIECE_BYTES, Append, Files
from raftkv.storage.s3_environment import S3Environment, read_environment
from raftkv.storage.s3_errors import as_os_errors

PARTS_MAX: Final = 9000
"""S3 takes a file in at most 10,000 parts. Encryption makes it a little larger."""

LISTED_TOGETHER: Final = 1000
"""Other threads wait while the library turns names into objects of Python."""

QUICK_RETRIES: Final = 3
"""The library's own retries of each request."""

BACKOFF_S: Final = (1, 2, 4, 8, 15, *[30] * 9)
"""A tool's pauses between further attempts: five minutes in all."""

UPLOAD_RETRIES: Final = 100
"""For a tool's uploads, since only the library can repeat a single part. It backs off, and stops after 3 minutes."""

_ADDRESS: Final = re.compile(r"s3://([\w.-]+)((?:/(?!\.\.?(?:/|\Z))[^/\x00-\x1f\x7f]+)*)/?", re.ASCII)
_CHECKSUM_REQUIRED: Final = re.compile(r"Content-?MD5|x-amz-checksum-", re.IGNORECASE)

_reached: Final[set[tuple[str, S3Environment]]] = set()
"""The buckets that have answered this process."""


def bucket_of(address: str, wait: Callable[[float, OSError], None] | None) -> Bucket:
    """Return the bucket of an s3:// address. Raises InvalidRequest."""
    if (found := _ADDRESS.fullmatch(address)) is None:
        raise InvalidRequest(
            "the address of a bucket is s3://BUCKET/PREFIX, without empty parts or dots as parts. Keys and the"
            " server are in the variables AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_ENDPOINT_URL"
        )
    return _opened(found[1], read_environment(os.environ), wait)


class Bucket:
    """A `Store` in an S3 bucket. wait: see `store_of`."""

    def __init__(self, name: str, environment: S3Environment, wait: Callable[[float, OSError], None] | None) -> None:
        self._name, self._wait = name, wait
        self._options: Any = dict(environment.options)
        # A slow line must get a part through.
        self._client_options: Any = {"allow_http": environment.allows_http, "timeout": "5min"}
        if environment.ca_bundle:
            self._client_options["root_certificate"] = _certificates_in(environment.ca_bundle)
        self._server = name, environment
        try:
            self._s3 = self._new_client(QUICK_RETRIES)
        except OSError as error:
            raise InvalidRequest(
                f"the variables AWS_... do not fit together, or this system has no CA certificates: {error.strerror}"
            ) from None

    def _new_client(self, retries: int) -> S3Store:
        with as_os_errors(f"s3://{self._name}"):
            return S3Store(
                self._name,
                config=self._options,
                client_options=self._client_options,
                retry_config={"max_retries": retries},
            )

    def _key(self, path: str) -> str:
        return path.removeprefix(f"s3://{self._name}").strip("/")

    def _request[T](self, path: str, send: Callable[[str], T]) -> T:
        """Call `send` with the key of `path`. It must be idempotent."""
        pauses = iter(BACKOFF_S)
        while True:
            try:
                with as_os_errors(path):
                    result = send(self._key(path))
            except OSError as error:
                pause_s = next(pauses, None)
                if self._wait is None or pause_s is None or not self._is_transient(error):
                    raise
                self._wait(pause_s, error)
            else:
                _reached.add(self._server)
                return result

    def _is_transient(self, error: OSError) -> bool:
        if error.errno == errno.EHOSTDOWN:
            return self._server in _reached  # otherwise the address is probably wrong
        return error.errno == errno.EAGAIN

    def list(self, folder: str, *, is_flat: bool = False) -> builtins.list[str]:
        def names(prefix: str) -> list[str]:
            if is_flat:
                keys = [each["path"] for page in self._s3.list(prefix, chunk_size=LISTED_TOGETHER) for each in page]
            else:
                found = self._s3.list_with_delimiter(prefix)
                keys = [*found["common_prefixes"], *(each["path"] for each in found["objects"])]
            return sorted(key.removeprefix(prefix).lstrip("/") for key in keys)

        return self._request(folder, names)

    def size(self, path: str) -> int:
        return self._request(path, self._s3.head)["size"]

    def get(self, path: str) -> Iterator[bytes]:
        """Each piece is a request of its own, so the time limit does not depend on the size of the file."""
        offset, size = 0, 1
        while offset < size:
            try:
                piece, size = self._request(path, partial(self._piece_and_size, offset))
            except OSError as error:
                if not offset and "InvalidRange" in str(error.strerror):
                    return  # the file is empty
                raise
            offset += PIECE_BYTES
            yield piece

    def _piece_and_size(self, offset: int, key: str) -> tuple[bytes, int]:
        result = self._s3.get(key, options={"range": (offset, offset + PIECE_BYTES)})
        size = result.meta["size"]
        return bytes(result.bytes()), size

    @contextmanager
    def put(self, path: str, size_bytes: int = 0) -> Iterator[Append]:
        has_checksum = "aws_checksum_algorithm" in self._options
        client = self._s3 if self._wait is None else self._new_client(UPLOAD_RETRIES)
        part_bytes = max(PIECE_BYTES, size_bytes // PARTS_MAX)
        with as_os_errors(path):
            file = obstore.open_writer(client, self._key(path), buffer_size=part_bytes, max_concurrency=2)

        def append(data: bytes) -> None:
            with as_os_errors(path):
                file.write(data)

        try:
            yield append
            with as_os_errors(path):
                file.close()
        except BaseException as error:
            # This aborts a multipart upload, whose parts are billed. A `close` that fails has done so itself.
            with suppress(OSError), as_os_errors(path):
                file.__exit__(type(error), error, None)
            if isinstance(error, OSError) and not has_checksum and _CHECKSUM_REQUIRED.search(str(error.strerror)):
                self._options["aws_checksum_algorithm"] = "sha256"
                self._s3 = self._new_client(QUICK_RETRIES)
                reason = "the bucket requires checksums, so the next attempt sends them"
                raise InterruptedError(errno.EINTR, reason, path) from error
            raise

    def delete(self, path: str) -> None:
        self._request(path, self._s3.delete)

    def prepare(self, folder: str) -> None:
        """A bucket has no folders, only names with slashes."""


_opened: Final = cache(Bucket)


def _certificates_in(path: str) -> bytes:
    try:
        certificates = Files().read_stream(path)
    except OSError as error:
        raise InvalidRequest(f"AWS_CA_BUNDLE names {path}, which cannot be read ({error.strerror})") from None
    if b"-----BEGIN CERTIFICATE-----" not in certificates:
        raise InvalidRequest(f"AWS_CA_BUNDLE names {path}, which has no certificate in PEM format")
    return certificates
