"""Extensions declare ACL categories, and FT.* has those of Redis."""

import pytest

from raftkv import DatabaseHandle, DeclarationError, Extension
from raftkv.commands.replies import OK
from raftkv.redis.extensions.extension import definitions_of
from raftkv.redis.extensions.schemas import SchemaChanged, as_recorded, schema_of
from raftkv.redis.machine import with_extensions
from tests.redis_machine.casework import MachineClient


def wiping(version=1, previous=None, **options):
    extension = Extension("own", version=version, previous=previous)

    @extension.write(**options)
    def wipe(db: DatabaseHandle, key: bytes) -> None:
        db.call("DEL", key)

    return extension


def test_an_application_user_cannot_drop_an_index(make_cluster):
    client = make_cluster().connect()
    assert client.pipeline("ACL SETUSER app on nopass ~* +@all -@dangerous", "AUTH app x") == [OK, OK]
    assert client.ask("FT.CREATE i SCHEMA title TEXT") == OK
    assert "NOPERM" in str(client.ask("FT.DROPINDEX i"))
    assert client.ask("FT._LIST") == [b"i"]
    assert b"ft._list" in client.ask("ACL CAT admin")


def test_scripts_are_checked_by_the_active_version():
    first = wiping()
    client = MachineClient(with_extensions([wiping(2, first, acl=["dangerous"])]))
    script = [b"LIMITED", b"on ~* +@all -@dangerous", b"EVAL", b"return redis.call('own.wipe', 'k')", b"0"]
    assert "can't run this command" in str(client._write([script], {}))
    client.machine.inspection_part.extensions.activate({"own": definitions_of(first)[0].version})
    assert client._write([script], {}) == [OK]


def test_other_categories_need_another_version():
    def checksum(*acl):
        return definitions_of(wiping(acl=acl))[0].version[1]

    assert checksum() == 2049524338  # as release 0.5.0 has logged it
    assert checksum() != checksum("fast", "admin") == checksum("admin", "fast")
    [recorded], [edited] = definitions_of(wiping()), definitions_of(wiping(acl=["fast"]))
    with pytest.raises(SchemaChanged, match="other ACL categories"):
        as_recorded(edited, [schema_of(recorded)])


@pytest.mark.parametrize("acl", ["dangerous", ["@dangerous"], ["mine"], ["read"]])
def test_wrong_categories(acl):
    with pytest.raises(DeclarationError, match="acl must be"):
        wiping(acl=acl)
