"""What clients do in `tests/frontend/test_random_sessions.py`, and which replies they may get.

A session is a generator that yields pipelines and receives their replies. It can be abandoned at any yield, so every
invariant holds whether or not its last pipeline was executed. Commands are split like shell words.
"""

from itertools import count

from raftkv.commands.replies import NULL_ARRAY, OK, Error

PREFIXES = ("app:account:", "app:queue:", "app:doc:")
ACCOUNTS, QUEUES, DOCUMENTS = ([f"{prefix}{number}" for number in range(4)] for prefix in PREFIXES)
BELTS = [f"app:queue:belt{number}" for number in range(3)]
BALANCE = 100
RULES = "on nopass ~app:* &* +@all -@dangerous"

TRANSFER = "redis.call('decr', KEYS[1]) return redis.call('incr', KEYS[2])"
FORBIDDEN = "return redis.call('sort', KEYS[1])"
RELEASE = "if redis.call('get', KEYS[1]) == 'mine' then return redis.call('del', KEYS[1]) end return 0"

SPANNING = [
    "MSET {a}:text 1 {b}:text 2",
    "MSETNX {a}:text 1 {b}:text 2",
    "DEL {a}:text {b}:text",
    "COPY {a}:text {b}:text REPLACE",
    "SUNION {a}:set {b}:set",
    "SUNIONSTORE {a}:set {b}:set",
    "XREAD STREAMS {a}:stream {b}:stream 0 0",
    "EVAL_RO 'return #KEYS' 2 {a} {b}",
    "PUBLISH {a} {b}",
]
"""Commands that reach several shards, each in another way."""


