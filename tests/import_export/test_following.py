"""Execute the commands of a source, without a source: its bytes are given to a `Follower`."""

import ssl
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest
import trio
import trio.testing

from raftkv.client.connection import background_tasks
from raftkv.errors import InvalidRequest
from raftkv.import_export.applying import AGAIN_MAX
from raftkv.import_export.bulk import BATCH_COMMANDS_MAX
from raftkv.import_export.carrier import STATE_KEY, Carrier, Position
from raftkv.import_export.deadlines import SLEEP_MS, WAKE_SCRIPT, Sleep, with_sleeping_deadlines
from raftkv.import_export.following import Follower
from raftkv.import_export.newer_commands import as_known
from raftkv.import_export.source import PART_BYTES, Copy, ReplicaLink, SourceAddress, Spool, _Conversation
from tests.import_export.files import key, rdb, store
from tests.redis_machine.rdb.made import payload, string
from tests.support.carrier import MachineCarrier
from tests.support.certificates import CertificateAuthority
from tests.support.redis_server import encode_command

NOW_MS = 1_800_000_000_000
START = Position(source="redis://old:6379", history="h", offset=1000)


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("SET k v", "SET k v"),
        ("SET k v PXAT 5", f"SET k v PXAT {SLEEP_MS + 5}"),
        ("set k PX px 7", f"set k PX PXAT {SLEEP_MS + NOW_MS + 7}"),
        ("SET k v XX EX 7 GET", f"SET k v XX PXAT {SLEEP_MS + NOW_MS + 7000} GET"),
        ("SET k v KEEPTTL", "SET k v KEEPTTL"),
        ("GETEX k EXAT 7", f"GETEX k PXAT {SLEEP_MS + 7000}"),
        ("GETEX EX PERSIST", "GETEX EX PERSIST"),
        ("SETEX k 7 v", f"SET k v PXAT {SLEEP_MS + NOW_MS + 7000}"),
        ("PSETEX k 7 v", f"SET k v PXAT {SLEEP_MS + NOW_MS + 7}"),
        ("expire k 7 GT", f"PEXPIREAT k {SLEEP_MS + NOW_MS + 7000} GT"),
        ("PEXPIREAT k 7", f"PEXPIREAT k {SLEEP_MS + 7}"),
        ("PEXPIREAT k x", "PEXPIREAT k x"),
        ("RESTORE k 0 data REPLACE", "RESTORE k 0 data REPLACE"),
        ("RESTORE-ASKING k 7 data replace", f"RESTORE k {SLEEP_MS + NOW_MS + 7} data REPLACE ABSTTL"),
        ("RESTORE k 7 data ABSTTL FREQ 3", f"RESTORE k {SLEEP_MS + 7} data FREQ 3 ABSTTL"),
        ("sexpire s 7 MEMBERS 1 m", f"SPEXPIREAT s {SLEEP_MS + NOW_MS + 7000} MEMBERS 1 m"),
        ("SADDEX s MEMBERS 2 PX 1 PXAT 7", f"SADDEX s MEMBERS 2 PX 1 PXAT {SLEEP_MS + 7}"),
        ("hexpire h 7 LT FIELDS 1 f", f"HPEXPIREAT h {SLEEP_MS + NOW_MS + 7000} LT FIELDS 1 f"),
        ("HSETEX h FIELDS 1 PX 1 PXAT 5", f"HSETEX h FIELDS 1 PX 1 PXAT {SLEEP_MS + 5}"),
        ("HGETEX h EXAT 7 FIELDS 1 f", f"HGETEX h PXAT {SLEEP_MS + 7000} FIELDS 1 f"),
        ("HGETEX h FIELDS 2 EX 7", "HGETEX h FIELDS 2 EX 7"),
        ("LPUSH EXPIRE 7", "LPUSH EXPIRE 7"),
    ],
)
def test_deadlines_sleep(line: str, expected: str) -> None:
    assert b" ".join(with_sleeping_deadlines(line.encode().split(), NOW_MS, Sleep())).decode() == expected


