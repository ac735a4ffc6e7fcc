"""Fetches a page from a server that a test has started."""

from urllib.error import HTTPError
from urllib.request import ProxyHandler, build_opener


def http_get(url, timeout_s=30):
    """Return the body as text, without a proxy. Raises OSError, also for an error status."""
    try:
        with build_opener(ProxyHandler({})).open(url, timeout=timeout_s) as response:
            return response.read().decode()
    except HTTPError as error:
        error.close()  # it holds the connection
        raise
