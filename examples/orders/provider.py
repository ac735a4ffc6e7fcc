"""A mock payment provider for shop.py: python -m examples.orders.provider [PORT]

    POST /charges  {"cents": 500, "card": "good"}     The card "declined" gets 402, and "slow" takes two seconds
    POST /refunds  {"receipt": "..."}
    GET /balance

A POST that repeats its path and Idempotency-Key gets the first answer, and changes nothing. All data is in memory.
"""

import json
import sys
import threading
import time
from contextlib import suppress
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

SLOW_S = 2

Answer = tuple[HTTPStatus, dict[str, object]]


class Account:
    def __init__(self) -> None:
        self.cents = 0
        self._charges: dict[str, int] = {}
        self._answers: dict[tuple[str, str], Answer] = {}
        self._lock = threading.Lock()

    def answer(self, path: str, key: str, body: dict[str, Any]) -> Answer:
        with self._lock:
            if (path, key) not in self._answers:
                self._answers[path, key] = self._book(path, body)
            return self._answers[path, key]

    def _book(self, path: str, body: dict[str, Any]) -> Answer:
        receipt = f"receipt-{len(self._answers) + 1}"
        if path == "/charges":
            if body["card"] == "declined":
                return HTTPStatus.PAYMENT_REQUIRED, {}
            self.cents += body["cents"]
            self._charges[receipt] = body["cents"]
        elif path == "/refunds" and body["receipt"] in self._charges:
            self.cents -= self._charges.pop(body["receipt"])
        else:
            return HTTPStatus.NOT_FOUND, {}
        return HTTPStatus.OK, {"receipt": receipt}


class Provider(ThreadingHTTPServer):
    request_queue_size = 128

    def __init__(self, port: int, account: Account) -> None:
        super().__init__(("127.0.0.1", port), Handler)
        self.account = account


class Handler(BaseHTTPRequestHandler):
    server: Provider

    def do_GET(self) -> None:
        self._send(HTTPStatus.OK, {"cents": self.server.account.cents})

    def do_POST(self) -> None:
        try:
            body = dict(json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
            answer = self.server.account.answer(self.path, self.headers["Idempotency-Key"], body)
        except KeyError, TypeError, ValueError:
            self._send(HTTPStatus.BAD_REQUEST, {})
            return
        if body.get("card") == "slow":
            time.sleep(SLOW_S)
        self._send(*answer)

    def _send(self, status: HTTPStatus, body: dict[str, object]) -> None:
        with suppress(ConnectionError):  # the member may have crashed
            self.send_response(status)
            self.end_headers()
            self.wfile.write(json.dumps(body).encode())


if __name__ == "__main__":
    with Provider(int(sys.argv[1]) if sys.argv[1:] else 8090, Account()) as provider, suppress(KeyboardInterrupt):
        print(f"The balance is at http://127.0.0.1:{provider.server_port}/balance", flush=True)
        provider.serve_forever()
