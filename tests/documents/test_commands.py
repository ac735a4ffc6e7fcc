"""The replies of the JSON commands. The expectations come from Redis's documentation, not from a running Redis."""

import pytest

from raftkv.commands.replies import OK, ByProtocol, Error

DOCUMENT = '{"n":1,"s":"é","t":true,"l":[1,2,3],"o":{"n":1.5,"s":null,"l":[]}}'
NO_KEY, NO_PATH, INVALID = Error("key that doesn't exist"), Error("does not exist"), Error("invalid JSON:")

CASES = [
    {"GET k": DOCUMENT, "GET k $": f"[{DOCUMENT}]", "GET x": None, "GET x $": None, "GET k noescape n": "1"},
    {"GET k $..n": "[1,1.5]", "GET k ..n": "1", "GET k o.n": "1.5", "GET k $.x": "[]", "GET k .x": NO_PATH},
    {"GET k .n t": '{".n":1,"t":true}', "GET k .n $.x": '{".n":[1],"$.x":[]}', "GET k .n .x": NO_PATH},
    {"GET k INDENT > NEWLINE / SPACE _ $.o": '[/>{/>>"n":_1.5,/>>"s":_null,/>>"l":_[]/>}/]'},
    {"GET k INDENT": Error("syntax"), "GET k $.[": Error("at offset 3"), "GET text": Error("WRONGTYPE")},
    {"MGET k x text $..n": ["[1,1.5]", None, None], "MGET k k .n": ["1", "1"], "MGET k .x": [None]},
    {"SET k $..n 7": OK, "SET k o.x {}": OK, "GET k o": '{"n":7,"s":null,"l":[],"x":{}}'},
    {"SET k $ 1 NX": None, "SET x . 1 XX": None, "SET k n 2 nx": None, "SET k x 2 XX": None, "GET k": DOCUMENT},
    {"SET k x 1 NX": OK, "SET k $.x 2 XX": OK, "SET x $ {} NX": OK, "MGET k x $.x": ["[2]", "[]"]},
    {"SET k $.x.y 1": None, "SET k $.n.y 1": None, "SET x $.a 1": Error("at the root")},
    {"SET k $.l[3] 1": Error("out of range"), "SET k $..x 1": Error("static"), "SET text $ 1": Error("WRONGTYPE")},
    {"SET k $ 1 NX XX": Error("syntax"), "SET k $ 1 FPHA FP16": Error("not supported")},
    {f"SET k $ {text}": INVALID for text in ("NaN", "1e999", "9" * 400, "9" * 5000, r'"\ud800"', "[1,]", "01", "{}{}")},
    {'SET k $ {"b":1,"a":[1e2,-9223372036854775809],"b":2}': OK, "GET k": '{"b":2,"a":[100.0,-9.223372036854776e18]}'},
    {"MSET k $.n 2 x . {} x .n 3": OK, "MGET k x n": ["2", "3"], "MSET k $ 1 x": Error("number of arguments")},
    {"MSET k $ 1 x $ {": INVALID, "MSET k $ 1 text $ 1": Error("WRONGTYPE"), "MSET k a.b 1": NO_PATH, "GET k n": "1"},
    {'MERGE k $ {"o":{"n":null,"l":{"a":1,"b":null}}}': OK, "GET k o": '{"s":null,"l":{"a":1}}'},
    {"MERGE k $..n null": OK, "GET k $..n": "[null,null]"},
    {"MERGE k x [1]": OK, "MERGE x $ 1": OK, "GET k x": "[1]"},
    {"DEL k $.l[0,2,0]": 2, "GET k l": "[2]", "FORGET k .x": 0, "DEL k $..*": 5, "GET k": "{}"},
    {"DEL k": 1, "DEL k $": 0, "DEL k $.a": 0, "DEL text": Error("WRONGTYPE")},
    {"CLEAR k $.*": 3, "GET k": '{"n":0,"s":"é","t":true,"l":[],"o":{}}', "CLEAR k .n": 0, "CLEAR x": NO_KEY},
    {"TYPE k $..n": ByProtocol(["integer", "number"], [["integer", "number"]])},
    {"TYPE k": ByProtocol("object", ["object"]), "TYPE x $": ByProtocol(None, [None])},
    {"TOGGLE k $['t','n']": [0, None], "TOGGLE k t": "true", "TOGGLE k n": NO_PATH, "TOGGLE x $": NO_KEY},
    {"NUMINCRBY k $['n','t'] 2": ByProtocol("[3,null]", [3, None]), "NUMINCRBY k o.n 0.5": ByProtocol("2.0", [2.0])},
    {"NUMMULTBY k ..n 2": ByProtocol("3.0", [2, 3.0]), "NUMMULTBY k $..n 7e307": Error("finite"), "GET k n": "2"},
    {"NUMINCRBY k n 18446744073709551615": ByProtocol("1.8446744073709552e19", [2.0**64])},
    {"NUMINCRBY k n true": Error("not a JSON number"), "NUMINCRBY k s 1": NO_PATH},
    {"STRLEN k $..s": [2, None], "STRLEN k s": 2, "STRLEN k": Error("found object"), "STRLEN x": None},
    {'STRAPPEND k $..s "a"': [3, None], 'STRAPPEND k s "b"': 4, "STRAPPEND k s 1": Error("not a JSON string")},
    {'SET k $ "a"': OK, 'STRAPPEND k "b"': 2, "GET k": '"ab"'},
    {"OBJKEYS k o": ["n", "s", "l"], "OBJKEYS k $['o','l']": [["n", "s", "l"], None], "OBJKEYS k x": None},
    {"OBJLEN k": 5, "OBJLEN k $.o": [3], "OBJLEN x": None, "OBJLEN x $": NO_KEY},
    {"ARRLEN k $..l": [3, 0], "ARRLEN k ..l": 3, "ARRLEN k x": NO_PATH, "ARRLEN k $.x": []},
    {"ARRAPPEND k $..l 4 []": [5, 2], "ARRAPPEND k ..l 5": 3, "GET k o.l": "[4,[],5]", "ARRAPPEND k $ 1": [None]},
    {"ARRINSERT k l -1 8 9": 5, "ARRINSERT k $..l 1 7": Error("out of bounds"), "GET k l": "[1,2,8,9,3]"},
    {"ARRINDEX k $..l 2": [1, -1], "ARRINDEX k l true": -1, "ARRINDEX k l 3 0 2": -1, "ARRINDEX k l 3 -1 0": 2},
    {'SET k $ [{"a":true},{"b":1},{"a":1}]': OK, 'ARRINDEX k . {"a":1}': 2, "ARRINDEX x . 1": NO_KEY},
    {"ARRPOP k $..l": ["3", None], "ARRPOP k l -9": "1", "ARRPOP k l 9": "2", "ARRPOP k l": None},
    {"ARRTRIM k $..l 1 -1": [2, 0], "ARRTRIM k l 0 0": 1, "GET k l": "[2]", "ARRTRIM k l 5 9": 0},
    {"RESP k": Error("not supported")},
    {'SET k $ {"a-b":{"1a":{"a:b":{"é":{"\'":[5]}}}}}': OK, r"GET k $.a-b.1a.a:b.é['\''].[0]": "[5]"},
    {"GET k $.l[?(@>$.n&&(@==3||@==1))]": "[3]", "GET k $[?(@.l)].n": "[1.5]", "GET k $[?(@==1.0)]": "[1]"},
]
"""Each case starts with DOCUMENT in the key k, and a string in the key text. An `Error` has a part of the text."""