def test_deadlines_wake() -> None:
    """Also those that applications have set meanwhile stay right, and it does no harm to wake them twice."""
    carrier = MachineCarrier()
    carrier.call(0, "MSET", "a", "1", "lasting", "1", "new", "1")
    carrier.call(0, "PEXPIREAT", "a", str(SLEEP_MS + 9_999_999_999_999))
    carrier.call(0, "PEXPIREAT", "new", "8888888888888")
    for _ in range(2):
        carrier.call(0, "EVAL", WAKE_SCRIPT, "4", "a", "lasting", "new", "missing")
    expected = {"a": 9_999_999_999_999, "lasting": -1, "new": 8_888_888_888_888}
    assert {name: carrier.call(0, "PEXPIRETIME", name) for name in expected} == expected


class Followed:
    """A follower with a link that receives nothing by itself."""

    def __init__(self, position: Position = START, carrier: MachineCarrier | None = None) -> None:
        self.carrier = carrier or MachineCarrier()
        self.link = SimpleNamespace(
            source="the source", history="h", received=position.offset, applied=0, copy=None, acknowledged=0
        )
        self.link.acknowledge = self._acknowledge
        self.link.spool = SimpleNamespace(wake=lambda: None)
        self.follower = Follower(cast(ReplicaLink, self.link), cast(Carrier, self.carrier), position)

    def _acknowledge(self) -> None:
        self.link.acknowledged += 1

    def send(self, *lines: str, cut: int = 0) -> None:
        """Apply these commands of the source, without the last `cut` bytes."""
        self.receive(b"".join(encode_command(line.encode().split()) for line in lines)[: -cut or None])

    def receive(self, data: bytes) -> None:
        self.link.received += len(data)
        trio.run(self.follower.apply, data, self.link.history)

    def __call__(self, *args: str, database: int = 0) -> Any:
        return self.carrier.call(database, *args)


def test_databases_and_positions() -> None:
    followed = Followed()
    followed.send("SELECT 3", "INCR a", "PING", "SELECT 0", "INCR b", "INCR b", "PING")
    assert followed("GET", "a", database=3) == b"1"
    assert followed("GET", "b") == b"2"
    assert followed.link.applied == followed.link.received
    first, *_, last = [step.position for step in followed.carrier.steps]
    assert (first.database, last.database) == (3, 0)
    assert followed.follower.is_following
    assert followed.follower.behind_bytes == 0

    # A process that goes on from the position of the first command sees the commands behind it.
    assert first.offset == START.offset + len(b"*2\r\n$6\r\nSELECT\r\n$1\r\n3\r\n*2\r\n$4\r\nINCR\r\n$1\r\na\r\n")


def test_commands_that_arrive_in_pieces() -> None:
    """A transaction is executed as a whole."""
    followed = Followed()
    followed.send("INCR a", "INCR a", cut=3)
    assert followed("GET", "a") == b"1"
    assert 0 < followed.follower.behind_bytes < 30
    followed.receive(b"a\r\n")
    assert followed("GET", "a") == b"2"
    followed.send("MULTI", "INCR a", "INCR a")
    assert followed("GET", "a") == b"2"
    followed.send("EXEC")
    assert followed("GET", "a") == b"4"
    assert followed.link.applied == followed.link.received


def test_commands_that_are_refused() -> None:
    """Their keys are copied again at the end, as are those that are made of them."""
    followed = Followed()
    followed.send("SET a x", "BF.ADD filter 1", "LPUSH a 1", "SET b 1")
    assert followed("GET", "b") == b"1"
    assert followed.carrier.steps[-1].position.again == (b"filter", b"a")
    followed.send("COPY b c", "RENAME a d", "DEL a e f")
    assert followed.carrier.steps[-1].position.again == (b"filter", b"a", b"d")


def test_a_source_that_is_gone_at_the_end() -> None:
    """Keys that cannot be copied again are told by name."""
    followed = Followed()
    followed.link.source = SourceAddress.parse("redis://127.0.0.1:1")
    followed.send("BF.ADD filter 1")
    followed.follower.end_at(0)
    trio.run(followed.follower.run)
    trio.run(followed.follower.finish)
    assert list(followed.follower.report.samples.values()) == [[b"filter"]]
    assert not followed.follower.report.is_complete


