"""Requests. The invariant, for any bytes at all: nothing but ProtocolError is ever raised, every call returns,
what is held stays within what was fed (plus a fixed cost per argument), commands before an error are delivered
before it is raised, and neither the way the bytes are chopped nor the way commands are asked for matters.
"""

from collections.abc import Iterable
from itertools import chain

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from raftkv.errors import ProtocolError
from raftkv.wire.limits import ARG_BYTES
from raftkv.wire.resp_parse import RequestParser, TooLarge, whole_commands
from tests.support.allocations import traced_memory
from tests.wire.conftest import Exchange

Outcome = tuple[list[list[bytes]], str | None]

SET = b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$5\r\nvalue\r\n"
GET = b"*2\r\n$3\r\nGET\r\n$1\r\nk\r\n"
KIB = 1024


def command(*argv: bytes) -> bytes:
    return b"*%d\r\n" % len(argv) + b"".join(b"$%d\r\n%b\r\n" % (len(a), a) for a in argv)


def run(parser: RequestParser, feeds: Iterable[bytes], commands_max: int = 1000) -> Outcome:
    """Feed piece after piece, and after each ask until nothing more is pending."""
    commands: list[list[bytes]] = []
    fed_bytes, size_bytes = parser.buffered_bytes, 0
    for piece in feeds:
        fed_bytes += len(piece)
        parser.feed(piece)
        while parser.pending:
            try:
                found = parser.parse(commands_max)
            except ProtocolError as error:
                return commands, str(error)
            assert len(found) <= commands_max
            assert all(type(argument) is bytes for argv in found for argument in argv)
            commands += found
            size_bytes += parser.size_bytes
            assert sum(map(len, chain.from_iterable(commands))) <= size_bytes <= fed_bytes
            assert parser.buffered_bytes <= 9 * fed_bytes
    assert parser.parse(commands_max) == []
    return commands, None


def chop(data: bytes, size: int) -> list[bytes]:
    return [data[start : start + size] for start in range(0, len(data), size)]


def without_hot_path() -> RequestParser:
    """The dumb model: reads everything piece by piece."""
    parser = RequestParser()
    parser._fast = parser._fresh = False
    return parser


def all_ways(data: bytes) -> Outcome:
    """The outcome, whole, byte by byte, in odd pieces, one command at a time, and without the hot path."""
    outcome = run(RequestParser(), [data])
    assert run(RequestParser(), chop(data, 1)) == outcome
    assert run(RequestParser(), chop(data, 7)) == outcome
    assert run(RequestParser(), [data], commands_max=1) == outcome
    assert run(without_hot_path(), [data]) == outcome
    return outcome


@pytest.mark.long
@pytest.mark.parametrize(
    ("data", "expected"),
    [
        (b"*1\r\n$4\r\nPING\r\n", [[b"PING"]]),
        (SET, [[b"SET", b"k", b"value"]]),
        (GET, [[b"GET", b"k"]]),
        (command(b"HSET", b"h", b"f", b"v"), [[b"HSET", b"h", b"f", b"v"]]),
        (command(b"SET", b"", b""), [[b"SET", b"", b""]]),
        (command(b"SET", b"k", b"\r\n"), [[b"SET", b"k", b"\r\n"]]),
        (command(b"\r\n", b"\r\n\r\n", b"a\r\nb\r\n"), [[b"\r\n", b"\r\n\r\n", b"a\r\nb\r\n"]]),
        (command(b"SET", b"k", GET), [[b"SET", b"k", GET]]),
        (command(b"SET", b"k\r", b"\nv"), [[b"SET", b"k\r", b"\nv"]]),
        (command(b"SET", b"k", bytes(range(256)) * 100), [[b"SET", b"k", bytes(range(256)) * 100]]),
        (command(*[b"%d" % n for n in range(2000)]), [[b"%d" % n for n in range(2000)]]),
        (b"*0\r\n", []),
        (b"*-1\r\n", []),
        (b"*-5\r\n", []),
        (b"\r\n", []),
        (b"\n", []),
        (b"   \r\n", []),
        (b"PING\r\n", [[b"PING"]]),
        (b"PING\n", [[b"PING"]]),
        (b"PING\r\r\n", [[b"PING"]]),
        (b"set k 'v w'\r\n", [[b"set", b"k", b"v w"]]),
        # Redis does not look at what ends an argument, nor at what follows a carriage return.
        (b"*1\r\n$4\r\nPINGxx", [[b"PING"]]),
        (b"*1\rx$4\ryPING\r\n", [[b"PING"]]),
    ],
)
def test_well_formed(data: bytes, expected: list[list[bytes]]) -> None:
    assert all_ways(data) == (expected, None)
    # ... and with something behind it, and something before it.
    assert all_ways(data + SET) == ([*expected, [b"SET", b"k", b"value"]], None)
    assert all_ways(GET + data + b"PING\n" + SET) == (
        [[b"GET", b"k"], *expected, [b"PING"], [b"SET", b"k", b"value"]],
        None,
    )


