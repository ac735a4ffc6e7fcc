"""Sends the same commands in different ways, and collects what each observer has seen of them.

A way is a set of traits. Each key is used by one command, so a difference names its command.
"""

import re
from collections import Counter, defaultdict
from contextlib import ExitStack, closing

from raftkv.commands.replies import OK, Error
from raftkv.replica.part_ticks import IDLE_INTERVAL_MS
from tests.support.cluster import Cluster
from tests.support.redis_server import RespConnection

WRITES = [
    "SADD added:1 9",
    "INCR wrongtype:1",
    "MSET mset:1 x mset:2 y",
    "SUNIONSTORE target:1 source:1 source:2",
    "SMOVE smove:1 smove:2 1",
]
READS = ["SCARD scard:1", "GET missing:1", "TTL ttl:1", "MGET mget:1 mget:2", "SUNION sunion:1 sunion:2"]
KEYS = [word for line in WRITES + READS for word in line.split() if ":" in word and word != "missing:1"]

CALL = "return(redis.call(unpack(ARGV)))"
PUBLISH = "redis.call('publish','channel','message');"


_OF_THE_TEST = ("config", "info", "slowlog", "raft.topkeys")


class Observation:
    """The subclasses have the servers. After `make_idle`, an unused key has been idle for at least `idle_s`."""

    def __init__(self, way):
        self.way = way
        self._connections = ExitStack()
        self._sequence = 0

    def key(self, word):
        """{b} is in shard 1, and {a} in shard 2."""
        if ":" not in word:
            return word
        is_elsewhere = "other shard" in self.way or ("cross-shard" in self.way and word.endswith("2"))
        return ("{a}" if is_elsewhere else "{b}") + word

    def columns(self):
        with self._connections:
            self.admin = self.connect()
            self.members = self.connect_to_all()
            self.configure("notify-keyspace-events KA lfu-log-factor 0 lfu-decay-time 0")
            assert self.ask(self.admin, "ACL SETUSER app on nopass ~* &* +@all -@dangerous") == OK
            self._connect_sender()
            return self._with_lru() | self._with_lfu()

    def configure(self, settings):
        for member in self.members:
            assert self.ask(member, f"CONFIG SET {settings}") == OK

    def ask(self, client, line):
        client.send([self.key(word).encode() for word in line.split()])
        return self.receive(client)

    def _connect_sender(self):
        member = 2 if "follower" in self.way else 1
        self._sender = self.connect(member)
        self.ask(self._sender, "CLIENT SETNAME sender")
        if "once" in self.way:
            self._session = self.ask(self._sender, "RAFT.SESSION OPEN")
        if "restricted" in self.way:
            assert self.ask(self._sender, "AUTH app any") == OK
        if "noloop" in self.way:
            assert self.ask(self._sender, "CLIENT TRACKING ON OPTIN NOLOOP") == OK
        elif "tracking" in self.way:
            listener = self.ask(self.connect(member), "CLIENT ID")
            assert self.ask(self._sender, f"CLIENT TRACKING ON REDIRECT {listener}") == OK

    def _send(self, line):
        name, *args = line.split()
        sent = " ".join([name.capitalize().swapcase(), *args]) if "mixed case" in self.way else line
        if self.way & {"script", "undeclared", "publishing"}:
            keys = ["unused:1"] if "undeclared" in self.way else [arg for arg in args if ":" in arg]
            script = PUBLISH + CALL if "publishing" in self.way else CALL
            sent = f"EVAL {script} {len(keys)} {' '.join(keys)} {sent}"
        if "once" in self.way and line in WRITES:
            self._sequence += 1
            sent = f"RAFT.ONCE {self._session} {self._sequence} {sent}"
        if "whole" in self.way:
            self._sender.send([b"MULTI"], [self.key(word).encode() for word in sent.split()], [b"EXEC"])
            [reply] = [self.receive(self._sender) for _ in range(3)][-1]
        elif "multi" in self.way:
            [reply] = [self.ask(self._sender, each) for each in ("MULTI", sent, "EXEC")][-1]
        else:
            reply = self.ask(self._sender, sent)
        return _comparable(reply)

    def _send_all(self):
        for member in self.members:
            self.ask(member, "CONFIG RESETSTAT")
            self.ask(member, "SLOWLOG RESET")
        replies = {line: self._send(line) for line in WRITES + READS}
        self.settle()
        return replies

    def _fill(self):
        for key in KEYS:
            self.ask(self.admin, f"DEL {key}")
            self.ask(self.admin, f"SADD {key} 0 {key[-1]}")

    def _of_keys(self, command):
        return {key: self.ask(self.admin, f"{command} {key}") for key in KEYS}

    def _with_lru(self):
        self.configure("maxmemory-policy allkeys-lru slowlog-log-slower-than -1")
        self._fill()
        self.make_idle()
        subscriber = self.connect()
        self.ask(subscriber, "PSUBSCRIBE __keyspace*")
        cache = self.connect()
        self.ask(cache, "CLIENT TRACKING ON BCAST")
        self.settle()
        self._pushes(cache)
        columns = {"reply": self._send_all(), "statistics": self._statistics()}
        columns["lookups"] = {name: columns["statistics"][name] for name in ("keyspace_hits", "keyspace_misses")}
        columns["LRU"] = {key: idle_s < self.idle_s for key, idle_s in self._of_keys("OBJECT IDLETIME").items()}
        columns["data"] = self._of_keys("DUMP")
        columns["invalidations"] = Counter(_untagged(key) for _, keys in self._pushes(cache) for key in keys)
        columns["notifications"] = defaultdict(list)
        for *_, channel, event in self._pushes(subscriber):
            columns["notifications"][_untagged(channel)].append(event)
        self.settle()
        return columns

    def _with_lfu(self):
        """With this limit for SLOWLOG, no command takes the fast path, and each is timed by itself."""
        self.configure("maxmemory-policy allkeys-lfu slowlog-log-slower-than 0")
        self._fill()
        before = self._of_keys("OBJECT FREQ")
        samplers = self.start_sampling()
        self._send_all()
        columns = {"statistics of slow commands": self._statistics(), "SLOWLOG": self._slow_log()}
        columns["top keys"] = self._top_keys(samplers)
        columns["LFU"] = {key: count - before[key] for key, count in self._of_keys("OBJECT FREQ").items()}
        return columns

    def _pushes(self, client):
        client.send([b"ECHO", b"end"])
        return [push.items for push in iter(lambda: self.receive(client), b"end")]

    def _statistics(self):
        return statistics(self.ask(member, "INFO everything") for member in self.members)

    def _slow_log(self):
        entries = [entry for member in self.members for entry in self.ask(member, "SLOWLOG GET -1")]
        lines = [_untagged(b" ".join(entry[3])).lower() for entry in entries]
        return Counter(line for line in lines if not line.startswith(_OF_THE_TEST))

    def _top_keys(self, samplers):
        """Every member of a shard reports a write."""
        reads, writes = Counter(), Counter()
        for sampler in samplers:
            for each in self.receive(sampler)[b"hot"]:
                reads[_untagged(each[b"key"])] += each[b"reads"]
                writes |= {_untagged(each[b"key"]): each[b"writes"]}
        return reads + writes


