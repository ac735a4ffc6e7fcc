r"""Parses RESP requests: turns the bytes that a client sends into commands. A command is a list of bytes.

There are two ways through the parser::

    feed(bytes) -> unparsed bytes -+-> the fast way, `_parse_window`: whole commands in the usual form
                                   '-> the exact way, `_step`: everything else, byte for byte as Redis does it

**The fast way** takes a window of 4 KiB and cuts it at every line end with one `bytes.split`::

    *2\r\n$3\r\nGET\r\n$1\r\na\r\n   ->   *2   $3   GET   $1   a

Piece 0 must be a count. Each value must stand after the header for its length. The parser compares each header with
the one that it would write itself, so a command that fits is certainly valid, and needs no other check. (A value that
contains a line end was cut in parts, and is put together again.)

The fast way stops at the first command that does not fit, and takes none of its bytes. Such a command is incomplete,
large, inline or wrong. **The exact way** reads it piece by piece over any number of feeds, and knows the error texts of
Redis.

**Why not hiredis?** It is a parser for clients. It accepts any RESP type at any depth, and hides which one it was: a
simple string and a bulk string are both bytes. It reserves memory for a declared count before anybody can check it:
``~100000000`` inside a command reserves 800 MB, and to free them takes more than a second. It refuses inline commands.
To check all that around hiredis costs as much as it saves.

**Waiting bytes.** A client may send more while it does not read its replies. Bytes that arrive while older ones are not
parsed yet are kept in portions, and each call of `parse` looks at one more portion. So no byte is copied again for each
feed or call, however many bytes wait.

**Commands that are too large.** A command larger than `command_bytes_max` is read to its end, but not kept. `TooLarge`
takes its place among the commands. So the client gets an ordinary error, and keeps its connection.

The result does not depend on how the bytes are divided into feeds. There is one exception on purpose: before
authentication, `parse` returns one command at a time, because AUTH changes the limits for the commands after it.
"""

from collections import deque
from itertools import chain
from typing import Final

from raftkv.commands.numbers import parse_integer
from raftkv.compiled import has_compiled
from raftkv.errors import ProtocolError
from raftkv.wire.inline import split_arguments
from raftkv.wire.limits import (
    ARG_BYTES,
    BULK_BYTES_MAX,
    FRAME_BYTES_MAX,
    INLINE_BYTES_MAX,
    MULTIBULK_COUNT_MAX,
    UNAUTHENTICATED_BULK_BYTES_MAX,
    UNAUTHENTICATED_COUNT_MAX,
)

_WINDOW_BYTES: Final = 4096
"""A larger window brings nothing, and costs more if a command does not fit: then the rest was cut in vain."""

_COUNT_FAST_MAX: Final = 1023
_BULK_HEADERS: Final = [b"$%d" % length for length in range(_WINDOW_BYTES + 1)]
"""Length -> header, for each length that is possible in a window."""

_BULK_LENGTHS: Final = {header: length for length, header in enumerate(_BULK_HEADERS)}
_PIECES: Final = {b"*%d" % count: 2 * count + 1 for count in range(1, _COUNT_FAST_MAX + 1)}
"""Count header -> the number of pieces of such a command."""

_ARGUMENT_OVERHEAD_BYTES: Final = 41
"""The memory that CPython takes for a small bytes object and its place in a list. A million empty arguments are 6 MB on
the wire, and take far more memory than their lengths say."""

_PORTION_BYTES: Final = 256 * 1024
"""Waiting bytes are kept in portions of at least this size. Many small portions would take too much memory."""

_FEW_ARGUMENTS: Final = 4
"""It does not pay to read so few arguments at once."""

_STAR: Final = ord("*")
_CR: Final = ord("\r")


@has_compiled
def whole_commands(data: bytes) -> list[list[bytes]] | None:
    """The commands in `data`, if `data` is nothing but complete commands in the usual form.

    None if it is anything else, or long: then use a `RequestParser`. Hot: clients send hardly anything else, mostly a
    single command.
    """
    if len(data) > _WINDOW_BYTES:
        return None
    pieces = data.split(b"\r\n", 8)  # if this is a pipeline, cut only its beginning
    headers = _BULK_HEADERS
    if len(pieces) == 6:
        count, header_0, name, header_1, key, rest = pieces
        if count == b"*2" and not rest and headers[len(key)] == header_1 and headers[len(name)] == header_0:
            return [[name, key]]
    elif len(pieces) == 8:
        count, header_0, name, header_1, key, header_2, value, rest = pieces
        if (
            count == b"*3"
            and not rest
            and headers[len(key)] == header_1
            and headers[len(value)] == header_2
            and headers[len(name)] == header_0
        ):
            return [[name, key, value]]
    commands: list[list[bytes]] = []
    return commands if _parse_window(data, commands) == len(data) and commands else None