BAD = [
    (b"*\r\n", "invalid multibulk length"),
    (b"*x\r\n", "invalid multibulk length"),
    (b"*+1\r\n", "invalid multibulk length"),
    (b"* 1\r\n", "invalid multibulk length"),
    (b"*01\r\n", "invalid multibulk length"),
    (b"*-0\r\n", "invalid multibulk length"),
    (b"*1_0\r\n", "invalid multibulk length"),
    (b"*2147483648\r\n", "invalid multibulk length"),
    (b"*99999999999999999999999\r\n", "invalid multibulk length"),
    (b"*-9223372036854775809\r\n", "invalid multibulk length"),
    (b"*1\r\nx\r\n", "expected '$', got 'x'"),
    (b"*1\r\n\r\n", "expected '$', got ' '"),
    (b"*1\r\n:1\r\n", "expected '$', got ':'"),
    (b"*1\r\n+OK\r\n", "expected '$', got '+'"),
    (b"*1\r\n=5\r\ntxt:a\r\n", "expected '$', got '='"),
    (b"*1\r\n*1\r\n$1\r\na\r\n", "expected '$', got '*'"),
    (b"*1\r\n~4000000000\r\n", "expected '$', got '~'"),
    (b"*2\r\n$3\r\nGET\r\n_\r\n", "expected '$', got '_'"),
    (b"*1\r\n\xff\r\n", "expected '$', got '\udcff'"),
    (b"*1\r\n$\r\n", "invalid bulk length"),
    (b"*1\r\n$-1\r\n", "invalid bulk length"),
    (b"*1\r\n$+1\r\n", "invalid bulk length"),
    (b"*1\r\n$01\r\n", "invalid bulk length"),
    (b"*1\r\n$1x\r\n", "invalid bulk length"),
    (b"*1\r\n$536870913\r\n", "invalid bulk length"),
    (b"*1\r\n$99999999999999999999\r\n", "invalid bulk length"),
    (b"*" + b"1" * (64 * KIB), "too big mbulk count string"),
    (b"*1\r\n$" + b"1" * (64 * KIB), "too big bulk count string"),
    (b"x" * (64 * KIB + 1), "too big inline request"),
    (b"SET k \"v\r\n", "unbalanced quotes in request"),
    (b"SET k 'v\r\n", "unbalanced quotes in request"),
    (b"SET k \"v\"w\r\n", "unbalanced quotes in request"),
    (b"SET k 'v'w\r\n", "unbalanced quotes in request"),
    (b"SET k \"v\\\r\n", "unbalanced quotes in request"),
]  # fmt: skip


@pytest.mark.parametrize(("data", "text"), BAD)
def test_errors_come_after_the_commands_before_them(data: bytes, text: str) -> None:
    ways = all_ways if len(data) < 100 else lambda data: run(RequestParser(), [data])
    assert ways(data) == ([], text)
    assert ways(SET + b"PING\r\n" + data) == ([[b"SET", b"k", b"value"], [b"PING"]], text)


@pytest.mark.parametrize(("data", "text"), BAD)
@pytest.mark.redis
def test_redis_says_the_same(redis_exchange: Exchange, data: bytes, text: str) -> None:
    line = f"-ERR Protocol error: {text}\r\n".encode("utf-8", "surrogateescape")
    assert redis_exchange(b"PING\r\n" + data) == b"+PONG\r\n" + line


