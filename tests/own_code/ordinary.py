"""A machine in ordinary Python: it uses clocks, randomness, a set and the environment."""

import os
import random
import uuid
from dataclasses import dataclass
from datetime import UTC, datetime

import raftkv
from tests.support.spy import Spy

executions = Spy()


@dataclass
class Order:
    id: str
    at: datetime
    tries: int = 0


def new_id():
    return f"{uuid.uuid7()} {random.random()} {''.join(set('abcdef'))} {os.environ.get('REGION', '')}"


class Shop(raftkv.Machine):
    orders: raftkv.Map[str, Order]
    blobs: raftkv.Map[int, bytes]
    due: raftkv.Map[str, int]
    count: int = 0
    founded: str = ""

    def setup(self):
        self.founded = new_id()

    @raftkv.write
    def order(self, key: str) -> str:
        executions.note(key)
        self.count += 1
        self.orders[key] = Order(new_id(), datetime.now(UTC))
        return self.orders[key].id

    @raftkv.write
    def incr(self) -> int:
        self.count += 1
        return self.count

    @raftkv.write
    def fill(self, rows: int, size: int, _padding: bytes = b"") -> int:
        self.blobs.clear()
        for number in range(rows):
            self.blobs[number] = random.randbytes(size)
        return len(self.blobs)

    @raftkv.write
    def plan(self, key: str, ms: int) -> None:
        self.due[key] = self.time_ms + ms

    @raftkv.timer("due")
    def expire(self, key: str) -> None:
        self.order(key)

    def is_ordered(self, key):
        return key in self.orders

    @raftkv.write(wait_until=is_ordered)
    def take(self, key: str, rows: int = 0, timeout_ms: int | None = None) -> str | None:
        if rows:
            self.fill(rows, 1000)
        return self.orders.pop(key).id

    @raftkv.write
    def fail(self, kind: str) -> None:
        self.count += 1
        raise {"memory": MemoryError, "recursion": RecursionError, "exit": SystemExit}[kind]

    @raftkv.read
    def get(self, key: str) -> str | None:
        return self.orders[key].id if key in self.orders else None

    @raftkv.read
    def total(self) -> int:
        return self.count


class Mailer(Shop):
    @raftkv.write
    def mail(self) -> None:
        self.note("secret")
        self.send(new_id(), (1, 2))
        self.context.publish("mails", new_id())

    @raftkv.effect
    def note(self, text: str) -> None: ...

    @raftkv.effect(durable=True)
    def send(self, text: str, pair: tuple[int, int]) -> None: ...


class Roster(Shop):
    def handle_system_write(self, kind, content, context):
        executions.note("members")
        self.orders["members"] = Order(f"{content} {new_id()}", datetime.now(UTC))
