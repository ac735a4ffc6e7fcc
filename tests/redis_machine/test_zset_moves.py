"""ZMOVE, BZMOVE and ZMOVEMEMBER. Redis has them from 8.12 on."""

from raftkv.commands.refusals import WRONG_TYPE
from raftkv.commands.replies import NULL_ARRAY, OK
from tests.redis_machine.casework import SYNTAX, MachineClient, arity, cases, error

NO_COUNT = error("count should be greater than 0")

CASES = cases(
    {
        "ZMOVE takes from either end": [
            ("ZADD a 1 p 2 q 3 r 4 s", 4),
            ("ZADD b 9 p", 1),
            ("ZMOVE a b MIN", [[b"p", 1.0]]),
            ("ZMOVE a b max COUNT 2", [[b"s", 4.0], [b"r", 3.0]]),
            ("ZMSCORE b p q r s", [1.0, None, 3.0, 4.0]),
            ("ZMOVE a a MIN", NULL_ARRAY),
            ("ZMOVE a c MIN COUNT 9223372036854775807", [[b"q", 2.0]]),
            ("EXISTS a", 0),
            ("ZMOVE a b MIN", NULL_ARRAY),
        ],
        "ZMOVE BYSCORE takes the whole range, or its lowest scores": [
            ("ZADD a 1 p 2 q 3 r 4 s", 4),
            ("ZMOVE a b BYSCORE 5 +inf", NULL_ARRAY),
            ("EXISTS b", 0),
            ("ZMOVE a b BYSCORE (1 4 COUNT 1", [[b"q", 2.0]]),
            ("ZMOVE a b byscore -inf (4", [[b"p", 1.0], [b"r", 3.0]]),
            ("ZRANGE a 0 -1", [b"s"]),
        ],
        "ZMOVE refuses before it changes anything": [
            ("ZADD a 1 p", 1),
            ("SET s x", OK),
            ("ZMOVE a s MIN", WRONG_TYPE),
            ("ZMOVE s a MIN", WRONG_TYPE),
            ("ZMOVE none s MIN", NULL_ARRAY),
            ("ZMOVE a b LEFT", SYNTAX),
            ("ZMOVE a b MIN COUNT", SYNTAX),
            ("ZMOVE a b MIN COUNT 0", NO_COUNT),
            ("ZMOVE a b BYSCORE 1", arity("zmove")),
            ("ZMOVE a b BYSCORE x 1 COUNT 0", error("min or max is not a float")),
            ("ZCARD a", 1),
        ],
        "BZMOVE with a member, or with the same key twice, does not wait": [
            ("ZADD a 1 p 2 q 3 r", 3),
            ("BZMOVE a b MAX 0", [[b"r", 3.0]]),
            ("BZMOVE a a MIN 0", NULL_ARRAY),
            ("BZMOVE a b MIN 0 COUNT 5", [[b"p", 1.0], [b"q", 2.0]]),
            ("BZMOVE a a MIN 0", NULL_ARRAY),
            ("BZMOVE a b BYSCORE 0 1", SYNTAX),
            ("BZMOVE a b MIN -1 COUNT 0", error("timeout is negative")),
            ("BZMOVE a b MIN 1 COUNT 0", NO_COUNT),
        ],
        "ZMOVEMEMBER": [
            ("ZADD a 1 p 2 q 3 r 4 NX", 4),
            ("ZMOVEMEMBER a b XX MEMBERS 1 p", NULL_ARRAY),
            ("EXISTS b", 0),
            ("ZADD b 7 p 8 q", 2),
            ("ZMOVEMEMBER a b NX MEMBERS 4 p r none r", [[b"r", 3.0]]),
            ("ZMOVEMEMBER a b MEMBERS 2 NX p XX", [[b"p", 1.0]]),
            ("ZMOVEMEMBER a a MEMBERS 1 q", NULL_ARRAY),
            ("ZMOVEMEMBER a b MEMBERS 2 NX q", [[b"NX", 4.0], [b"q", 2.0]]),
            ("EXISTS a", 0),
            ("ZRANGE b 0 -1", [b"p", b"q", b"r", b"NX"]),
            ("ZMOVEMEMBER b a MEMBERS 0 p", error("Number of members must be a positive integer")),
            ("ZMOVEMEMBER b a MEMBERS 2 p", error("The `num-members` parameter must match the number of arguments")),
            ("ZMOVEMEMBER b a MEMBERS 1 p q", SYNTAX),
            ("ZMOVEMEMBER b a NX XX MEMBERS 1 p", error("XX and NX options at the same time are not compatible")),
        ],
    }
)


def test_a_long_reply_does_not_change_with_its_keys() -> None:
    client, names = MachineClient(), [b"%d" % number for number in range(3000)]
    client.call(b"ZADD", b"a", *(arg for name in names for arg in (name, name)))
    reply = client.call(*b"ZMOVE a b BYSCORE -inf +inf".split())
    assert client.call(b"ZREMRANGEBYRANK", b"b", b"0", b"-1") == len(names)
    assert list(reply) == [[name, float(name)] for name in names]
