"""The HTTP port: metrics and health checks for machines, and the dashboard for people.

Each connection has a trio task beside the event loop. The event loop lets other tasks run at least every 10 ms, and no
answer here takes longer than a few milliseconds of work. h11 parses the requests.

Unauthenticated clients can reach this port, so everything has a limit: connections, sizes, and the time for a request.
A new connection is never refused: an old one has to go, whatever it is doing. Otherwise unauthenticated clients could
keep health checks out, and a healthy member would be restarted. Who may see or do what:

    /livez /readyz /metrics    everybody who may connect. They contain no data of clients
    / and its files            the empty page
    /api/...                   see `console.py`: whoever has logged in, from a page of this very port

While the member loads its data, a thread answers the health checks (`loading.py`).
"""

import abc
import contextlib
import pkgutil
from collections import Counter
from collections.abc import AsyncIterator, Mapping
from http import HTTPStatus
from typing import Any, Final

import h11
import msgspec
import trio

from raftkv.addresses import join_address
from raftkv.forking import close_on_fork
from raftkv.frontend.frontend import Frontend
from raftkv.net.listeners import OUT_OF_RESOURCES, OUT_OF_RESOURCES_WAIT_S
from raftkv.runtime import clock
from raftkv.web.console import Console, Refusal
from raftkv.web.metrics import metrics_of
from raftkv.web.readiness import HEADER, Unready, why_unready


def _read(name: str) -> bytes:
    return pkgutil.get_data("raftkv.web", f"page/{name}") or b""


_MODULES: Final = ("api", "board", "charts", "elements", "events", "members", "numbers", "tiles", "usage")
_SCRIPT: Final = "text/javascript; charset=utf-8"
FILES: Final[Mapping[str, tuple[str, bytes]]] = {
    "/": ("text/html; charset=utf-8", _read("page.html")),
    "/page.css": ("text/css; charset=utf-8", _read("page.css")),
    "/page.js": (_SCRIPT, _read("page.js")),
    **{f"/{name}.js": (_SCRIPT, _read(f"{name}.js")) for name in _MODULES},
}
"""Path -> (type, content) of the dashboard's page. There is no build step: the files are sent as they are."""

CONNECTIONS_MAX: Final = 64
GRACE_MS: Final = 200
"""A new connection keeps its place for so long, which is enough for a health check. Without this time, unauthenticated
clients who connect again at once would push it out before its request has arrived."""

PACE_S: Final = 0.002
"""The pause between the further requests of all connections together. A connection's first request does not wait."""

LOGGED_IN: Final = "logged in"
"""The owner of all connections of the dashboard's users. Unauthenticated clients behind the same proxy must not end
their backups."""

HEAD_BYTES_MAX: Final = 8 * 1024
BODY_BYTES_MAX: Final = 4 * 1024
REQUEST_S: Final = 10.0
"""How long a request may take to arrive, and the pause between two requests of a connection."""

METRICS_MS: Final = 1000
"""The text of /metrics is made once in this time. It takes some milliseconds, and unauthenticated clients may ask
without a pause."""

SEND_S: Final = 60.0
"""How long the other side may take nothing of the answer."""

_CONTENT: Final = (
    "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src data:; form-action 'self'",
    "frame-ancestors 'none'; base-uri 'none'",
)
SECURITY_HEADERS: Final = (
    ("Cache-Control", "no-store"),
    ("Content-Security-Policy", "; ".join(_CONTENT)),
    ("Referrer-Policy", "no-referrer"),
    ("X-Content-Type-Options", "nosniff"),
    ("X-Frame-Options", "DENY"),
)
TEXT: Final = "text/plain; charset=utf-8"
METRICS: Final = "text/plain; version=0.0.4; charset=utf-8"
JSON: Final = "application/json"


class Answer(msgspec.Struct):
    """An HTTP response. body: all of the answer, or its pieces."""

    status: int
    body: bytes | AsyncIterator[bytes]
    kind: str = TEXT
    headers: tuple[tuple[str, str], ...] = ()


class HttpRequest(msgspec.Struct):
    """One request. headers: the names are in lower case."""

    method: str
    path: str
    headers: dict[str, str]
    body: bytes = b""