@pytest.mark.parametrize("data", [b"PI\0NG\nPING\r\n", b"*1\0\r\n$4\r\nPING\r\n", b"*1\r\n$4\0\r\nPING\r\n"])
def test_a_zero_byte_hides_the_rest_of_a_line(data: bytes) -> None:
    assert all_ways(GET + data) == ([[b"GET", b"k"]], None)
    assert run(RequestParser(), [data + b"x" * (64 * KIB)])[1] is not None


@pytest.mark.redis
@pytest.mark.parametrize("data", [b"PI\0NG\nPING\r\n", b"*1\0\r\n$4\r\nPING\r\n", b"*1\r\n$4\0\r\nPING\r\n"])
def test_a_zero_byte_hides_the_rest_of_a_line_from_redis_too(redis_exchange: Exchange, data: bytes) -> None:
    assert redis_exchange(b"PING\r\n" + data) == b"+PONG\r\n"


STREAM = b"".join(
    [SET, GET, command(b"HSET", b"h", b"f", b"v"), command(b"SET", b"k", GET), command(b"SET", b"\r\n", b"v")]
)


def test_cut_in_two_anywhere() -> None:
    expected = run(without_hot_path(), [STREAM])
    assert len(expected[0]) == 5
    for cut in range(len(STREAM)):
        assert run(RequestParser(), [STREAM[:cut], STREAM[cut:]]) == expected
        together = RequestParser()
        together.feed(STREAM[:cut])
        assert run(together, [STREAM[cut:]]) == expected
        assert run(RequestParser(), [STREAM[:cut]]) == run(without_hot_path(), [STREAM[:cut]])


@pytest.mark.slow
def test_any_byte_replaced() -> None:
    """Nothing that is not canonical gets through the hot path."""
    for position in range(len(STREAM)):
        for replacement in b"01234569$*\r\n":
            stream = STREAM[:position] + bytes([replacement]) + STREAM[position + 1 :]
            assert run(RequestParser(), [stream]) == run(without_hot_path(), [stream])


def test_more_arguments_than_redis_ever_takes_are_refused_by_the_count_alone() -> None:
    assert run(RequestParser(), [b"*2147483648\r\n"]) == ([], "invalid multibulk length")
    assert run(RequestParser(), [b"*2147483647\r\n"]) == ([], None)


def test_an_error_is_final() -> None:
    parser = RequestParser()
    parser.feed(GET + b"*x\r\n" + GET)
    assert parser.parse(10) == [[b"GET", b"k"]]
    for _ in range(3):
        assert parser.pending
        with pytest.raises(ProtocolError, match=r"^invalid multibulk length$"):
            parser.parse(10)
        parser.feed(GET)
        assert parser.buffered_bytes == 0


def test_never_more_commands_than_asked_for_and_none_forgotten() -> None:
    parser = RequestParser()
    parser.feed(GET * 1000)
    counts = []
    while parser.pending:
        counts.append(len(parser.parse(300)))
    assert counts == [300, 300, 300, 100]
    assert parser.buffered_bytes == 0


def test_feeds_gather_until_someone_asks() -> None:
    parser = RequestParser()
    for piece in chop(SET * 1000, 100):
        parser.feed(piece)
    assert parser.buffered_bytes == len(SET) * 1000
    assert len(parser.parse(5000)) == 1000
    assert not parser.pending


def test_an_incomplete_command_is_not_pending_but_counted() -> None:
    parser = RequestParser()
    parser.feed(SET[:-4])
    assert parser.parse(1) == []
    assert not parser.pending
    assert parser.buffered_bytes > 0
    parser.feed(SET[-4:])
    assert parser.parse(1) == [[b"SET", b"k", b"value"]]
    assert parser.buffered_bytes == 0


@pytest.mark.parametrize("prefix", [b"*1048576\r\n", b"*2\r\n$536870912\r\n", b"*1\r\n*4000000000\r\n~4000000000\r\n"])
def test_a_promise_reserves_no_memory(prefix: bytes) -> None:
    with traced_memory() as traced:
        run(RequestParser(), [prefix])
        _, peak_bytes = traced()
    assert peak_bytes < 20 * KIB