def test_too_many_commands_that_are_refused() -> None:
    """The names of keys that cannot be copied again are told."""
    followed = Followed()
    followed.send(*(f"BF.ADD {number} 1" for number in range(AGAIN_MAX + 2)), "FUNCTION LOAD x")
    assert followed.follower.report.samples == {
        "refused command BF.ADD: ERR unknown command 'BF.ADD'": [b"100", b"101"],
        "refused command FUNCTION: ERR Missing library metadata": [b""],
    }


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("SET k v IFEQ old", ["SET k v"]),
        ("set k v PXAT 5 ifne old GET", ["SET k v PXAT 5"]),
        ("SET k v IFEQ KEEPTTL", ["SET k v"]),
        ("SET k v IFDEQ 1234 KEEPTTL", ["SET k v KEEPTTL"]),
        ("MSETEX 2 a 1 b XX XX PXAT 5", ["SET a 1 PXAT 5", "SET b XX PXAT 5"]),
        ("XADD s IDMP p = MAXLEN = 8 5-1 IDMP v", ["XADD s MAXLEN = 8 5-1 IDMP v"]),
        ("XADD s ACKED idmpauto p * f v", []),
        ("XADD s * IDMP v", ["XADD s * IDMP v"]),
        ("XIDMPRECORD s p a 5-1", []),
        ("INCR k", ["INCR k"]),
    ],
)
def test_commands_of_newer_servers(line: str, expected: list[str]) -> None:
    assert [b" ".join(args).decode() for args in as_known(line.encode().split())] == expected


def test_the_source_decides_when_fields_expire() -> None:
    followed, late = Followed(), 9_999_999_999_999
    followed("HSETEX", "dumped", "PXAT", str(late), "FIELDS", "1", "f", "1")
    followed.receive(encode_command([b"RESTORE", b"dumped", b"0", followed("DUMP", "dumped"), b"REPLACE"]))
    assert followed("HPEXPIRETIME", "dumped", "FIELDS", "1", "f") == [SLEEP_MS + late]
    many = " ".join(f"{number} 1" for number in range(600))
    followed.send("SELECT 2", "HSETEX h PXAT 5 FIELDS 2 ends 1 renewed 1", f"HPEXPIREAT h {late} GT FIELDS 1 renewed")
    followed.send(f"HSETEX h FIELDS 600 {many} PXAT {late}", "HSET h lasts 1")
    assert followed("HLEN", "h", database=2) == 603
    trio.run(followed.follower.finish)
    assert followed("HPEXPIRETIME", "h", "FIELDS", "3", "ends", "renewed", "lasts", database=2) == [-2, late, -1]
    assert followed("HPEXPIRETIME", "h", "FIELDS", "600", *many.split()[::2], database=2) == [late] * 600
    assert followed("HPEXPIRETIME", "dumped", "FIELDS", "1", "f") == [late]
    assert followed.follower.report.is_complete


def test_the_source_decides_when_members_expire() -> None:
    followed, late = Followed(), 9_999_999_999_999
    followed.send("SADDEX s MEMBERS 2 ends renewed PXAT 5", f"SPEXPIREAT s {late} MEMBERS 1 renewed", "SADD s lasts")
    followed.send("BLESS SET s NO-EVICT")
    assert followed("SCARD", "s") == 3
    trio.run(followed.follower.finish)
    assert followed("SPEXPIRETIME", "s", "MEMBERS", "3", "ends", "renewed", "lasts") == [-2, late, -1]
    assert followed("BLESS", "GET", "s") == [b"NO-EVICT"]
    assert followed.follower.report.is_complete


FAR = [9_999_999_999_999, 32_503_680_000_000, 2**45 - 1, 2**45, 36_000_000_000_000, 64_060_588_800_000, 2**46 - 1]


def test_far_deadlines_stay_as_they_are() -> None:
    """Also if another process ends the import, and a third one does so again."""
    followed, of_keys = Followed(), [*FAR, 2**46, 253_402_300_799_000, 2**53 + 1, 2**63 - 1]
    followed.send(*(f"SET {date} v PXAT {date}" for date in of_keys))
    followed.send(*(f"HSETEX h PXAT {date} FIELDS 1 {date} v" for date in FAR))
    followed.send(f"SET sooner v PXAT {2**45}", f"PEXPIREAT sooner {FAR[0]} LT")
    position = followed.carrier.steps[-1].position
    for _ in range(2):
        next_one = Follower(cast(ReplicaLink, followed.link), cast(Carrier, followed.carrier), position)
        trio.run(next_one.finish)
    assert [followed("PEXPIRETIME", str(date)) for date in of_keys] == of_keys
    assert followed("HPEXPIRETIME", "h", "FIELDS", str(len(FAR)), *map(str, FAR)) == FAR
    assert followed("PEXPIRETIME", "sooner") == FAR[0]


