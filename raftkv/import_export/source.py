"""The connection to a running Redis. We are its replica: first it sends a copy of all its data, and then every command
that changes something.

    PSYNC ? -1                  +FULLRESYNC history offset, an RDB file, commands
    PSYNC history offset        +CONTINUE, commands from there on. If Redis does not have them any more: +FULLRESYNC

Redis numbers the bytes of its commands. A position is the *history* (Redis calls it replication ID, and begins a new
one after a failover) and the *offset* of the last byte.

Redis keeps commands for us only for a while, and only some megabytes. So everything is received as fast as Redis can
send it. What cannot be applied yet waits on the disk (`Spool`).
"""

import re
import tempfile
import time
from collections import Counter, deque
from collections.abc import AsyncIterator, Callable, Iterable
from contextlib import asynccontextmanager, suppress
from functools import partial
from pathlib import Path
from typing import IO, Any, Final, NamedTuple, Self
from urllib.parse import unquote, urlsplit

import hiredis
import trio

from raftkv.client.connection import background_tasks
from raftkv.client.tls import make_context
from raftkv.errors import InvalidRequest, NotDone
from raftkv.import_export.exporting import DATABASE, END, EXPIRES_MS
from raftkv.net.dialling import open_tcp_stream, time_limit
from raftkv.portable.sockets import set_user_timeout
from raftkv.redis.rdb.fields import encoded_length, encoded_string
from raftkv.redis.rdb.payload import FOOTER_BYTES

RECEIVE_BYTES: Final = 256 * 1024
PART_BYTES: Final = 8 << 20
"""The spool keeps this much in memory, and writes files of this size."""

ACKNOWLEDGE_S: Final = 1.0
SILENCE_S_MAX: Final = 60.0
"""How long a reply or the next part of a copy may take. Commands may come much later, because nobody may write. There,
the connection ends if the other machine does not even confirm that it has received our acknowledgements."""

NO_PORT: Final = "-1"
"""The port on which clients find this replica. Sentinel lists each replica, and keeps it for ever, unless its port is
impossible."""

VALKEY_VERSION: Final = "9.2.0"
"""Valkey writes the copy for the version that its replica has. It cannot write path hashes, or hashes whose fields
expire, for an older one, and then closes the connection."""

RECONNECT_S: Final = 1.0
_LINE_BYTES_MAX: Final = 64 * 1024

CONNECTION_ERRORS: Final = (OSError, trio.BrokenResourceError, trio.ClosedResourceError, trio.TooSlowError)

REFUSES_REPLICAS: Final = (
    "This server does not let raftkv become its replica. Many hosted services do not allow that. Use a file instead:"
    " raftkv import dump.rdb"
)


class SourceAddress(NamedTuple):
    """Where the Redis is, and how to log in."""

    host: str
    port: int
    user: str
    password: str
    has_tls: bool

    @classmethod
    def parse(cls, url: str) -> Self:
        """Read ``redis://[user:password@]host[:port]``, or ``rediss://`` for TLS. Raises InvalidRequest."""
        try:
            parts = urlsplit(url)
            if parts.scheme not in ("redis", "rediss") or not parts.hostname or parts.path.strip("/") or parts.query:
                raise ValueError("it has another form")
            return cls(
                parts.hostname,
                parts.port or 6379,
                unquote(parts.username or ""),
                unquote(parts.password or ""),
                parts.scheme == "rediss",
            )
        except ValueError as error:
            raise InvalidRequest(
                f"this is no address of a Redis: {error}. Write redis://HOST:PORT or redis://USER:PASSWORD@HOST:PORT"
            ) from error

    def __str__(self) -> str:
        """Return the address without the password."""
        host = f"[{self.host}]" if ":" in self.host else self.host
        return f"{'rediss' if self.has_tls else 'redis'}://{host}:{self.port}"


class Copy(NamedTuple):
    """A copy of all data, as an RDB file, and its position among the commands."""

    path: str
    history: str
    offset: int