def statistics(infos):
    """Add up the replies to INFO, in RESP3, of all members."""
    total = Counter()
    for info in infos:
        text = info.text.decode()
        for name, calls, failed in re.findall(r"cmdstat_(.*?):calls=(\d+).*failed_calls=(\d+)", text):
            if not name.startswith(_OF_THE_TEST):
                total.update({name: int(calls), f"{name} failed": int(failed)})
        for name, count in re.findall(r"(keyspace_hits|keyspace_misses|errorstat_\w+):(?:count=)?(\d+)", text):
            total[name] += int(count)
    return +total


def _untagged(text):
    return re.sub(r"\{[ab]\}", "", text.decode("latin-1"))


def _comparable(reply):
    """A script adds its name to an error, and turns a set into an array."""
    if isinstance(reply, Error):
        return reply.text.split()[0]
    items = getattr(reply, "items", reply)
    return Counter(items) if isinstance(items, list | tuple | set | frozenset) else items


class OfCluster(Observation):
    idle_s = 3

    def __init__(self, cluster: Cluster, way):
        super().__init__(way)
        self._cluster = cluster

    def connect(self, member=1):
        return self._connections.enter_context(closing(self._cluster.connect(resp3=True, at=member)))

    def connect_to_all(self):
        return [self.connect(member) for member in self._cluster.replicas]

    def receive(self, client):
        return client.wait()

    def settle(self):
        """Members tell each other once a second which keys were read, at a tick of their parts."""
        self._cluster.advance(1100 + IDLE_INTERVAL_MS, step_ms=50)

    def make_idle(self):
        self._cluster.advance(self.idle_s * 1000 - 2000, step_ms=50)  # `settle` adds the rest

    def start_sampling(self):
        samplers = self.connect_to_all()
        for sampler in samplers:
            sampler.send([b"RAFT.TOPKEYS", b"1000", b"100"])
        return samplers


class OfRedis(Observation):
    idle_s = 9000

    def __init__(self, port, way):
        super().__init__(way)
        self._port = port

    def connect(self, _member=1):
        return self._connections.enter_context(RespConnection(self._port, protocol=3))

    def connect_to_all(self):
        return [self.connect()]

    def receive(self, client):
        return client.receive()

    def settle(self):
        self.ask(self.admin, "INFO server")  # Redis sends invalidations at the end of an event loop pass

    def make_idle(self):
        for key, payload in self._of_keys("DUMP").items():
            self.admin.call(b"RESTORE", self.key(key).encode(), b"0", payload, b"REPLACE", b"IDLETIME", b"9999")

    def start_sampling(self):
        return []
