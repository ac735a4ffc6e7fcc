"""The conformance test of data types: everything that raftkv derives from a `DataType` record.

It runs for each built-in type, for JSON, and for `Visits`, which exists only in this file.
"""

from itertools import chain, islice
from pathlib import Path
from typing import NamedTuple

import pytest
from msgspec.structs import asdict, replace

from raftkv.archive.merging import merge
from raftkv.archive.replay import Replay
from raftkv.commands.documentation import CommandDocs
from raftkv.commands.replies import OK, Error
from raftkv.commands.specs import Specs
from raftkv.errors import StorageCorrupt
from raftkv.import_export.values import PART_BYTES
from raftkv.redis.engine.values import LISTED_MAX, Splittable, WithTimes
from raftkv.redis.extensions.defaults import default_extensions
from raftkv.redis.machine import RedisMachine
from raftkv.redis.rdb.forms import RdbCodec, RdbForm
from raftkv.redis.rdb.importing import added_by
from raftkv.redis.rdb.walk import DATE_BYTES
from raftkv.redis.registry import BUILT_IN
from raftkv.redis.types.codec import CollectionCodec
from raftkv.redis.types.data_type import DataType, SizeSample
from raftkv.replica.settings import MoveLimits
from raftkv.replica.snapshots.slices import all_slices
from raftkv.storage.archive import snapshot_bytes
from raftkv.storage.files import Files
from raftkv.wire.resp_encode import encode
from tests.integration.cluster import Cluster
from tests.redis_machine.casework import MachineClient
from tests.support.forked import run_raftkv
from tests.support.redis_server import RespConnection

# ---- a new type


class Visits(Splittable, WithTimes):
    """Visitor -> the running time of the last visit."""

    type_name = "VisitLog"
    encoding = "raw"
    pieces_per_member = 2

    def __init__(self, times=()):
        self.times = dict(times)

    def __len__(self):
        return len(self.times)

    def size_bytes(self, samples):
        return sum(100 + len(visitor) for visitor in self.times)

    def copy(self):
        return Visits(self.times)

    def pieces(self):
        return chain.from_iterable((visitor, b"%d" % time_ms) for visitor, time_ms in self.times.items())

    digest_parts = pieces

    @classmethod
    def from_pieces(cls, pieces):
        return cls(zip(pieces[::2], map(int, pieces[1::2]), strict=True))

    def add_chunk(self, chunk):
        self.times |= chunk.times

    def shift_times(self, shift_ms):
        self.times = {visitor: time_ms + shift_ms for visitor, time_ms in self.times.items()}


command = Specs("module", acl="visit")


@command("visit.add", -4, "write denyoom", keys="RW insert")
def visit_add(db, argv):
    visits, keyspace = db.fetch_as(argv[1], Visits) or Visits(), db.keyspace
    for visitor, date in zip(argv[2::2], argv[3::2], strict=True):
        visits.times[visitor] = keyspace.log_time_ms if date == b"*" else int(date) - keyspace.date_ahead_ms
    db.put(argv[1], visits)
    return len(visits)


@command("visit.list", 3, "readonly", keys="RO access")
def visit_list(db, argv):
    return list(islice((db.peek_as(argv[1], Visits) or Visits()).times, int(argv[2])))


@command("visit.age", 2, "readonly", keys="RO access")
def visit_age(db, argv):
    times = db.peek_as(argv[1], Visits).times.values()
    return [db.keyspace.clock_ms - pick(times) for pick in (min, max)]


@command("visit.count", -2, "readonly", keys="RO at 1 to -1", scope="each key", merge="sum")
def visit_count(db, argv):
    return sum(len(db.peek_as(key, Visits) or ()) for key in argv[1:])


DOCS = """
VISIT.ADD key (visitor date)...
  Records visits
VISIT.LIST key count:integer
  Returns the first visitors
VISIT.AGE key
  Returns the milliseconds since the first and the last visit
VISIT.COUNT key...
  Counts the visitors of several keys
"""


