"""Members store collections in different forms, and still have equal data (`raftkv/redis/engine/packed.py`)."""

from random import Random

import pytest

from tests.faults.topology import check_out
from tests.integration.cluster import Cluster, ReplyError
from tests.redis_machine.both_forms import DIRECT, OTHERS, STREAMS, command
from tests.support.releases import LAST_RELEASE, use_release
from tests.support.verdicts import wait_verdicts

pytestmark = [pytest.mark.processes, pytest.mark.long]

BLOCKING = (b"blpop", b"bzpopmax")

# A difference stays in this checksum when later commands overwrite the key.
SUMMING = b"""local reply = cmsgpack.pack(redis.pcall(unpack(ARGV)))
redis.call('SET', 'sum', redis.sha1hex((redis.call('GET', 'sum') or '') .. reply))"""


def test_members_with_and_without_compiled_code_agree_with_the_last_release(tmp_path):
    cluster, chance = Cluster(tmp_path, 3), Random(1)
    compiled, pure, released = cluster
    use_release(compiled, None)
    use_release(pure, None)
    use_release(released, check_out(LAST_RELEASE))
    pure.env["RAFTKV_PURE"] = "1"
    with cluster:
        for restarted in (compiled, pure, None):
            with cluster.wait_leader().client() as client:
                assert sum(send_random_commands(client, chance) for _ in range(30)) > 500
            assert len(wait_verdicts(compiled, {"equal"})["verdicts"]) == 3
            if restarted is not None:  # loading a snapshot changes the forms
                with restarted.client() as client:
                    client("RAFT.SNAPSHOT", "NOW")
                restarted.kill()
                restarted.start()


def send_random_commands(client, chance):
    """Return how many succeeded. Others find a key of another type, or have invalid arguments."""
    commands = [command(chance, chance.choice((DIRECT, OTHERS, STREAMS))) for _ in range(50)]
    client.send_all(
        ["EVAL", SUMMING, 0, *argv] if argv[0] in BLOCKING or chance.random() < 0.5 else argv for argv in commands
    )
    refused = 0
    for _ in commands:
        try:
            client.receive()
        except ReplyError:
            refused += 1
    return len(commands) - refused