@pytest.mark.parametrize(
    "lines",
    [[f"HSETEX h PXAT {2**50} FIELDS 1 f v"], [f"SET a v PXAT {FAR[0]}", f"SET b v PXAT {FAR[0] + 2**45}"]],
    ids=["too late for a field", "looks like another that sleeps"],
)
def test_a_deadline_that_changes_is_told(lines: list[str]) -> None:
    followed = Followed()
    followed.send(*lines)
    trio.run(followed.follower.finish)
    [reason] = followed.follower.report.skipped
    assert reason.startswith("times to live")
    assert followed("DBSIZE") == len(lines)


@pytest.mark.parametrize(
    ("lines", "keys", "again"),
    [
        (["DEL a changes"], [], ()),
        (["UNLINK changes"], [b"a"], ()),
        (["MSET changes 1 b changes"], [b"a", b"b"], ()),
        (["SET changes 1", "PEXPIREAT changes 1", "XADD changes 9-9 f v", "XGROUP CREATE changes g 0"], [b"a"], ()),
        (["RENAME changes b"], [b"a"], (b"b",)),
        (["RENAME a changes"], [b"a"], (b"a",)),
        (["COPY a changes REPLACE"], [b"a"], ()),
        (["SELECT 1", "SET changes 1", "COPY changes changes DB 0 REPLACE", "COPY changes b DB 0"], [b"a", b"b"], ()),
        (["SET b changes"], [b"a", b"b"], ()),
    ],
)
def test_the_source_cannot_change_the_stream_of_changes(lines: list[str], keys: list[bytes], again: Any) -> None:
    followed = Followed()
    followed.carrier.stream = b"changes"
    followed("XADD", "changes", "1-1", "event", "set")
    before = followed("DUMP", "changes")
    followed.send("SET a 1", *lines, "DEL none")
    assert (followed("DUMP", "changes"), followed("TTL", "changes")) == (before, -1)
    assert sorted(followed("KEYS", "?")) == keys
    assert followed.carrier.steps[-1].position.again == again


def test_a_command_that_becomes_several_may_be_interrupted() -> None:
    """The next import begins it again."""
    followed = Followed()
    followed.send("MSETEX 2 a 1 b 2", "SWAPDB 0 1")
    *_, last, swap = offsets = [step.position.offset for step in followed.carrier.steps]
    assert offsets == [START.offset, last, last, swap]
    assert START.offset < last < swap


def test_swapdb_leaves_the_state_where_it_is() -> None:
    followed = Followed()
    followed("SET", STATE_KEY.decode(), "state")
    followed.send("SWAPDB 0 1")
    assert followed("EXISTS", STATE_KEY.decode(), database=1) == 0


def test_the_source_is_answered_when_it_asks() -> None:
    """WAIT on the source waits until the cluster has everything."""
    followed = Followed()
    followed.send("INCR a")
    assert followed.link.acknowledged == 0
    followed.send("REPLCONF GETACK *")
    assert followed.link.acknowledged == 1
    assert followed.link.applied == followed.link.received


class DistantCarrier(MachineCarrier):
    """Replies only when the next batch has been read."""

    async def carry(self, steps):
        await trio.testing.wait_all_tasks_blocked()
        return await super().carry(steps)


def test_a_batch_that_was_read_ahead_learns_of_refusals() -> None:
    followed = Followed(carrier=DistantCarrier())
    followed.send("BF.ADD filter 1", *["INCR a"] * BATCH_COMMANDS_MAX, "COPY filter b")
    *_, copy, last = followed.carrier.steps
    assert (copy.position.again, last.position.again) == ((b"filter",), (b"filter", b"b"))
    assert last.position.offset == followed.link.received


def test_a_request_that_was_read_ahead_is_answered_after_its_batch() -> None:
    followed, offsets = Followed(carrier=DistantCarrier()), []
    followed.link.acknowledge = lambda: offsets.append(followed.link.applied)
    followed.send(*["INCR a"] * (BATCH_COMMANDS_MAX + 1), "REPLCONF GETACK *")
    assert offsets[-1] == followed.link.received