class Spool:
    """Bytes that wait to be applied: in memory if they are few, otherwise in files."""

    def __init__(self, directory: str) -> None:
        self._directory = directory
        self._parts: deque[Path] = deque()
        """The paths of full parts."""

        self._last = bytearray()
        self._changed = trio.Event()

    def write(self, data: bytes) -> None:
        """Append data. Each full part goes into a file. Raises OSError."""
        self._last += data
        if len(self._last) >= PART_BYTES:
            with _new_file(self._directory) as file:
                file.write(self._last)
            self._parts.append(Path(file.name))
            self._last = bytearray()
        self.wake()

    async def read(self) -> bytes:
        """Return the next bytes at once. If there are none, wait for some, or until `wake` is called, and return b"".
        Meanwhile a new copy may have come, and the bytes behind it must wait until the copy is loaded."""
        if not self._parts and not self._last:
            self._changed = trio.Event()
            await self._changed.wait()
            return b""
        if not self._parts:
            data, self._last = bytes(self._last), bytearray()
            return data
        data = self._parts[0].read_bytes()
        self._parts.popleft().unlink()
        return data

    def wake(self) -> None:
        self._changed.set()

    def clear(self) -> None:
        while self._parts:
            self._parts.popleft().unlink()
        self._last.clear()


def _new_file(directory: str) -> IO[bytes]:
    return tempfile.NamedTemporaryFile(dir=directory, delete=False)


class ReplicaLink:
    """Keeps a connection to the source, and receives everything.

    history, received: the position of the last byte that was received.
    applied: the offset up to which the cluster has everything. The source shows it in INFO replication, and WAIT waits
        for it.
    copy: a new copy of all data. Whoever takes it sets None.
    problem: why there is no connection at the moment, or empty.
    """

    def __init__(self, source: SourceAddress, directory: str, history: str, offset: int) -> None:
        self.source = source
        self.spool = Spool(directory)
        self.history, self.received = history, offset
        self.applied = offset
        self.copy: Copy | None = None
        self.copied_bytes = 0
        self.problem = ""
        self._directory = directory
        self._acknowledge_now = trio.Event()

    async def run(self) -> None:
        """Receive for ever. Raises InvalidRequest if the source refuses us, and NotDone if the first connection
        fails."""
        has_connected = False
        while True:
            try:
                async with _conversation_with(self.source) as conversation:
                    try:
                        await self._synchronize(conversation)
                    except (IndexError, ValueError) as error:
                        raise InvalidRequest(
                            f"{self.source} does not answer as a Redis does. Is the address right?"
                        ) from error
                    has_connected, self.problem = True, ""
                    await self._receive(conversation)
            except CONNECTION_ERRORS as error:
                self.problem = _problem(error)
            if not has_connected:
                raise NotDone(f"{self.source} does not answer: {self.problem}")
            await trio.sleep(RECONNECT_S)

    def acknowledge(self) -> None:
        """Tell the source at once how much was applied."""
        self._acknowledge_now.set()

    async def _synchronize(self, conversation: _Conversation) -> None:
        """Agree on where the commands begin, and receive a copy of all data if necessary."""
        position = (self.history, str(self.received + 1)) if self.history else ("?", "-1")
        with suppress(InvalidRequest):  # Redis does not know this option
            await conversation.ask("REPLCONF", "version", VALKEY_VERSION)
        await conversation.ask("REPLCONF", "listening-port", NO_PORT, "capa", "eof", "capa", "psync2")
        reply = (await conversation.ask("PSYNC", *position)).split()
        if reply[0] == "CONTINUE":
            self.history = reply[1] if len(reply) > 1 else self.history
            self.spool.wake()  # perhaps nothing is missing
            return
        _, history, offset = reply
        self.copied_bytes = 0
        with _new_file(self._directory) as file:
            await conversation.receive_file(partial(self._on_copied, file))
        self.spool.clear()
        self.history, self.received, self.applied = history, int(offset), 0
        self.copy = Copy(file.name, history, int(offset))
        self.spool.wake()

    def _on_copied(self, file: IO[bytes], data: bytes) -> None:
        self.copied_bytes += file.write(data)

    async def _receive(self, conversation: _Conversation) -> None:
        async with background_tasks() as nursery:
            nursery.start_soon(self._acknowledge, conversation)
            while data := await conversation.receive():
                self.received += len(data)
                self.spool.write(data)
        raise trio.BrokenResourceError("the source has closed the connection")

    async def _acknowledge(self, conversation: _Conversation) -> None:
        with suppress(*CONNECTION_ERRORS):  # `_receive` notices the same
            while True:
                await conversation.send("REPLCONF", "ACK", str(self.applied))
                with trio.move_on_after(ACKNOWLEDGE_S):
                    await self._acknowledge_now.wait()
                self._acknowledge_now = trio.Event()


