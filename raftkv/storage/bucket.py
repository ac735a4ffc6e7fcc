"""A bucket of S3, or of another server with its protocol, as a `Store`.

The library obstore reads the usual variables, such as AWS_ACCESS_KEY_ID, AWS_REGION and AWS_ENDPOINT_URL. Without keys,
it asks for those of the machine or the pod.
"""

from __future__ import annotations

import errno
import os
import re
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cache
from typing import Final

import obstore
from obstore import exceptions
from obstore.store import S3Store

from raftkv.errors import YourFault
from raftkv.storage.files import PIECE_BYTES, Append

PARTS_MAX: Final = 9000
"""S3 takes a file in at most 10,000 parts. Encryption makes it a little larger."""

LISTED_TOGETHER: Final = 1000
"""Other threads wait while the library turns names into objects of Python."""

_ADDRESS: Final = re.compile(r"s3://([\w.-]+)((?:/(?!\.\.?(?:/|\Z))[^/\x00-\x1f\x7f]+)*)/?", re.ASCII)
_ENDPOINTS: Final = ("AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT")
_SAID: Final = re.compile(r"<Code>(.*?)</Code>(?:.*?<Message>(.*?)</Message>)?", re.DOTALL)


def bucket_of(address: str) -> Bucket:
    """Raises YourFault."""
    if (found := _ADDRESS.fullmatch(address)) is None:
        raise YourFault(
            "the address of a bucket is s3://BUCKET/PREFIX, without empty parts or dots as parts. Keys and the"
            " server are in the variables AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_ENDPOINT_URL"
        )
    return _opened(found[1], next(filter(None, map(os.environ.get, _ENDPOINTS)), ""))


@cache
def _opened(name: str, endpoint: str) -> Bucket:
    return Bucket(name, endpoint)


class Bucket:
    def __init__(self, name: str, endpoint: str) -> None:
        self._name = name
        if endpoint and not re.fullmatch(r"https?://[^\s/]\S*", endpoint):
            raise YourFault("AWS_ENDPOINT_URL must be an address such as https://HOST:PORT")
        try:
            self._s3 = S3Store(
                name,
                config={"endpoint": endpoint} if endpoint else {},
                # A slow line must get a part through. Members try again by themselves, and say meanwhile what fails.
                client_options={"allow_http": endpoint.startswith("http://"), "timeout": "5min"},
                retry_config={"max_retries": 3},
            )
        except exceptions.BaseError as error:
            raise YourFault(
                f"the variables AWS_... do not fit together, or this system has no CA certificates: {_reason(error)}"
            ) from None

    def _key(self, path: str) -> str:
        return path.removeprefix(f"s3://{self._name}").strip("/")

    def list(self, folder: str, *, is_flat: bool = False) -> list[str]:
        prefix = self._key(folder)
        with _as_os_errors(folder):
            if is_flat:
                keys = [each["path"] for page in self._s3.list(prefix, chunk_size=LISTED_TOGETHER) for each in page]
            else:
                found = self._s3.list_with_delimiter(prefix)
                keys = [*found["common_prefixes"], *(each["path"] for each in found["objects"])]
        return sorted(key.removeprefix(prefix).lstrip("/") for key in keys)

    def size(self, path: str) -> int:
        with _as_os_errors(path):
            return self._s3.head(self._key(path))["size"]

    def get(self, path: str) -> Iterator[bytes]:
        """Each piece is a request of its own, so the time limit does not depend on the size of the file."""
        offset, size = 0, 1
        with _as_os_errors(path):
            while offset < size:
                try:
                    result = self._s3.get(self._key(path), options={"range": (offset, offset + PIECE_BYTES)})
                except exceptions.GenericError as error:
                    if not offset and "InvalidRange" in str(error):
                        return  # the file is empty
                    raise
                size, offset = result.meta["size"], offset + PIECE_BYTES
                yield bytes(result.bytes())

    @contextmanager
    def put(self, path: str, size_bytes: int = 0) -> Iterator[Append]:
        part_bytes = max(PIECE_BYTES, size_bytes // PARTS_MAX)
        file = obstore.open_writer(self._s3, self._key(path), buffer_size=part_bytes, max_concurrency=2)

        def append(data: bytes) -> None:
            with _as_os_errors(path):
                file.write(data)

        yield append
        with _as_os_errors(path):
            file.close()

    def delete(self, path: str) -> None:
        with _as_os_errors(path):
            self._s3.delete(self._key(path))

    def prepare(self, folder: str) -> None:
        """A bucket has no folders, only names with slashes."""


@contextmanager
def _as_os_errors(path: str) -> Iterator[None]:
    try:
        yield
    except (exceptions.BaseError, OSError) as error:
        is_missing = isinstance(error, FileNotFoundError | exceptions.NotFoundError) and "NoSuchBucket" not in str(
            error
        )
        raise OSError(errno.ENOENT if is_missing else errno.EIO, _reason(error), path) from error


def _reason(error: Exception) -> str:
    """The library's texts have many lines, and times that differ at each attempt."""
    text = str(error)
    if said := _SAID.search(text):
        return ": ".join(filter(None, said.groups()))
    if status := re.search(r"status code: ([0-9]{3} [A-Za-z ]+)", text):
        return f"the server answers {status[1].strip()}"
    if server := re.search(r"Error performing \w+ (https?://[^/\s]+)", text):
        causes = re.findall(r'message: "(.*?)"', text)
        return f"no answer from {server[1]}" + (f" ({causes[-1]})" if causes else "")
    return text.partition("\n")[0]
