"""Each refusal of an edited schema is caused on three members under load, and then its text is followed."""

import json
import re

import pytest

from tests.integration.cluster import wait_until
from tests.integration.deployment import Deployment
from tests.support.edited_rows import EFFECT, NOTE, RETYPED, STATUS, extension, machine
from tests.support.edited_schemas import above, edited

pytestmark = [pytest.mark.processes, pytest.mark.long]

CODE = {machine: ("--machine", "app:Jobs"), extension: ("--extension", "app:wallet")}
MACHINE, EXTENSION = machine(NOTE, STATUS), extension(NOTE, STATUS)
UUID = "id: str = msgspec.field(default_factory=uuid.uuid4)"
MIGRATION = """
    sizes: raftkv.Map[str, int]
    version = 2

    @raftkv.migrate(version=2)
    def measure(self) -> None:
        self.sizes.update((key, self.spare) for key in self.rows)
        self.spare = 0
"""
WITH_SPARE = MACHINE + "    spare: int = 0\n"
MIGRATED = above(MACHINE + MIGRATION.partition("\n\n")[0], "Jobs", 'removed("spare", migrated_in=2)')
SETTING = 'wallet.setting("row-limit", default=%d, maximum=9)\n'
SECOND = 'wallet = raftkv.Extension("row", version=2, previous=wallet)\n'
SLOW_TOUCH = edited(EXTENSION, {"write\ndef touch": 'write(acl=["dangerous"])\ndef touch'})
PAIR = MACHINE + "    pair: tuple[A, B] | None = None\n"
TWO_CLASSES = edited(
    PAIR, {"class Jobs": "A, B = (msgspec.defstruct('A', [('n', int, n)], frozen=True) for n in (1, 2))\nclass Jobs"}
)
CHUNKS = """def to_chunks(self): return [msgspec.json.encode(self)]
    @classmethod
    def from_chunks(cls, chunks, version): return msgspec.json.decode(chunks[0], type=cls)"""
TO_CHUNKS = (
    EXTENSION.replace("Row", "Old").replace("type(Old)", 'type(name="row.row")(Old)')
    + edited(extension(NOTE, STATUS, CHUNKS), {'wallet = raftkv.Extension("row")\n': SECOND})
    + "@wallet.migrate(version=2)\ndef convert(old: Old) -> Row: return Row(old.key, old.note, old.status)\n"
)


def case(name, first, refused, remedy, *corrected, is_common=False):
    """`corrected`: what the remedy says to deploy, in order."""
    return pytest.param(first, refused, remedy, corrected, id=name, marks=() if is_common else pytest.mark.deep)


def cases_of(code):
    first, name = code(NOTE, STATUS), code.__name__
    renamed, removed = code('text: str = ""', STATUS), above(first, "Row", 'removed("id")')
    with_id, arrays = code(NOTE, STATUS, "id: str | None = None"), code(NOTE, STATUS, form="array")
    return [
        case(
            f"{name}: enum",
            first,
            edited(first, {"OPEN": "DRAFT OPEN"}),
            "add new members at the end",
            edited(first, {"PAID": "PAID DRAFT"}),
            is_common=code is extension,
        ),
        case(f"{name}: factory", first, code(NOTE, STATUS, UUID), "a constant default, such as None", with_id),
        case(f"{name}: required", first, code("id: str", NOTE, STATUS), "give the new field a default", with_id),
        case(
            f"{name}: rename",
            first,
            renamed,
            'renamed("note", to="text")',
            above(renamed, "Row", 'renamed("note", to="text")'),
        ),
        case(
            f"{name}: rollback",
            first,
            code(STATUS),
            'removed("note")',
            above(code(STATUS), "Row", 'removed("note")'),
            is_common=code is machine,
        ),
        case(f"{name}: used name", removed, with_id, "another name", edited(removed, {NOTE: NOTE + "; ref: int = 0"})),
        case(
            f"{name}: order",
            arrays,
            code("id: int = 0", NOTE, STATUS, form="array"),
            "only at its end",
            code(NOTE, STATUS, "id: int = 0", form="array"),
        ),
        case(f"{name}: unset", first, code("note: str = msgspec.UNSET", STATUS), "keep that default", first),
    ]


