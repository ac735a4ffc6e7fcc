"""No value of a setting ends a member. Every setting that CONFIG SET changes gets usual and extreme values, while the
members work with keys of all types. A new setting is tried by itself."""

import typing
from collections.abc import Callable, Iterator

import pytest

from raftkv.commands.replies import OK
from raftkv.frontend.handlers.config_names import NAMES
from raftkv.redis.engine import key_use
from raftkv.settings import BUFFER_LIMIT_PATTERN, BY_NAME, EVENTS_PATTERN, MEMORY_PATTERN, SETTINGS, VERSION_PATTERN
from tests.support.cluster import Cluster

TEXTS = {
    None: ("x", "two words", "\udcff\x00\n", "long" * 10_000, ""),
    MEMORY_PATTERN: ("1", "1%", "100%", "9" * 18, "0", "0%"),
    BUFFER_LIMIT_PATTERN: ("1 1 0", f"{2**63 - 1} {2**63 - 1} {2**31 - 1}", "0 0 0"),
    EVENTS_PATTERN: ("A", "KEA", "Km", "KEAnm", "KEAnmocSTIV", ""),
    VERSION_PATTERN: ("0.0.0", "999.999.999", ""),
}
"""Pattern of a text -> values to try."""

OF_MACHINE = sorted({name.replicated: name.name for name in NAMES.values() if name.replicated}.values())
NUMBERS = (0, 1, 1000, 2**32, 2**63 - 1)

KEYS = 100
WORK = [
    *(f"set string:{number} x{number}" for number in range(KEYS)),
    *(f"set ends:{number} x px {1000 * (number + 1)}" for number in range(KEYS)),
    *("append string:1 more", "setbit bits 1000 1", "incr number", "pfadd hll a b c", "rpush list a b c", "lpop list"),
    *(
        "sadd set a b c",
        "sadd integers 1 2 3",
        "spop set",
        "zadd zset 1 a 2 b",
        "geoadd geo 1 1 a",
        "hset hash a 1 b 2",
    ),
    *("xadd stream * a 1", "xadd stream * b 2", "xtrim stream maxlen 1", "raft.session open"),
    *("get string:5", "get missing", "object encoding hash", "object freq string:1", "object idletime string:1"),
    *("lrange list 0 -1", "hgetall hash", "xrange stream - +", "info", "memory stats", "slowlog get", "latency latest"),
    *("multi", "set a 1", "get a", "exec", "del string:7"),
]


def values_of(name: str) -> Iterator[str]:
    """Yield usual and extreme values of a setting, the default at the end."""
    if name == "notify-stream":
        yield from ("changes *", "stream string:* h?ll *s*", "\udcff \\", "")
        return
    if name in OF_MACHINE:
        yield from map(str, NUMBERS)
        return
    setting = BY_NAME[NAMES[name].setting]
    limits = typing.get_args(setting.type)[1]
    if isinstance(setting.default, bool):
        yield from ("yes", "no")
    elif isinstance(setting.default, int):
        yield from map(str, sorted({limits.ge, limits.le or 0, *NUMBERS}))
    else:
        yield from setting.choices or TEXTS[limits.pattern]
    yield setting.text(setting.default)


@pytest.mark.long
@pytest.mark.parametrize("name", [*(each.dashed for each in SETTINGS if each.set_for), *OF_MACHINE])
def test_no_value_of_a_setting_ends_a_member(
    name: str, make_cluster: Callable[..., Cluster], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(key_use, "PLACES_MIN", 16)  # so that the tables for the use of keys grow
    cluster = make_cluster(voters=3)
    raised: list[tuple[str, Exception]] = []
    for number, replica in cluster.replicas.items():
        replica.meter.on_raised = lambda *what: raised.append(what)
        cluster.open(number)
    client = cluster.connect()
    listener = cluster.connect(at=2)
    listener.ask("psubscribe __key*")
    accepted = set()
    for value in values_of(name):
        if client.connection.closed:
            client = cluster.connect()
        if client.call(b"CONFIG", b"SET", name.encode(), value.encode("utf-8", "surrogateescape")) == OK:
            accepted.add(value)
        client.post(*(line.encode().split() for line in WORK))
        replies = 0
        for _ in range(10):
            for replica in cluster.replicas.values():
                replica.eviction.on_measured(1000, 1000)
            cluster.advance(100, step_ms=100)
            while not (client.connection.closed or client.is_silent):
                client.receive()
                replies += 1
        assert replies == len(WORK) or client.connection.closed
        if setting := NAMES[name].setting:
            cluster.frontend.shared.change_here({setting: BY_NAME[setting].text(BY_NAME[setting].default)})
    assert accepted
    assert raised == []
    replicas = cluster.replicas.values()
    assert len({replica.machine.state_hash() for replica in replicas}) == 1
    again = cluster.replayed(1)
    assert again.machine.state_hash() == cluster.replicas[1].machine.state_hash()