class Sessions:
    def __init__(self, chance):
        self._chance = chance
        self._job_numbers = count()
        self._undelivered = set()
        self.kinds = [
            self.transfer_with_watch,
            self.transfer_with_conditions,
            self.abandon_watch,
            self.transfer_with_script,
            self.run_script_that_only_reads,
            self.audit,
            self.use_several_shards,
            self.push_job,
            self.pop_job,
            self.move_token,
            self.read_stream,
            self.search,
            self.abandon_cursor,
            self.exceed_permissions,
            self.replace_user,
            self.subscribe,
        ]

    def set_up(self):
        yield [
            f"ACL SETUSER app {RULES}",
            f"ACL SETUSER guest {RULES}",
            "FT.CREATE docs PREFIX 1 app:doc: SCHEMA version NUMERIC",
            f"RPUSH {BELTS[0]} first second",
            *(f"SET {key} {BALANCE}" for key in ACCOUNTS),
            *(f"HSET {key} version 0" for key in DOCUMENTS),
        ]

    def as_random_user(self, session):
        """The user `guest` may be missing, which leaves the client with the default user."""
        yield [self._chance.choice(["PING", "AUTH app any", "AUTH guest any"])]
        yield from session()

    # ---- transactions and scripts

    def transfer_with_watch(self):
        source, target = self._chance.sample(ACCOUNTS, 2)
        _, (paying, paid) = yield [f"WATCH {source} {target}", f"MGET {source} {target}"]
        *_, outcome = yield ["MULTI", f"SET {source} {int(paying) - 1}", f"SET {target} {int(paid) + 1}", "EXEC"]
        assert outcome in ([OK, OK], NULL_ARRAY)

    def transfer_with_conditions(self):
        source, target = self._chance.sample(ACCOUNTS, 2)
        [balances] = yield [f"MGET {source} {target}"]
        paying, paid = map(int, balances)
        writes = [f"SET {source} {paying - 1}", f"SET {target} {paid + 1}"]
        *_, outcome = yield ["MULTI", *writes, f"EXEC IFEQ {source} {paying} IFEQ {target} {paid}"]
        assert outcome in ([OK, OK], NULL_ARRAY)

    def abandon_watch(self):
        key = self._chance.choice(ACCOUNTS)
        yield [f"WATCH {key}"]
        yield self._chance.choice([["UNWATCH"], ["RESET"], ["MULTI"], ["MULTI", f"GET {key}", "EXEC"]])

    def transfer_with_script(self):
        source, target = self._chance.sample(ACCOUNTS, 2)
        [balance] = yield [f'EVAL "{TRANSFER}" 2 {source} {target}']
        assert isinstance(balance, int), balance

    def run_script_that_only_reads(self):
        [sha] = yield [f'SCRIPT LOAD "{RELEASE}"']
        for _ in range(3):
            assert (yield [f"EVALSHA {sha.decode()} 1 app:lock"]) == [0]

    def audit(self):
        lengths = [f"LLEN {key}" for key in BELTS]
        balances, *_, tokens = yield [f"MGET {' '.join(ACCOUNTS)}", "MULTI", *lengths, "EXEC"]
        assert sum(map(int, balances)) == BALANCE * len(ACCOUNTS), "a transfer was not atomic"
        assert sum(tokens) == 2, "a token was lost or duplicated"

    def use_several_shards(self):
        first, second = (f"{prefix}spare" for prefix in self._chance.sample(PREFIXES, 2))
        lines = [line.format(a=first, b=second) for line in self._chance.sample(SPANNING, 3)]
        replies = yield self._chance.choice([lines, ["MULTI", *lines, "EXEC"]])
        assert not any(isinstance(reply, Error) for reply in replies), replies

    # ---- blocking commands

    def _timeout_s(self):
        return self._chance.choice([0, 0.05, 0.2])

    def push_job(self):
        job = next(self._job_numbers)
        self._undelivered.add(job)
        yield [f"RPUSH {self._chance.choice(QUEUES)} {job}", f"XADD app:stream * job {job}"]

    def pop_job(self):
        queues = self._chance.sample(QUEUES, self._chance.randint(1, 3))
        [popped] = yield [f"BLPOP {' '.join(queues)} {self._timeout_s()}"]
        if popped != NULL_ARRAY:
            self._deliver(popped[1])

    def _deliver(self, job):
        assert int(job) in self._undelivered, "a job was delivered twice"
        self._undelivered.remove(int(job))

    def move_token(self):
        source, target = self._chance.sample(BELTS, 2)
        [token] = yield [f"BLMOVE {source} {target} LEFT RIGHT {self._timeout_s()}"]
        assert token in (b"first", b"second", None, NULL_ARRAY), token

    def read_stream(self):
        [entries] = yield [f"XREAD BLOCK {int(1000 * self._timeout_s())} STREAMS app:stream $"]
        assert not isinstance(entries, Error), entries

    # ---- searches

    def search(self):
        key = self._chance.choice(DOCUMENTS)
        [version] = yield [f"HINCRBY {key} version 1"]
        newer, every = yield [f"FT.SEARCH docs '@version:[{version} +inf]' NOCONTENT", "FT.SEARCH docs * NOCONTENT"]
        assert key.encode() in newer, "a search missed a write"
        assert sorted(map(bytes.decode, every[1:])) == DOCUMENTS, "a search missed or repeated a key"

    def abandon_cursor(self):
        [(_, cursor)] = yield ["FT.AGGREGATE docs * LOAD 1 version WITHCURSOR COUNT 1"]
        [(_, same)] = yield [f"FT.CURSOR READ docs {cursor}"]
        assert same == cursor

    # ---- users and connections

    def exceed_permissions(self):
        assert (yield ["AUTH app any"]) == [OK]
        replies = yield ["SET secret 1", "BLPOP secret 0", "FT.DROPINDEX docs", f'EVAL "{FORBIDDEN}" 1 app:lock']
        assert all(isinstance(reply, Error) for reply in replies), "a forbidden command was executed"

    def replace_user(self):
        """This disconnects the user's clients, whatever they are waiting for."""
        yield ["AUTH default any", "ACL DELUSER guest", f"ACL SETUSER guest {RULES}"]

    def subscribe(self):
        yield ["CLIENT TRACKING ON BCAST PREFIX app:none", "SUBSCRIBE news"]

    def finish(self):
        """Its writes also remove the watches that have timed out, which only a log entry does."""
        yield from self.audit()
        yield from self.search()
        yield [f"INCRBY {key} 0" for key in ACCOUNTS]
        for jobs in (yield [f"LRANGE {key} 0 -1" for key in QUEUES]):
            for job in jobs:
                self._deliver(job)