async def answer_of(source: SourceAddress, *args: str) -> str:
    """Ask a Redis for a text. Raises InvalidRequest if it refuses, and NotDone."""
    try:
        async with _conversation_with(source) as conversation:
            return await conversation.ask(*args)
    except CONNECTION_ERRORS as error:
        raise NotDone(f"{source} does not answer: {_problem(error)}") from error


def _problem(error: Exception) -> str:
    return str(error) or str(error.__cause__ or type(error).__name__)


async def newest_offset(source: SourceAddress, history: str = "") -> int | None:
    """Ask a Redis for the offset of its newest command. None: it does not tell, or does not continue `history`."""
    try:
        with time_limit(5, "no answer"):
            info = await answer_of(source, "INFO", "replication")
    except (*CONNECTION_ERRORS, NotDone, InvalidRequest):
        return None
    lines = dict(line.split(":", 1) for line in info.split("\r\n") if ":" in line)
    if history and history not in (lines.get("master_replid"), lines.get("master_replid2")):
        return None
    return int(lines["master_repl_offset"])


async def copy_keys(
    source: SourceAddress, history: str, names: Iterable[bytes], write: Callable[[bytes], object]
) -> None:
    """Write an RDB file with these keys of all databases, as a Redis has them now. Raises CONNECTION_ERRORS, and
    InvalidRequest if it refuses that or has another history."""
    async with _conversation_with(source) as conversation:
        if f"master_replid:{history}" not in await conversation.ask("INFO", "replication"):
            raise InvalidRequest(f"{source} was restarted, or another server has taken its place")
        # Redis and Valkey mean different types by the same numbers. Only Valkey has this field.
        write(b"VALKEY081" if "valkey_version:" in await conversation.ask("INFO", "server") else b"REDIS0017")
        for database in key_counts(await conversation.ask("INFO", "keyspace")):
            await conversation.ask("SELECT", str(database))
            write(DATABASE + encoded_length(database))
            for name in names:
                left_ms = int(await conversation.ask("PTTL", name))
                if payload := await conversation.ask_bytes("DUMP", name):
                    if left_ms >= 0:
                        write(EXPIRES_MS + (int(time.time() * 1000) + left_ms).to_bytes(8, "little"))
                    write(payload[:1] + encoded_string(name) + payload[1:-FOOTER_BYTES])
        write(END)


async def index_infos(source: SourceAddress) -> dict[bytes, Any]:
    """Return the FT.INFO of each search index. Raises CONNECTION_ERRORS, and InvalidRequest if the source refuses."""
    with time_limit(5, "no answer"):  # the import may be ending because the source is gone
        async with _conversation_with(source) as conversation:
            names = await conversation.ask_array("FT._LIST")
    async with _conversation_with(source) as conversation:
        return {name: await conversation.ask_array("FT.INFO", name) for name in names}


async def has_synonyms(source: SourceAddress, index: bytes) -> bool:
    """Whether an index of the source has synonyms.

    Raises CONNECTION_ERRORS, and InvalidRequest if the source refuses.
    """
    async with _conversation_with(source) as conversation:
        return bool(await conversation.ask_array("FT.SYNDUMP", index))


def key_counts(keyspace: bytes | str) -> dict[int, int]:
    """Return database -> how many keys it has, from the reply to INFO. Empty databases are not in it."""
    text, counts = keyspace if isinstance(keyspace, str) else keyspace.decode(), Counter[int]()
    for number, keys in re.findall(r"^db(\d+):keys=(\d+)", text, re.MULTILINE):
        counts[int(number)] += int(keys)  # each group that has slots of it has a line
    return counts


