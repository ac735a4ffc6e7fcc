"""Writes act as in Redis, but log entries of earlier versions replay as they ran."""

import pytest

from raftkv.extensions.json.limits import REVISED_SINCE
from tests.support.extensions import reply_at_version

SCRIPT = (
    "redis.call('JSON.SET',KEYS[1],'$',ARGV[1]);redis.pcall(ARGV[2],KEYS[1],unpack(ARGV,3));"
    "return(redis.call('JSON.GET',KEYS[1]))"
)


@pytest.mark.parametrize(
    ("document", "command", "earlier", "revised"),
    [
        ("[[1,2],[1],[3]]", "JSON.SET $[?(@[*]==1)] 0", b"[[1,2],0,[3]]", b"[0,0,[3]]"),
        ("[[1,2],[1],[]]", "JSON.DEL $[?(@[*]!=1)]", b"[[1]]", b"[[1,2],[1]]"),
        ("[[1,2],[1]]", "JSON.DEL $[?(@[*]>1)]", b"[[1,2],[1]]", b"[[1]]"),
        ('{"a":1}', "JSON.MERGE $.a null", b"{}", b'{"a":null}'),
        ("[1,2]", "JSON.SET $[-9] 0", b"[1,2]", b"[0,2]"),
        ("[{}]", "JSON.SET $[-9].a 0", b"[{}]", b'[{"a":0}]'),
        ("[]", "JSON.SET $[-9] 0", b"[]", b"[]"),
        ('["Tea","milk"]', 'JSON.DEL $[?(@=~"(?i)^t")]', b'["Tea","milk"]', b'["milk"]'),
        ("[1,2]", "JSON.ARRTRIM $ 0 -9", b"[]", b"[1]"),
    ],
)
def test_a_write_acts_as_in_the_version_of_its_entry(document, command, earlier, revised):
    line = f"EVAL {SCRIPT} 1 k {document} {command}"
    assert reply_at_version(REVISED_SINCE - 1, line) == earlier
    assert reply_at_version(REVISED_SINCE, line) == revised


def test_errors_are_those_of_the_version_of_the_entry():
    missing = "EVAL redis.call('JSON.SET','k','$','1');return(redis.pcall('JSON.GET','k','.a').err) 0"
    assert reply_at_version(REVISED_SINCE - 1, missing) == b"ERR Path '$.a' does not exist"
    assert reply_at_version(REVISED_SINCE, missing) == b"ERR Path does not exist"
    assert "=~ is not supported" in reply_at_version(REVISED_SINCE - 1, "JSON.DEL none $[?(@=~").text
