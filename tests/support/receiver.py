"""An HTTP service on loopback that deduplicates requests by their idempotency key."""

import threading
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from tests.support.ports import free_ports


class _Server(ThreadingHTTPServer):
    request_queue_size = 256


class Receiver:
    """It refuses connections outside of a `with` block."""

    def __init__(self):
        [self.port] = free_ports(1)
        self.requests = []
        """(key, body) of each request, with repeats."""

        self.accepted = {}
        """Key -> the body of its first request."""

        self.answers = threading.Event()
        """While it is clear, requests hang, and are then dropped."""
        self.answers.set()

        self.ports = set()
        """One for each connection."""

    def __enter__(self):
        receiver = self

        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def do_POST(self):
                key, body = self.headers["Idempotency-Key"], self.rfile.read(int(self.headers["Content-Length"]))
                receiver.ports.add(self.client_address[1])
                if not receiver.answers.is_set():
                    receiver.answers.wait()
                    self.close_connection = True
                    return
                receiver.accepted.setdefault(key, body.decode())
                receiver.requests.append((key, body.decode()))
                with suppress(OSError):
                    self.wfile.write(b"HTTP/1.1 204 No Content\r\n\r\n")

        self._server = _Server(("127.0.0.1", self.port), Handler)
        threading.Thread(target=self._server.serve_forever, args=(0.02,), daemon=True).start()
        return self

    def __exit__(self, *_):
        self.answers.set()
        self._server.shutdown()
        self._server.server_close()

    @property
    def url(self):
        return f"http://127.0.0.1:{self.port}"

    @property
    def bodies(self):
        return [body for _, body in self.requests]