def test_arguments_do_not_keep_the_receive_buffer_alive() -> None:
    data = command(b"SET", b"k", b"v" * 50)
    parser = RequestParser()
    with traced_memory() as traced:
        before, _ = traced()
        kept = []
        for n in range(100):
            parser.feed(data + b"SET %d " % n + b"x" * 20_000 + b"\n")
            kept.append(parser.parse(10)[0])
        after, _ = traced()
    assert after - before < 200 * KIB


def test_before_authentication_little_is_taken() -> None:
    def unauthenticated(data: bytes) -> Outcome:
        parser = RequestParser()
        parser.authenticated = False
        return run(parser, [data])

    assert unauthenticated(command(*[b"x"] * 10)) == ([[b"x"] * 10], None)
    assert unauthenticated(command(*[b"x"] * 11)) == ([], "unauthenticated multibulk length")
    assert unauthenticated(GET + command(*[b"x"] * 11)) == ([[b"GET", b"k"]], "unauthenticated multibulk length")
    assert unauthenticated(command(b"x" * 16384)) == ([[b"x" * 16384]], None)
    assert unauthenticated(command(b"x" * 16385)) == ([], "unauthenticated bulk length")


def test_auth_in_a_pipeline_lifts_the_limits_for_what_follows() -> None:
    parser = RequestParser()
    parser.authenticated = False
    parser.feed(command(b"AUTH", b"secret") + command(*[b"x"] * 11) + SET)
    assert parser.parse(10) == [[b"AUTH", b"secret"]]
    assert parser.pending
    parser.authenticated = True
    assert parser.parse(10) == [[b"x"] * 11, [b"SET", b"k", b"value"]]


def test_a_line_is_too_long_however_it_arrives() -> None:
    for size, text in ((64 * KIB, None), (64 * KIB + 1, "too big inline request")):
        line = b"PING " + b"x" * (size - 5) + b"\n"
        for piece_size in (len(line), 16 * KIB, 1000):
            assert run(RequestParser(), chop(line, piece_size))[1] == text


arguments = st.one_of(
    st.binary(max_size=20),
    st.sampled_from([b"", b"\r\n", b"$1\r\n", b"*1\r\n$4\r\nPING\r\n", b"\r", b"\n", b"x" * 5000, b"\r\n" * 3000]),
)
commands = st.lists(arguments, min_size=1, max_size=6)
odd_bits = st.sampled_from([
    b"*", b"$", b"\r\n", b"\r", b"\n", b"0", b"1", b"2", b"-", b"+", b":", b"~", b"_", b"#", b"(", b"=", b"%", b"|",
    b"*1\r\n", b"*2\r\n", b"*3\r\n", b"*0\r\n", b"*-1\r\n", b"$1\r\n", b"$4\r\nPING\r\n", b"$3\r\n", b"SET", b"x",
    b'"', b"'", b"\\", b" ", b"\0", b"PING\r\n", SET, GET, b"*99999999999\r\n", b"$-1\r\n", b"*1048577\r\n",
])  # fmt: skip
streams = st.lists(st.one_of(odd_bits, commands.map(lambda argv: command(*argv)), st.binary(max_size=8))).map(b"".join)


@pytest.mark.long
@settings(max_examples=300)
@given(st.lists(commands))
def test_what_was_encoded_comes_back(argvs: list[list[bytes]]) -> None:
    data = b"".join(command(*argv) for argv in argvs)
    assert run(RequestParser(), [data]) == (argvs, None)
    assert run(RequestParser(), chop(data, 4096)) == (argvs, None)


@pytest.mark.long
@settings(max_examples=300)
@given(streams, st.lists(st.integers(1, 6000), min_size=1, max_size=5), st.integers(1, 5))
@example(b"*1\r\n$1\r\na\r\x00PING\n", [1], 1)
def test_any_bytes(data: bytes, sizes: list[int], commands_max: int) -> None:
    outcome = run(RequestParser(), [data])
    pieces: list[bytes] = []
    rest = data
    while rest:
        size = sizes[len(pieces) % len(sizes)]
        pieces.append(rest[:size])
        rest = rest[size:]
    assert run(RequestParser(), pieces, commands_max) == outcome
    assert run(without_hot_path(), [data]) == outcome