def encoded(expected):
    if isinstance(expected, list):
        return [encoded(each) for each in expected]
    return expected.encode() if isinstance(expected, str) else expected


@pytest.mark.parametrize("resp3", [False, True], ids=["RESP2", "RESP3"])
@pytest.mark.parametrize("way", ["plain", "MULTI", "script"])
def test_replies(make_cluster, way, resp3):
    client = make_cluster().connect(resp3=resp3)
    script = f"EVAL redis.setresp({2 + resp3});return(redis.pcall(unpack(ARGV))) 0"
    ask = {
        "plain": client.ask,
        "MULTI": lambda line: client.pipeline("MULTI", line, "EXEC")[-1][0],
        "script": lambda line: client.ask(f"{script} {line}"),
    }[way]
    for case in CASES:
        assert client.pipeline("FLUSHALL", f"JSON.SET k $ {DOCUMENT}", "SET text 1") == [OK] * 3
        for line, expected in case.items():
            reply = ask(f"JSON.{line}")
            if isinstance(expected, Error):
                assert isinstance(reply, Error), line
                assert expected.text in reply.text, line
            else:
                chosen = expected.chosen(resp3) if isinstance(expected, ByProtocol) else expected
                if way == "script" and resp3 and isinstance(chosen, list) and None in chosen:
                    chosen = chosen[: chosen.index(None)]  # a Lua array ends at nil
                assert repr(reply) == repr(encoded(chosen)), line