class Place:
    """One of the `CONNECTIONS_MAX` places. owner: the IP address of the other side, or LOGGED_IN."""

    def __init__(self, owner: str) -> None:
        self.owner = owner
        self.safe_until_ms = clock.now_ms() + GRACE_MS
        self.scope = trio.CancelScope()


class HttpServer(abc.ABC):
    """Accepts connections and receives their requests, within the limits."""

    def __init__(self, log: Any) -> None:
        self._log = log
        self._places: dict[Place, None] = {}
        """The oldest connection is first."""

        self._pace = trio.Lock()

    @abc.abstractmethod
    async def _answer(self, request: HttpRequest, place: Place, address: str, /) -> Answer: ...

    async def _accept(self, listener: trio.SocketListener, nursery: trio.Nursery) -> None:
        """Serve each connection in `nursery`, until cancelled. A connection that was accepted goes on."""
        with listener.socket:
            while True:
                try:
                    stream = await listener.accept()
                    with trio.CancelScope(shield=True):
                        await nursery.start(self._serve, stream)
                except OSError as error:
                    if error.errno not in OUT_OF_RESOURCES:
                        raise
                    await trio.sleep(OUT_OF_RESOURCES_WAIT_S)

    async def _make_room(self) -> None:
        """If all places are taken, end the oldest connection of the owner who has most."""
        while len(self._places) >= CONNECTIONS_MAX:
            counts = Counter(place.owner for place in self._places)
            oldest = max(self._places, key=lambda place: counts[place.owner])
            if clock.now_ms() < oldest.safe_until_ms:
                await trio.sleep(PACE_S)  # another connection may end first
            else:
                del self._places[oldest]
                oldest.scope.cancel()

    async def _serve(self, stream: trio.SocketStream, task_status: trio.TaskStatus[None]) -> None:
        """Answer the requests of one connection. The next one is accepted as soon as this one has a place."""
        with stream.socket:
            close_on_fork(stream.socket.fileno())
            try:
                host, port = stream.socket.getpeername()[:2]
            except OSError:  # the other side is gone
                return task_status.started()
            await self._make_room()
            place = Place(host)
            self._places[place] = None
            task_status.started()
            try:
                with place.scope:
                    await self._answer_all(stream, place, join_address(host, port))
            except OSError, trio.BrokenResourceError, trio.ClosedResourceError, h11.LocalProtocolError:
                pass  # the other side is gone
            except Exception as error:
                if self._log.internal_errors.add("http"):
                    self._log.exception("http_failed", exc_info=error)
            finally:
                self._places.pop(place, None)

    async def _answer_all(self, stream: trio.SocketStream, place: Place, address: str) -> None:
        connection = h11.Connection(h11.SERVER, max_incomplete_event_size=HEAD_BYTES_MAX)
        while True:
            with trio.move_on_after(REQUEST_S) as patience:
                try:
                    request = await _receive(connection, stream)
                except h11.RemoteProtocolError as error:
                    error.__traceback__ = None  # h11 makes a cycle of it, which must not outlive this turn
                    if connection.our_state in (h11.IDLE, h11.SEND_RESPONSE):
                        await _send(connection, stream, Answer(error.error_status_hint, f"{error}\n".encode()))
                    return
            if patience.cancelled_caught or request is None:
                return
            answer = await self._answer(request, place, address)
            await _send(connection, stream, answer, is_head=request.method == "HEAD")
            if connection.our_state is not h11.DONE or connection.their_state is not h11.DONE:
                return
            connection.start_next_cycle()
            async with self._pace:
                await trio.sleep(PACE_S)