@pytest.mark.long
@settings(max_examples=300)
@given(st.lists(commands, min_size=1, max_size=4), st.data())
def test_one_wrong_byte(argvs: list[list[bytes]], data: st.DataObject) -> None:
    stream = bytearray(b"".join(command(*argv) for argv in argvs))
    stream[data.draw(st.integers(0, len(stream) - 1))] = data.draw(st.integers(0, 255))
    assert run(RequestParser(), [bytes(stream)]) == run(without_hot_path(), chop(bytes(stream), 1000))


@pytest.mark.slow
def test_a_command_that_is_too_large_is_read_to_its_end_and_not_kept() -> None:
    """The commands around it are served."""
    large = command(b"SET", b"k", b"x" * 50_000)
    many = command(*[b""] * 2000)
    for sizes in (1, 1000, 7000, 200_000):
        parser = RequestParser(command_bytes_max=30_000)
        found = []
        for piece in chop(GET + large + SET + many + b"PING\r\n", sizes):
            parser.feed(piece)
            while parser.pending:
                found += parser.parse(10)
            assert parser.buffered_bytes <= 2000 * 41
        assert [type(argv) for argv in found] == [list, TooLarge, list, TooLarge, list]
        assert [found[0], found[2], found[4]] == [[b"GET", b"k"], [b"SET", b"k", b"value"], [b"PING"]]


@pytest.mark.parametrize("arguments", [1, 3, 500])
def test_the_largest_command(arguments: int) -> None:
    argv = [b"x" * 20] * arguments
    size_bytes = arguments * (20 + ARG_BYTES)
    for less, kind in ((0, list), (1, TooLarge)):
        parser = RequestParser(command_bytes_max=size_bytes - less)
        parser.feed(command(*argv))
        assert [type(argv) for argv in parser.parse(10)] == [kind]


@pytest.mark.slow
def test_what_waits_is_parsed_portion_by_portion() -> None:
    """A client that does not read its replies may send for long. Its bytes are not copied again for each feed and each
    call, and no call works on much of them."""
    parser = RequestParser()
    pieces = chop(SET * 300_000, 1000)
    for piece in pieces:
        parser.feed(piece)
    fed_bytes = parser.buffered_bytes
    assert fed_bytes == 300_000 * len(SET)
    commands = sizes = 0
    while parser.pending:
        parser.feed(SET)
        fed_bytes += len(SET)
        assert len(parser._data) < 2**19
        commands += len(parser.parse(1000))
        sizes += parser.size_bytes
    assert sizes == fed_bytes == commands * len(SET)


@pytest.mark.parametrize(
    "argv",
    [
        (b"PING",),
        (b"GET", b"k"),
        (b"set", b"k", b""),
        (b"SET", b"", b"a\rb\nc"),
        (b"SET", b"k", b"v", b"NX"),
        (b"HSET", b"k", b"a", b"1", b"", b"2", b""),
    ],
)
def test_whole_commands(argv: tuple[bytes, ...]) -> None:
    assert whole_commands(command(*argv)) == [list(argv)]
    assert whole_commands(GET + command(*argv) + GET) == [[b"GET", b"k"], list(argv), [b"GET", b"k"]]


@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"PING\r\n",
        b"*0\r\n",
        command(b"GET", b"k") + b"GET k\r\n",
        command(b"GET", b"k")[:-1],
        command(b"GET", b"k") + command(b"GET", b"k")[:-1],
        command(b"GET", b"k" * 5000),
    ],
)
def test_what_is_left_to_the_parser(data: bytes) -> None:
    assert whole_commands(data) is None


def test_one_wrong_byte_makes_no_commands_of_another_meaning() -> None:
    for argv in ((b"GET", b"key:12"), (b"SET", b"a", b"12"), (b"HSET", b"a", b"1", b"22")):
        data = command(*argv)
        for position in range(len(data)):
            for byte in (0, 10, 13, 36, 42, 48, 49, 50, 57, 97):
                changed = data[:position] + bytes([byte]) + data[position + 1 :]
                found = whole_commands(changed)
                assert found is None or (found, None) == run(without_hot_path(), [changed])