class VisitsRdb(RdbCodec):
    NUMBER = 200

    def forms(self):
        in_parts = added_by(b"VISIT.ADD", lambda reader: [reader.string(), b"%d" % reader.date()])
        return {self.NUMBER: RdbForm(self.read, self.skip, in_parts)}

    def write(self, writer, value):
        writer.put_length(len(value))
        for visitor, time_ms in value.times.items():
            writer.put_string(visitor)
            writer.put_date(time_ms)
        return self.NUMBER

    def read(self, reader, thresholds):
        return Visits((reader.string(), reader.date()) for _ in range(reader.count()))

    def skip(self, walk):
        for _ in range(walk.length()):
            walk.skip_strings(1)
            walk.at += DATE_BYTES


VISITS = DataType(
    codec=CollectionCodec(Visits),
    rdb=VisitsRdb(),
    commands=(command,),
    docs=CommandDocs(DOCS),
    acl=("visit",),
    events="d",
    size_sample=SizeSample(b"visit.list 5"),
)
REGISTRY = BUILT_IN.with_types(VISITS)


class WithVisits(RedisMachine):
    def __init__(self):
        super().__init__(_registry=REGISTRY)


def new_machine():
    machine = WithVisits()
    machine._load_extensions(default_extensions())
    extensions = machine.inspection_part.extensions
    extensions.activate(extensions.newest)
    return machine


MACHINE = "tests.redis_machine.test_data_types:WithVisits"

# ---- an example of each type

SIZES = {"small": 2, "large": LISTED_MAX + 1}
"""Key -> its number of members. The large value needs several chunks in a snapshot, a move and an import."""

FILLING = b"""for number = 1, tonumber(ARGV[1]) do
    local args = {unpack(ARGV, 3)}
    for at, arg in ipairs(args) do
        if arg == '#' then args[at] = number .. ARGV[2] elseif arg == 'N' then args[at] = number end
        if arg == '{"#":0}' then args[at] = '{"' .. number .. ARGV[2] .. '":0}' end
    end
    redis.call(unpack(args))
end"""