class HttpPort(HttpServer):
    """The answers of a member that serves."""

    def __init__(self, frontend: Frontend, console: Console) -> None:
        super().__init__(frontend.log)
        self._frontend = frontend
        self._console = console
        self._metrics = b""
        self._metrics_due_ms = 0

    async def run(self, listeners: list[trio.SocketListener]) -> None:
        """Serve until cancelled."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._console.run)
            for listener in listeners:
                nursery.start_soon(self._accept, listener, nursery)

    def _newest_metrics(self) -> bytes:
        now_ms = self._frontend.now_ms()
        if now_ms >= self._metrics_due_ms:
            self._metrics = metrics_of(self._frontend).encode()
            self._metrics_due_ms = now_ms + METRICS_MS
        return self._metrics

    async def _answer(self, request: HttpRequest, place: Place, address: str) -> Answer:
        path = request.path.partition("?")[0]
        if path.startswith("/api/"):
            if self._console.session_of(request.headers) is not None:
                place.owner = LOGGED_IN
            try:
                found = await self._console.answer(request.method, path, request.headers, request.body, address)
            except Refusal as refusal:
                return Answer(refusal.status, msgspec.json.encode({"error": str(refusal)}), JSON)
            if isinstance(found, dict):
                return Answer(200, msgspec.json.encode(found), JSON)
            name, pieces = found
            place.owner = LOGGED_IN
            download = ("Content-Disposition", f'attachment; filename="{name}"')
            return Answer(200, pieces, "application/octet-stream", (download,))
        if request.method not in ("GET", "HEAD"):
            return Answer(405, b"only GET and HEAD\n", headers=(("Allow", "GET, HEAD"),))
        if path == "/readyz" and (unready := why_unready(self._frontend)):
            return unready_answer(unready)
        if path in ("/livez", "/readyz"):  # a member that hangs gives no answer
            return Answer(200, b"ok\n")
        if path == "/metrics":
            return Answer(200, self._newest_metrics(), METRICS)
        if path in FILES:
            kind, content = FILES[path]
            return Answer(200, content, kind)
        return Answer(404, b"There is / (the dashboard), /metrics, /livez and /readyz.\n")


def unready_answer(unready: Unready, headers: tuple[tuple[str, str], ...] = ()) -> Answer:
    return Answer(503, f"{unready.reason}\n".encode(), headers=((HEADER, unready.connections), *headers))


async def _receive(connection: h11.Connection, stream: trio.SocketStream) -> HttpRequest | None:
    """Receive one request. None: the other side sends no more."""
    request: HttpRequest | None = None
    body = b""
    while True:
        event = connection.next_event()
        if event is h11.NEED_DATA:
            if connection.they_are_waiting_for_100_continue:
                await stream.send_all(connection.send(h11.InformationalResponse(status_code=100, headers=[])) or b"")
            connection.receive_data(await stream.receive_some(HEAD_BYTES_MAX))
        elif isinstance(event, h11.Request):
            headers = {name.decode(): value.decode("latin-1") for name, value in event.headers}
            request = HttpRequest(event.method.decode(), event.target.decode("latin-1"), headers)
        elif isinstance(event, h11.Data):
            body += event.data
            if len(body) > BODY_BYTES_MAX:
                raise h11.RemoteProtocolError(f"the body of a request has at most {BODY_BYTES_MAX} bytes", 413)
        elif isinstance(event, h11.EndOfMessage) and request is not None:
            request.body = body
            return request
        else:
            return None


async def _send(
    connection: h11.Connection, stream: trio.SocketStream, answer: Answer, *, is_head: bool = False
) -> None:
    """Send an answer. Without a length, h11 sends it in chunks."""

    async def send(event: h11.Event) -> None:
        if data := connection.send(event):
            with trio.move_on_after(SEND_S) as patience:
                await stream.send_all(data)
            if patience.cancelled_caught:
                raise trio.BrokenResourceError("the other side takes nothing")

    headers = [("Content-Type", answer.kind), *SECURITY_HEADERS, *answer.headers]
    body = answer.body
    if isinstance(body, bytes):
        headers.append(("Content-Length", str(len(body))))
    await send(h11.Response(status_code=answer.status, reason=HTTPStatus(answer.status).phrase, headers=headers))
    if not is_head:
        if isinstance(body, bytes):
            await send(h11.Data(data=body))
        else:
            async with contextlib.aclosing(body) as pieces:  # type: ignore[type-var]
                async for piece in pieces:
                    await send(h11.Data(data=piece))
    await send(h11.EndOfMessage())