@asynccontextmanager
async def _conversation_with(source: SourceAddress) -> AsyncIterator[_Conversation]:
    """Connect and log in. Raises InvalidRequest if the source does not let us in."""
    stream: trio.abc.Stream
    with time_limit(SILENCE_S_MAX, "no connection"):
        stream = tcp = await open_tcp_stream(source.host, source.port)
    if source.has_tls:
        stream = trio.SSLStream(tcp, make_context(), server_hostname=source.host)
    try:
        set_user_timeout(tcp, int(SILENCE_S_MAX * 1000))
        conversation = _Conversation(stream)
        if source.password:
            await conversation.ask("AUTH", *filter(None, (source.user, source.password)))
        yield conversation
    finally:
        await trio.aclose_forcefully(stream)


class _Conversation:
    """One connection. Every method raises OSError, BrokenResourceError or TooSlowError if the connection ends."""

    def __init__(self, stream: trio.abc.Stream) -> None:
        self._stream = stream
        self._rest = b""

    async def send(self, *args: str | bytes) -> None:
        with time_limit(SILENCE_S_MAX, "nothing was accepted"):
            await self._stream.send_all(hiredis.pack_command(args))  # type: ignore[arg-type]

    async def ask(self, *args: str | bytes) -> str:
        """Return a reply of one line, or a text. Raises InvalidRequest for an error."""
        return (await self.ask_bytes(*args)).decode(errors="replace")

    async def ask_bytes(self, *args: str | bytes) -> bytes:
        """The same for a text that may contain anything. A null is empty."""
        await self.send(*args)
        line = await self._line()
        if line.startswith("-"):
            if line.startswith(("-LOADING", "-NOMASTERLINK")):
                raise trio.BrokenResourceError(line[1:])
            if line.startswith("-NOAUTH"):
                raise InvalidRequest("the source has a password. Write redis://USER:PASSWORD@HOST:PORT")
            hint = f". {REFUSES_REPLICAS}" if args[0] in ("PSYNC", "REPLCONF") else ""
            raise InvalidRequest(f"the source has refused {args[0]!s}: {line[1:]}{hint}")
        if not line.startswith("$"):
            return line[1:].encode()
        if line == "$-1":
            return b""
        text = bytearray()
        await self._receive_exactly(int(line[1:]) + 2, text.extend)
        return bytes(text[:-2])

    async def ask_array(self, *args: str | bytes) -> list[Any]:
        """Send a command, and return its array reply. Raises InvalidRequest for any other reply."""
        await self.send(*args)
        reader = hiredis.Reader(protocolError=InvalidRequest)
        while (reply := reader.gets()) is False:
            reader.feed(await self._more())
        if not isinstance(reply, list):
            raise InvalidRequest(f"the source has refused {args[0]!s}: {reply}")
        return reply

    async def receive(self) -> bytes:
        """Return the next bytes, whenever they come. b"": the source has closed the connection."""
        if self._rest:
            data, self._rest = self._rest, b""
            return data
        return bytes(await self._stream.receive_some(RECEIVE_BYTES))

    async def receive_file(self, write: Callable[[bytes], object]) -> None:
        """Receive an RDB file. Its size comes first, or a mark that comes again after the file."""
        header = await self._line()
        if not header.startswith("$EOF:"):
            await self._receive_exactly(int(header.removeprefix("$")), write)
            return
        # The source sends nothing behind the mark until we have acknowledged something.
        mark = header.removeprefix("$EOF:").encode()
        held, self._rest = self._rest, b""
        while not held.endswith(mark):
            write(held[: -len(mark)])
            held = held[-len(mark) :] + await self._more()
        write(held[: -len(mark)])

    async def _receive_exactly(self, count: int, write: Callable[[bytes], object]) -> None:
        while count > 0:
            data = self._rest or await self._more()
            write(data[:count])
            self._rest, count = data[count:], count - len(data)

    async def _line(self) -> str:
        """Return the next line. Empty lines only say that the source is still busy."""
        while True:
            while b"\n" not in self._rest:
                if len(self._rest) > _LINE_BYTES_MAX:
                    raise trio.BrokenResourceError("the source does not speak the protocol of Redis")
                self._rest += await self._more()
            line, _, self._rest = self._rest.partition(b"\n")
            if line.strip():
                return line.strip().decode(errors="replace")

    async def _more(self) -> bytes:
        """Return the next bytes from the network."""
        with time_limit(SILENCE_S_MAX, "no answer"):
            data = bytes(await self._stream.receive_some(RECEIVE_BYTES))
        if not data:
            raise trio.BrokenResourceError("the source has closed the connection")
        return data