class Example(NamedTuple):
    """In the commands, $ is the key, # a member, and N its number. `add` adds one member, and `read` returns all.
    `prepare` runs after the last `add`. The integers in the reply to `times` depend on the times inside the value."""

    type_name: str
    add: str
    read: str
    event: str
    prepare: tuple[str, ...] = ()
    times: str = ""
    acl: str = ""

    @property
    def data_type(self):
        return REGISTRY.type_named(self.type_name)

    def add_one(self, client, key):
        return ask(client, self.add.replace(" N", " 99999"), key)

    def fill(self, client):
        for key, size in SIZES.items():
            padding = b"x" * (PART_BYTES // LISTED_MAX if key == "large" else 1)
            if self.type_name == "ReJSON-RL" and key == "large":  # each edit rewrites the whole document
                size, padding = 5, b"x" * (PART_BYTES // 4)
            assert (
                client.call(b"EVAL", FILLING, b"1", key.encode(), b"%d" % size, padding, *args(self.add, key)) is None
            )
            for line in (*self.prepare, "EXPIRE $ 100000"):
                assert not isinstance(ask(client, line, key), Error)

    def observe(self, client):
        """Return the contents and the times of both keys."""
        assert [ask(client, "TYPE $", key).text for key in SIZES] == [self.type_name] * 2
        contents = [ask(client, line, key) for key in SIZES for line in (self.read, "OBJECT ENCODING $")]
        times = [ask(client, line, key) for key in SIZES for line in ("PTTL $", self.times) if line]
        assert not any(isinstance(reply, Error) for reply in contents + times)
        return encode(contents, resp3=False), list(integers_in(times))

    def check(self, client, observed):
        contents, times = self.observe(client)
        assert contents == observed[0]
        assert times == pytest.approx(observed[1], abs=SKEW_MS / 10)


EXAMPLES = {
    "string": Example("string", "APPEND $ #", "GET $", "append"),
    "list": Example("list", "RPUSH $ #", "LRANGE $ 0 -1", "rpush"),
    "set": Example("set", "SADD $ #", "SMEMBERS $", "sadd"),
    "hash": Example("hash", "HSET $ N #", "HGETALL $", "hset"),
    "hash with TTLs": Example(
        "hash", "HSETEX $ EX 90000 FIELDS 1 N #", "HGETALL $", "hset", times=f"HPTTL $ FIELDS 2 1 {SIZES['large']}"
    ),
    "zset": Example("zset", "ZADD $ N #", "ZRANGE $ 0 -1 WITHSCORES", "zadd"),
    "stream": Example(
        "stream",
        "XADD $ N field #",
        "XRANGE $ - +",
        "xadd",
        prepare=("XGROUP CREATE $ g 0", "XCLAIM $ g c 0 1 IDLE 900000 FORCE"),
        times="XPENDING $ g - + 1",
    ),
    "json": Example("ReJSON-RL", 'JSON.MERGE $ . {"#":0}', "JSON.GET $", "json.merge", acl="json"),
    "visits": Example("VisitLog", "VISIT.ADD $ # *", "VISIT.LIST $ 9999", "visit.add", times="VISIT.AGE $"),
}

SKEW_MS = 7_000_000
"""The difference between the running times of two groups."""


def args(line, key):
    return line.replace("$", key).encode().split()


def ask(client, line, key=""):
    return client.call(*args(line, key))


def integers_in(reply):
    if isinstance(reply, int):
        yield reply
    elif isinstance(reply, list):
        yield from chain.from_iterable(map(integers_in, reply))


@pytest.fixture(params=EXAMPLES)
def example(request):
    return EXAMPLES[request.param]


@pytest.fixture
def filled(example):
    client = MachineClient(new_machine())
    example.fill(client)
    return client


@pytest.fixture
def cluster(make_cluster):
    return make_cluster(machine_class=MACHINE)


@pytest.fixture
def sharded(cluster):
    """Member 2 is group 2."""
    cluster.add_group(2, [2])
    cluster.replicas[2].state.time._bound.ahead_ms += SKEW_MS
    for replica in cluster.replicas.values():
        replica.follow_settings(
            replace(replica.replica_context.settings, moves=MoveLimits(chunk_pieces=101, chunk_bytes=50_000))
        )
    return cluster


def reader_of(state):
    """Return a client that reads the machine of a `ReplicatedState` directly, at the time of its last entry."""
    return MachineClient(state.machine, state.machine.keyspace.log_time_ms)


def replay_of(state, path: Path):
    slices = all_slices(state.system_machine.snapshot(), state.machine.snapshot())
    meta = replace(state.meta(1, "cluster"), date_ms=1_700_000_000_000)  # the same date in all groups
    path.write_bytes(b"".join(snapshot_bytes(meta, slices)))
    return Replay(Files(), str(path), lambda *_: WithVisits(), lambda _: None)


# ---- conformance


def test_each_type_has_an_example():
    assert {each.data_type for each in EXAMPLES.values()} == {*REGISTRY.types, REGISTRY.type_named("module")}


@pytest.mark.long
def test_a_snapshot_has_the_value_as_it_was_at_the_start(example, filled):
    before, digest = example.observe(filled), sum(filled.machine.digests())
    slices = filled.machine.snapshot()
    first = next(slices)
    example.add_one(filled, "large")
    restored = MachineClient(new_machine())
    restored.machine.restore(chain([first], slices))
    assert example.observe(restored) == before
    assert sum(restored.machine.digests()) == digest != sum(filled.machine.digests())


def test_dump_and_restore(example, filled):
    other = MachineClient(new_machine(), filled.time_ms + SKEW_MS)
    other.date_ahead_ms = -SKEW_MS
    for key in SIZES:
        assert other.call(*args("RESTORE $ 100000000", key), ask(filled, "DUMP $", key)) == OK
    assert example.observe(other) == example.observe(filled)


def test_a_copy_is_independent(example, filled):
    before = example.observe(filled)
    assert ask(filled, "COPY small copy") == 1
    assert ask(filled, "DUMP copy") == ask(filled, "DUMP small")
    example.add_one(filled, "copy")
    assert example.observe(filled) == before


def test_scan_finds_the_type(example):
    client = MachineClient(new_machine())
    for each in EXAMPLES.values():
        each.add_one(client, each.type_name)
    assert ask(client, f"SCAN 0 COUNT 100 TYPE {example.type_name}") == [b"0", [example.type_name.encode()]]


@pytest.mark.long
@pytest.mark.parametrize("line", ["MEMORY USAGE $", "EVAL return(redis.call('MEMORY','USAGE','$')) 0"])
def test_memory_usage_follows_the_size(filled, line):
    assert 0 < ask(filled, line, "small") < 10_000
    assert PART_BYTES < ask(filled, line, "large") < 4 * PART_BYTES


def test_writes_notify_and_reach_the_change_stream(example, cluster):
    client, listener = cluster.connect(), cluster.connect()
    assert client.call(b"CONFIG", b"SET", b"notify-stream", b"changes *") == OK
    assert client.ask(f"CONFIG SET notify-keyspace-events E{example.data_type.events}") == OK
    listener.ask(f"SUBSCRIBE __keyevent@0__:{example.event}")
    example.add_one(client, "direct")
    client.call(b"EVAL", FILLING, b"0", b"1", b"", *args(example.add, "scripted"))
    assert [listener.receive()[2] for _ in range(2)] == [b"direct", b"scripted"]
    changes = [fields for _, fields in client.ask("XRANGE changes - +")]
    assert [fields[3] for fields in changes if fields[1] == example.event.encode()] == [b"direct", b"scripted"]


def test_the_acl_category_grants_and_denies_its_commands(example, cluster):
    admin, user, category = cluster.connect(), cluster.connect(), example.acl or example.data_type.acl[0]
    script = [b"EVAL", FILLING, b"0", b"1", b"", *args(example.add, "scripted")]
    assert category.encode() in admin.ask("ACL CAT")
    assert args(example.add, "")[0].lower() in admin.ask(f"ACL CAT {category}")
    assert admin.ask(f"ACL SETUSER ann on nopass ~* +eval +@{category}") == user.ask("AUTH ann any") == OK
    example.add_one(user, "direct")
    user.call(*script)
    assert admin.ask("DEL direct scripted") == 2
    assert admin.ask(f"ACL SETUSER ann +@all -@{category}") == OK
    assert example.add_one(user, "direct").text.startswith("NOPERM")
    assert isinstance(user.call(*script), Error)
    assert admin.ask("DBSIZE") == 0


def test_commands_are_documented(example, cluster):
    client = cluster.connect(resp3=True)
    for spec in example.data_type.specs:
        [docs] = client.ask(f"COMMAND DOCS {spec.name}").values()
        assert docs[b"summary"].decode() == example.data_type.docs.blocks[spec.name][1][0]


@pytest.mark.long
def test_values_move_to_another_shard_and_its_backup_merges(example, sharded, tmp_path):
    client, source, target = sharded.connect(), sharded.replicas[1].state, sharded.replicas[2].state
    client.ask("RPUSH neighbor 1 2 3")  # a snapshot has it between the records of the large value
    example.fill(client)
    before = example.observe(reader_of(source))
    assert client.ask("RAFT.GROUP MOVE 0 2") == OK
    assert reader_of(target).time_ms - reader_of(source).time_ms > SKEW_MS / 2
    example.check(reader_of(target), before)
    first, second = replay_of(source, tmp_path / "1"), replay_of(target, tmp_path / "2")
    merged = first.replaced(*merge(first.snapshot(), lambda *_: second.snapshot()))
    assert reader_of(target).time_ms - reader_of(merged.state).time_ms > SKEW_MS / 2
    example.check(reader_of(merged.state), before)
    assert ask(reader_of(merged.state), "LRANGE neighbor 0 -1") == [b"1", b"2", b"3"]


@pytest.mark.long
def test_commands_go_to_the_shard_of_their_key(example, sharded):
    client = sharded.connect()
    assert client.ask("RAFT.GROUP MOVE 0 2 SLOTS 8192 16383") == OK
    example.add_one(client, "a")
    client.ask("MULTI")
    for key in "bd":
        example.add_one(client, key)
    client.ask("EXEC")
    sharded.advance(100)
    keys = [sorted(each.machine.keyspace.databases[0].values) for each in sharded.replicas.values()]
    assert keys == [[b"b"], [b"a", b"d"]]


@pytest.fixture(scope="module")
def member(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("member"), 1, "--machine-class", MACHINE) as cluster:
        yield cluster.wait_leader()


@pytest.mark.long
@pytest.mark.processes
def test_restore_into_exports_and_imports_the_values(example, member, tmp_path):
    backup, at = tmp_path / "backup", f":{member.port}"
    with RespConnection(member.port) as client:
        ask(client, "FLUSHALL")
        example.fill(client)
        before = example.observe(client)
        code, output = run_raftkv("backup", at, backup)
        assert code == 0, output
        ask(client, "FLUSHALL")
        code, output = run_raftkv("restore", backup, "--machine", MACHINE, "--keys", "*", "--into", at)
        assert code == 0, output
        example.check(client, before)


# ---- the registry


@pytest.mark.slow
def test_a_new_command_is_split_and_merged_as_its_spec_says(sharded):
    client = sharded.connect()
    assert client.ask("RAFT.GROUP MOVE 0 2 SLOTS 8192 16383") == OK
    assert client.pipeline("VISIT.ADD a ann *", "VISIT.ADD b bob * eve *", "VISIT.COUNT a b") == [1, 2, 3]


def test_other_machines_do_not_have_the_type(make_cluster):
    own, other = MachineClient(new_machine()), make_cluster().connect()
    assert ask(own, "VISIT.ADD k ann *") == 1
    assert "unknown command" in other.ask("VISIT.ADD k ann *").text
    assert "Unknown command or category" in other.ask("ACL SETUSER ann +@visit").text
    assert other.call(b"RESTORE", b"k", b"0", ask(own, "DUMP k")).text == "ERR Bad data format"
    with pytest.raises(StorageCorrupt, match="VisitLog"):
        RedisMachine().restore(own.machine.snapshot())


@pytest.mark.parametrize("field", DataType.__struct_fields__)
def test_no_field_may_be_left_out(field):
    with pytest.raises(TypeError, match=field):
        DataType(**{name: value for name, value in asdict(VISITS).items() if name != field})


def one_command(group="module", name="other.add", keys="RW insert"):
    """Return the fields of a record that has only this write."""
    specs = Specs(group, acl="visit")
    specs(name, 2, "write", keys=keys)(visit_add)
    return {"commands": (specs,), "docs": CommandDocs(f"{name.upper()} key\n  Adds\n"), "size_sample": None}


def rdb_with(*numbers):
    return type("OtherRdb", (VisitsRdb,), {"forms": lambda _: dict.fromkeys(numbers)})()


@pytest.mark.parametrize(
    ("changes", "problem"),
    [
        ({"docs": CommandDocs("")}, "visit.add has no documentation"),
        ({"docs": CommandDocs(f"{DOCS}VISIT.DEL key\n  Deletes\n")}, "visit.del is documented, but is no command"),
        ({"acl": ("other",)}, "visit.add is in none of its ACL categories"),
        ({"events": ""}, "`events` must be"),
        ({"size_sample": SizeSample(b"lrange 0 4")}, "`size_sample` is none"),
        ({"rdb": rdb_with()}, "no RDB form"),
        (one_command(keys=""), "other.add does not declare its keys"),
        ({"rdb": rdb_with(4)}, "RDB type 4 is registered twice"),
        ({"codec": BUILT_IN.type_named("set").codec}, "type name 'set' is registered twice"),
        (one_command(name="del"), "command 'del' is registered twice"),
        (one_command(group="server"), "command group 'server' is registered twice"),
    ],
)
def test_a_faulty_record_is_refused(changes, problem):
    with pytest.raises(TypeError, match=problem):
        BUILT_IN.with_types(DataType(**asdict(VISITS) | changes))


def test_an_incomplete_value_class_is_refused():
    with pytest.raises(TypeError, match=r"Unfinished lacks .*add_chunk.*size_bytes, type_name"):
        CollectionCodec(type("Unfinished", (Splittable,), {}))