CASES = [
    *cases_of(machine),
    *cases_of(extension),
    case("type", WITH_SPARE, MACHINE + "    spare: str = ''", "declare a migration", WITH_SPARE + MIGRATION),
    case("early removal", WITH_SPARE, MIGRATED, "run the code of version 2 first", WITH_SPARE + MIGRATION, MIGRATED),
    case(
        "Map",
        MACHINE,
        MACHINE.replace("rows", "all"),
        'renamed("rows"',
        above(MACHINE.replace("rows", "all"), "Jobs", 'renamed("rows", to="all")'),
    ),
    case("effect", MACHINE + EFFECT, MACHINE, 'removed("send")', above(MACHINE, "Jobs", 'removed("send")')),
    case(
        "option",
        MACHINE + "    replicated_options = ('limit',)\n    def __init__(self, limit: int = 1): pass",
        MACHINE,
        'removed("limit")',
        above(MACHINE, "Jobs", 'removed("limit")'),
    ),
    case("merged classes", TWO_CLASSES, edited(TWO_CLASSES, {"[A, B]": "[A, A]"}), "keep both classes", TWO_CLASSES),
    case(
        "class name",
        EXTENSION,
        EXTENSION.replace("Row", "Line"),
        '.type(name="row.row")',
        edited(EXTENSION, {"type(Row)": 'type(name="row.row")(Row)', "Row": "Line"}),
    ),
    case("encoding", EXTENSION, extension(NOTE, STATUS, CHUNKS), "only with a migration", TO_CHUNKS),
    case(
        "command",
        EXTENSION,
        edited(EXTENSION, {"@wallet.write\ndef touch": "def touch"}),
        "declare it again",
        EXTENSION,
    ),
    case(
        "signature",
        EXTENSION,
        edited(EXTENSION, {"field: str)": "field: str, n: int)"}),
        "give new parameters defaults",
        edited(EXTENSION, {"field: str)": "field: str, n: int = 0)"}),
    ),
    case(
        "categories",
        EXTENSION,
        SLOW_TOUCH,
        "only in a new version",
        EXTENSION + SECOND + 'wallet.write(acl=["dangerous"])(touch)',
    ),
    case(
        "setting",
        EXTENSION + SETTING % 1,
        EXTENSION + SETTING % 2,
        "only in a new version",
        EXTENSION + SETTING % 1 + SECOND + SETTING % 2,
    ),
]


def deployment(directory, source):
    code = CODE[machine if "class Jobs" in source else extension]
    return Deployment(directory, source, code=code, write="ROW.ADD n", read="ROW.ADD n")


def wait_recorded(cluster):
    wait_until("the schema is recorded", lambda: not any(each.status().get("versions_pending") for each in cluster))


@pytest.mark.parametrize(("first", "refused", "remedy", "corrected"), CASES)
def test_the_remedy_of_a_refused_start(tmp_path, first, refused, remedy, corrected):
    with deployment(tmp_path, first) as cluster:
        cluster.ask('ROW.PUT old {"note":"x","status":2}')
        cluster.wait_writes()
        member, *others = cluster.leader_last()
        assert member.terminate() == 0
        assert remedy in cluster.refusal(member, refused).replace('\\"', '"')
        cluster.start(member, corrected[0])
        cluster.wait_linked()
        for source in corrected:
            cluster.restart(source, *(others if source is corrected[0] else cluster))
            wait_recorded(cluster)
        cluster.finish()
        assert {cluster.ask("ROW.GET old status", each) for each in cluster} == {b"Status.PAID"}


def test_the_remedy_of_a_row_that_arrives_during_a_change_of_its_type(tmp_path):
    with deployment(tmp_path, machine()) as cluster:
        member = cluster.leader_last()[0]
        cluster.restart(RETYPED, member)
        cluster.ask("ROW.PUT a {}")
        assert member.wait_exit(60) == 3
        assert "undo this edit" in member.log_text()
        cluster.start(member, machine())
        cluster.ask("ROW.PUT b {}")
        cluster.finish()

        state = ("state", "--at", f":{member.port}")
        assert re.search(r"rows 2 .* Map\[str, Row\] total", cluster.raftkv(*state))
        first = cluster.raftkv(*state, "rows", "--count", 1)
        assert '"a" {"key": "a"}' in first
        rest = cluster.raftkv(*state, "rows", "--json", *re.search(r"--cursor \w+", first)[0].split())
        assert json.loads(rest) == {"rows": [{"key": "b", "value": {"key": "b"}}], "cursor": None}


@pytest.mark.deep
def test_a_retyped_map_takes_rows_before_the_last_member_is_back(tmp_path):
    storing = edited(RETYPED, {"return self.total": "self.rows[key] = key; return self.total"})
    with deployment(tmp_path, machine()) as cluster:
        *majority, last = cluster
        cluster.stop_load()
        cluster.wait_equal()
        cluster.stop_all()
        for member in majority:
            cluster.start(member, storing)
        cluster.start_load()
        cluster.start(last, storing)
        cluster.finish()