_NAME_BYTES_MAX: Final = 32
"""Of a command that is too large, only a name of up to this length is kept."""


class TooLarge(list[bytes]):
    """Takes the place of a command larger than `command_bytes_max`. Its one argument is empty: no command has this
    name. `name` is the one that was sent."""

    def __init__(self, name: bytes) -> None:
        super().__init__([b""])
        self.name = name


class RequestParser:
    """Parses the bytes of one client. Call `feed` with new bytes, then `parse` until nothing is `pending`.

    command_bytes_max: the size of the largest command that is kept. Each argument counts ARG_BYTES more than its
        length.
    """

    __slots__ = (
        "_argv",
        "_argv_bytes",
        "_bulk",
        "_bulk_bytes",
        "_bulk_taken",
        "_command_bytes",
        "_command_bytes_max",
        "_counts_left",
        "_data",
        "_error",
        "_fast",
        "_fresh",
        "_more",
        "_more_bytes",
        "_position",
        "_ready",
        "_room_bytes",
        "_step_until",
        "_waiting",
        "authenticated",
        "size_bytes",
    )

    def __init__(self, *, command_bytes_max: int = FRAME_BYTES_MAX) -> None:
        self._command_bytes_max = command_bytes_max
        # The fast way checks no limits. So it is used only if the limit allows every command that fits into a window.
        self._fast = command_bytes_max >= _WINDOW_BYTES + _COUNT_FAST_MAX * ARG_BYTES
        self.authenticated = True
        """While this is False, the limits for unauthenticated clients apply, and `parse` returns one command at a
        time."""

        self.size_bytes = 0
        """The size in bytes of the commands that the last `parse` has returned."""

        # The unparsed bytes: `_data` from `_position` on, then the portions in `_more`.
        self._data = b""
        self._position = 0
        self._more: deque[bytes | bytearray] = deque()
        self._more_bytes = 0

        self._fresh = self._fast  # nothing is in memory except perhaps one feed: the usual state between two feeds
        self._waiting = False  # the command in `_data` is incomplete, and needs another feed
        self._step_until = 0  # use only the exact way up to this position, because the fast way has failed before it
        self._ready: list[list[bytes]] = []  # complete commands that `parse` has not returned yet
        self._error: str | None = None  # the protocol error after the commands in `_ready`

        # The command that `_step` is reading.
        self._argv: list[bytes] = []
        self._argv_bytes = 0
        self._command_bytes = 0  # the number of its bytes that were read
        self._room_bytes = 0  # how many bytes it may still get. Negative: it is too large, and is not kept
        self._counts_left = 0  # the number of its arguments that are still missing
        self._bulk_bytes = -1  # the length of the next argument, -1 before its header was read
        self._bulk = bytearray()  # the first part of that argument, if it comes in parts
        self._bulk_taken = 0  # the length of that part, even if it is not kept

    @property
    def buffered_bytes(self) -> int:
        """The memory for this client: unparsed bytes, the incomplete command, and commands in `_ready`."""
        ready_bytes = sum(map(len, chain.from_iterable(self._ready))) if self._ready else 0
        unparsed_bytes = len(self._data) - self._position + self._more_bytes
        return ready_bytes + unparsed_bytes + self._argv_bytes + len(self._bulk)

    @property
    def is_fresh(self) -> bool:
        """Whether there are no earlier bytes. The next command may then go through `whole_commands` instead."""
        return self._fresh and not self._data and self.authenticated

    @property
    def pending(self) -> bool:
        """Whether to call `parse` again before the next feed.

        If this is False, `parse` certainly has no more commands and no error. If it is True, there may still be only an
        incomplete command.
        """
        unparsed = self._more or (self._data and not self._waiting)
        return bool(unparsed or self._ready or self._error is not None)

    def feed(self, data: bytes) -> None:
        """Take the next bytes. After a protocol error they are dropped, because nobody knows where a command begins."""
        if not (self._data or self._more):
            self._data = data
        elif data:
            self._keep(data)
        if self._error is not None:
            self._drop()

    def _keep(self, data: bytes) -> None:
        """Add bytes to the portions that wait."""
        self._fresh = False
        self._more_bytes += len(data)
        if len(data) >= _PORTION_BYTES:
            self._more.append(data)
        elif self._more and len(self._more[-1]) < _PORTION_BYTES:
            self._more[-1] += data
        else:
            self._more.append(bytearray(data))

    def parse(self, commands_max: int) -> list[list[bytes]]:
        """Return the next complete commands, at most `commands_max`. If there are none, feed more bytes, unless
        something is `pending`.

        Raises ProtocolError after all commands before the error were returned, and again on every later call. The text
        is the one that Redis puts after "Protocol error: ".
        """
        if self._fresh and self.authenticated:
            data = self._data
            if len(data) <= _WINDOW_BYTES:
                commands: list[list[bytes]] = []
                used = _parse_window(data, commands)
                if used == len(data) and len(commands) <= commands_max:
                    self._data = b""
                    self.size_bytes = used
                    return commands
                self._ready = commands
                self._position = used
                self.size_bytes = used
                return self._parse_held(commands_max)
        self.size_bytes = 0
        return self._parse_held(commands_max if self.authenticated else 1)

    def _parse_held(self, commands_max: int) -> list[list[bytes]]:
        """Like `parse`, for bytes or commands that are left of earlier calls."""
        self._fresh = False
        if len(self._ready) < commands_max:
            self._fill(commands_max)
        ready = self._ready
        if not ready and self._error is not None:
            raise ProtocolError(self._error)
        if len(ready) > commands_max:
            self._ready = ready[commands_max:]
            return ready[:commands_max]
        self._ready = []
        self._fresh = self._fast and not (self._data or self._more or self._counts_left or self._error is not None)
        return ready

    def _fill(self, commands_max: int) -> None:
        """Parse until `commands_max` commands are ready, or more bytes are needed. Looks at no more than one waiting
        portion, so that a client that has sent a lot does not hold up the others."""
        self._parse_data(commands_max)
        if self._more and len(self._ready) < commands_max and self._error is None and self._is_used_up:
            portion = self._more.popleft()
            self._more_bytes -= len(portion)
            self._data = self._data[self._position :] + portion
            self._position = self._step_until = 0
            self._waiting = False
            self._parse_data(commands_max)

    @property
    def _is_used_up(self) -> bool:
        """Whether `_data` has no further complete command."""
        return self._waiting or self._position >= len(self._data)

    def _parse_data(self, commands_max: int) -> None:
        data = self._data
        while len(self._ready) < commands_max and self.size_bytes < _PORTION_BYTES and not self._waiting:
            if self._position >= len(data):
                self._data = b""
                self._position = self._step_until = 0
                return
            if not self._take_window(data) and not self._step_safely():
                return

    def _take_window(self, data: bytes) -> bool:
        """Parse one window the fast way. Returns False if that is not possible here."""
        position = self._position
        if self._counts_left or position < self._step_until or not (self._fast and self.authenticated):
            return False
        window = data[position : position + _WINDOW_BYTES]
        used = 0
        if len(window) < _WINDOW_BYTES or _CR in window[_WINDOW_BYTES // 4 :]:
            used = _parse_window(window, self._ready)
        self._position += used
        self.size_bytes += used
        if not used:
            # Do not try again in this window. Otherwise each of many unusual commands would cost a split.
            self._step_until = position + len(window)
        return used > 0

    def _step_safely(self) -> bool:
        """Call `_step`, and keep its error for later. Returns False if `_data` has no further complete command."""
        start = self._position
        try:
            advanced = self._step()
        except ProtocolError as error:
            self._error = str(error)
            self._drop()
            return False
        self._command_bytes += self._position - start
        if advanced:
            self.size_bytes += self._command_bytes
            self._command_bytes = 0
        if not advanced and self._position >= len(self._data):
            self._data = b""  # all of it is a part of the incomplete argument
            self._position = self._step_until = 0
        self._waiting = not advanced and bool(self._data)
        return advanced

    def _drop(self) -> None:
        """Forget all bytes and the incomplete command."""
        self._data = b""
        self._position = 0
        self._more.clear()
        self._more_bytes = 0
        self._bulk = bytearray()
        self._argv = []
        self._argv_bytes = self._counts_left = 0
        self._fresh = False

    def _step(self) -> bool:
        """Read one command to its end. Skips an empty one (``*0``, an empty line). Returns False if bytes are
        missing."""
        if not self._counts_left:
            if self._data[self._position] != _STAR:
                return self._read_inline()
            if not self._read_count():
                return False
        while self._counts_left:
            if self._counts_left > _FEW_ARGUMENTS and self._bulk_bytes < 0 and self.authenticated:
                self._read_short_arguments()
            if self._counts_left and not self._read_argument():
                return False
        if self._room_bytes < 0:
            self._ready.append(TooLarge(b"".join(self._argv)))
            self._argv = []
            self._argv_bytes = self._room_bytes = 0
        elif self._argv:
            self._ready.append(self._argv)
            self._argv = []
            self._argv_bytes = 0
        return True

    def _read_inline(self) -> bool:
        data, start = self._data, self._position
        end = data.find(b"\n", start, start + INLINE_BYTES_MAX + 1)
        # Redis does not see the rest of a line after a zero byte. It waits for more bytes until the limit is reached.
        if end < 0 or data.find(b"\0", start, end) >= 0:
            if len(data) - start > INLINE_BYTES_MAX:
                raise ProtocolError("too big inline request")
            return False
        argv = split_arguments(data[start:end].removesuffix(b"\r"))
        if argv is None:
            raise ProtocolError("unbalanced quotes in request")
        if argv:
            self._ready.append(argv)
        self._position = end + 1
        return True

    def _read_count(self) -> bool:
        header = self._read_line("too big mbulk count string")
        if header is None:
            return False
        count = parse_integer(header[1:])
        if count is None or count > MULTIBULK_COUNT_MAX:
            raise ProtocolError("invalid multibulk length")
        if count > UNAUTHENTICATED_COUNT_MAX and not self.authenticated:
            raise ProtocolError("unauthenticated multibulk length")
        self._counts_left = max(count, 0)
        self._room_bytes = self._command_bytes_max - self._counts_left * ARG_BYTES
        return True

    def _read_short_arguments(self) -> None:
        """Read the next arguments of a long command at once, unless they could make it too large."""
        if self._room_bytes >= len(self._data) - self._position:
            found: list[bytes] = []
            self._position = _short_arguments(self._data, self._position, self._counts_left, found)
            size_bytes = sum(map(len, found))
            self._argv += found
            self._argv_bytes += size_bytes + len(found) * _ARGUMENT_OVERHEAD_BYTES
            self._room_bytes -= size_bytes
            self._counts_left -= len(found)

    def _read_argument(self) -> bool:
        if self._bulk_bytes < 0 and not self._read_bulk_header():
            return False
        data, start = self._data, self._position
        end = start + self._bulk_bytes + 2 - self._bulk_taken  # like Redis, any two bytes end an argument
        self._position = min(end, len(data))
        is_kept = self._room_bytes >= 0 or (not self._argv and self._bulk_bytes <= _NAME_BYTES_MAX)
        if end > len(data):
            self._bulk_taken += len(data) - start
            if is_kept:
                self._bulk += memoryview(data)[start:]
            return False
        if is_kept:
            self._keep_argument(data, start, end)
        self._counts_left -= 1
        self._bulk_bytes = -1
        self._bulk_taken = 0
        return True

    def _keep_argument(self, data: bytes, start: int, end: int) -> None:
        """Add the argument whose last part is in `data`. Mostly that is all of it."""
        if self._bulk:
            self._bulk += memoryview(data)[start:end]
            argument = bytes(memoryview(self._bulk)[: self._bulk_bytes])
            self._bulk = bytearray()
        else:
            argument = data[start : end - 2]
        self._argv.append(argument)
        self._argv_bytes += len(argument) + _ARGUMENT_OVERHEAD_BYTES

    def _read_bulk_header(self) -> bool:
        start = self._position
        header = self._read_line("too big bulk count string")
        if header is None:
            return False
        if header[:1] != b"$":
            got = self._data[start : start + 1].replace(b"\r", b" ").replace(b"\n", b" ")
            raise ProtocolError(f"expected '$', got '{got.decode('utf-8', 'surrogateescape')}'")
        length = parse_integer(header[1:])
        if length is None or length < 0 or length > BULK_BYTES_MAX:
            raise ProtocolError("invalid bulk length")
        if length > UNAUTHENTICATED_BULK_BYTES_MAX and not self.authenticated:
            raise ProtocolError("unauthenticated bulk length")
        self._bulk_bytes = length
        self._room_bytes -= length
        if self._room_bytes < 0:
            self._argv = [name for name in self._argv[:1] if len(name) <= _NAME_BYTES_MAX]
            self._argv_bytes = 0
        return True

    def _read_line(self, too_big: str) -> bytes | None:
        """Read a header line, and return it without its end. None if the line is not complete.

        As in Redis, a carriage return and any one byte end the line, and a line with a zero byte never ends. `too_big`
        is the error text for a line that is too long.
        """
        data, start = self._data, self._position
        end = data.find(b"\r", start, start + INLINE_BYTES_MAX + 1)
        if end < 0 or 0 in (header := data[start:end]):
            if len(data) - start > INLINE_BYTES_MAX:
                raise ProtocolError(too_big)
            return None
        if end + 2 > len(data):
            return None
        self._position = end + 2
        return header


@has_compiled
def _parse_window(window: bytes, commands: list[list[bytes]]) -> int:
    """Append the complete commands at the beginning of `window` to `commands`. Returns the number of their bytes.

    Stops at the first command that is not in the usual form. Hot: the loop runs for each command. Commands of two
    and three arguments have code of their own, which is twice as fast as the general code.
    """
    pieces = window.split(b"\r\n")
    headers, pieces_of = _BULK_HEADERS, _PIECES
    append = commands.append
    last = len(pieces) - 1  # the piece after the last line end: empty, or the beginning of an incomplete command
    at = 0
    while at < last:
        count = pieces[at]
        if count == b"*3" and at + 7 <= last:
            _, header_0, name, header_1, key, header_2, value = pieces[at : at + 7]
            if headers[len(key)] == header_1 and headers[len(value)] == header_2 and headers[len(name)] == header_0:
                append([name, key, value])
                at += 7
                continue
        elif count == b"*2" and at + 5 <= last:
            _, header_0, name, header_1, key = pieces[at : at + 5]
            if headers[len(key)] == header_1 and headers[len(name)] == header_0:
                append([name, key])
                at += 5
                continue
        else:
            end = at + pieces_of.get(count, last + 1)
            if end > last:
                break
            argv = pieces[at + 2 : end : 2]
            header_at = at + 1
            for argument in argv:
                if headers[len(argument)] != pieces[header_at]:
                    break
                header_at += 2
            else:
                append(argv)
                at = end
                continue
        argv, at = _join_cut_command(pieces, at)
        if not argv:
            break
        append(argv)
    if at == last and not pieces[last]:
        return len(window)
    return len(window) - sum(map(len, pieces[at:])) - 2 * (last - at)


@has_compiled
def _short_arguments(data: bytes, position: int, count_max: int, found: list[bytes]) -> int:
    """Append the complete arguments from `position` on to `found`, while they are in the usual form and no longer than
    a window. Returns the position behind them."""
    for _ in range(count_max):
        start = data.find(b"\r\n", position, position + len(_BULK_HEADERS[-1]) + 2) + 2
        length = _BULK_LENGTHS.get(data[position : start - 2], -1) if start > 1 else -1
        if length < 0 or data[start + length : start + length + 2] != b"\r\n":
            break
        found.append(data[start : start + length])
        position = start + length + 2
    return position


def _join_cut_command(pieces: list[bytes], start: int) -> tuple[list[bytes], int]:
    """Read the command that begins with piece `start`, and join the values that were cut because they contain a line
    end.

    Returns the command and the number of the piece after it. Returns ([], start) if the command is not complete, or
    not in the usual form.
    """
    count = _PIECES.get(pieces[start], 0) // 2
    argv: list[bytes] = []
    at = start + 1
    while len(argv) < count:
        if at + 1 >= len(pieces) - 1:
            return [], start
        length = _BULK_LENGTHS.get(pieces[at], -1)
        first = at = at + 1
        missing = length - len(pieces[at])
        while missing > 0:
            at += 1
            if at >= len(pieces) - 1:
                return [], start
            missing -= 2 + len(pieces[at])
        if missing:
            return [], start
        argv.append(pieces[at] if at == first else b"\r\n".join(pieces[first : at + 1]))
        at += 1
    return argv, at