def test_the_spool_keeps_the_order(tmp_path: Any) -> None:
    async def run() -> None:
        spool = Spool(str(tmp_path))
        pieces = [bytes([number]) * (PART_BYTES // 3) for number in range(10)]
        for piece in pieces:
            spool.write(piece)
        assert len(list(tmp_path.iterdir())) == 2
        found = b"".join([await spool.read() for _ in range(3)])
        assert found == b"".join(pieces)
        assert not list(tmp_path.iterdir())
        spool.write(pieces[0] * 4)
        spool.write(b"x")
        spool.clear()
        assert not list(tmp_path.iterdir())
        with trio.move_on_after(0):
            raise AssertionError(await spool.read())

    trio.run(run)


@pytest.mark.parametrize(
    ("url", "expected"),
    [
        ("redis://old", ("old", 6379, "", "", False)),
        ("redis://:p%40ss@10.0.0.1:7000", ("10.0.0.1", 7000, "", "p@ss", False)),
        ("rediss://me:secret@[::1]:7000/", ("::1", 7000, "me", "secret", True)),
    ],
)
def test_addresses(url: str, expected: tuple[object, ...]) -> None:
    address = SourceAddress.parse(url)
    assert address == expected
    assert str(address) == url.replace(":p%40ss@", "").replace("me:secret@", "").rstrip("/") or address.port == 6379


@pytest.mark.parametrize("url", ["http://old", "redis://", "redis://old:x", "redis://old/3", "redis://old?a=b"])
def test_wrong_addresses(url: str) -> None:
    with pytest.raises(InvalidRequest, match="no address of a Redis"):
        SourceAddress.parse(url)


def test_the_cluster_may_want_tls(tmp_path: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    """The import takes the same variables as all commands."""
    used = []

    async def connect(address: str, *, tls: ssl.SSLContext | None = None, **_: int) -> None:
        used.append((address, tls))
        raise InvalidRequest("enough")

    async def run() -> None:
        async with background_tasks() as nursery:
            await Carrier([":7001"], "", nursery).open()

    monkeypatch.setattr("raftkv.import_export.target.open_connection", connect)
    monkeypatch.setenv("RAFTKV_TLS_CLIENTS", "required")
    monkeypatch.setenv("RAFTKV_TLS_CA_CERT_FILE", CertificateAuthority(tmp_path).ca_file)
    with pytest.raises(InvalidRequest, match="enough"):
        trio.run(run)
    assert [(address, type(tls)) for address, tls in used] == [("127.0.0.1:7001", ssl.SSLContext)]


def test_commands_right_behind_a_copy(tmp_path: Any) -> None:
    """They may arrive together with the end of the copy. They were once thrown away as commands from before it."""
    followed = Followed(Position(source=START.source))
    link, command = followed.link, encode_command([b"INCR", b"a"])
    link.spool = Spool(str(tmp_path))

    async def run() -> None:
        with trio.fail_after(10):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(followed.follower.run)
                await trio.testing.wait_all_tasks_blocked()
                link.copy = Copy(store(tmp_path, rdb(10)), "h", 1000)
                link.spool.wake()
                link.received = 1000 + len(command)
                link.spool.write(command)
                followed.follower.end_at(link.received)

    trio.run(run)
    assert followed("GET", "a") == b"1"


def test_a_source_that_restarts_while_its_commands_are_executed(monkeypatch: pytest.MonkeyPatch) -> None:
    """The commands still belong to its old history. Otherwise nobody would see that the new one has other data."""
    followed = Followed()
    carry = followed.carrier.carry

    async def carry_slowly(steps: Any) -> Any:
        followed.link.history = "another"
        return await carry(steps)

    monkeypatch.setattr(followed.carrier, "carry", carry_slowly)
    followed.send(*["INCR a"] * (BATCH_COMMANDS_MAX + 1))
    assert {step.position.history for step in followed.carrier.steps} == {"h"}


def test_a_source_that_may_have_lost_data(tmp_path: Any) -> None:
    """It was restarted with an empty memory. Its copy must not replace what we have, unless somebody says so."""
    copy = Copy(store(tmp_path, rdb(10)), "another", 7)
    followed = Followed()
    followed.send("SET a 1")
    with pytest.raises(InvalidRequest, match="It may have lost data"):
        trio.run(followed.follower._load, copy)
    assert followed("GET", "a") == b"1"
    followed.follower._replace = True
    trio.run(followed.follower._load, copy)
    assert followed("GET", "a") is None
    assert followed.carrier.steps[-1].position == Position(source=START.source, history="another", offset=7)


def test_a_source_that_restarts_at_the_end(tmp_path: Any) -> None:
    """Its commands begin at a low number again. So the cluster seems to have everything."""
    followed = Followed()
    followed.link.spool = Spool(str(tmp_path))
    command = encode_command([b"INCR", b"a"])
    followed.link.spool.write(command)
    followed.link.received += len(command)
    followed.follower.end_at(7)
    trio.run(followed.follower.run)
    assert followed("GET", "a") == b"1"
    followed.link.copy = Copy(store(tmp_path, rdb(10)), "another", 7)
    with pytest.raises(InvalidRequest, match="It may have lost data"):
        trio.run(followed.follower.run)


@pytest.mark.parametrize(
    "content", [rdb(99, key(b"a", payload(99, string(b"x")))), rdb(10)[:-1] + b"?", rdb(10)[:-9], b"no copy"]
)
def test_a_copy_that_cannot_be_loaded_deletes_nothing(tmp_path: Any, content: bytes) -> None:
    """Once, the data of the cluster were deleted first, also if the source was too new. A damaged copy was loaded."""
    followed = Followed()
    followed.send("SET a 1")
    with pytest.raises(InvalidRequest, match=r"^the copy from the source (is|has) .*\. The cluster keeps its data$"):
        trio.run(followed.follower._load, Copy(store(tmp_path, content), "h", 7))
    assert followed("GET", "a") == b"1"


@pytest.mark.parametrize("data", [b"garbage\r\n", b":5\r\n", b"*0\r\n", b"*1\r\n:5\r\n", b"*1\r\n$-1\r\n"])
def test_something_that_is_no_command(data: bytes) -> None:
    with pytest.raises(InvalidRequest, match="the source has sent something that is no command"):
        Followed().receive(data)


@pytest.mark.parametrize(
    "reply", [b"HTTP/1.1 400 Bad Request\r\nServer: x\r\n", b"+\r\n+\r\n", b"+OK\r\n+FULLRESYNC\r\n"]
)
def test_a_source_that_is_no_redis(tmp_path: Any, reply: bytes) -> None:
    async def answer(stream: trio.SocketStream) -> None:
        for each in (b"-ERR\r\n", reply):
            await stream.receive_some()
            await stream.send_all(each)
        await stream.receive_some()

    async def run() -> None:
        async with background_tasks() as nursery:
            [listener] = await nursery.start(partial(trio.serve_tcp, answer, 0, host="127.0.0.1"))
            port = listener.socket.getsockname()[1]
            await ReplicaLink(SourceAddress("127.0.0.1", port, "", "", False), str(tmp_path), "", 0).run()

    with pytest.raises(InvalidRequest, match="does not answer as a Redis does"):
        trio.run(run)


async def test_valkey_is_told_which_copies_can_be_read(tmp_path: Any) -> None:
    """It closes the connection to an older replica if fields of hashes expire. Redis refuses the question."""
    asked: list[list[bytes]] = []
    copy = rdb(80, b"\x16" + string(b"h") + b"\x01" + string(b"f") + string(b"1") + bytes(8))
    replies = [b"-ERR Unrecognized REPLCONF option: version\r\n", b"+OK\r\n"]
    replies.append(b"+FULLRESYNC h 7\r\n$%d\r\n%b" % (len(copy), copy))

    async def answer(stream: trio.SocketStream) -> None:
        for reply in replies:
            asked.append((await stream.receive_some()).split(b"\r\n")[2::2])
            await stream.send_all(reply)
        await trio.sleep_forever()

    async with background_tasks() as nursery:
        [listener] = await nursery.start(partial(trio.serve_tcp, answer, 0, host="127.0.0.1"))
        port = listener.socket.getsockname()[1]
        link = ReplicaLink(SourceAddress("127.0.0.1", port, "", "", False), str(tmp_path), "", 0)
        nursery.start_soon(link.run)
        await link.spool.read()
    assert asked[0] == [b"REPLCONF", b"version", b"9.2.0"]
    assert link.copy is not None
    assert Path(link.copy.path).read_bytes() == copy


async def test_a_source_may_be_silent_for_hours(autojump_clock: object) -> None:
    """Its setting repl-ping-replica-period says how often it sends something if nobody writes."""
    stream, source = trio.testing.memory_stream_pair()

    async def write_late() -> None:
        await trio.sleep(10_000)
        await source.send_all(b"at last")

    async with background_tasks() as nursery:
        nursery.start_soon(write_late)
        assert await _Conversation(stream).receive() == b"at last"
