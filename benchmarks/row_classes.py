"""``python -m benchmarks.row_classes``: the CPU time of commands whose row is a dataclass, or a Pydantic model.

The machine runs in this process, without a log or sockets. Each figure is the lowest of several rounds.
"""

import time
from dataclasses import dataclass
from typing import Any, Final

import pydantic
import typer

import raftkv
from raftkv.machine.interface import Context

ROUNDS: Final = 15
COMMANDS: Final = 2000
ORDER: Final = b'{"customer":"ann","items":["tea","milk"],"cents":1250,"is_paid":false,"visits":0}'
WORKLOADS: Final = {"store an argument": [b"put", ORDER], "change a row": [b"visit"], "return a row": [b"get"]}


@dataclass
class Order:
    customer: str
    items: list[str]
    cents: int
    is_paid: bool
    visits: int


def shop_of(row: Any) -> raftkv.Machine:
    class Shop(raftkv.Machine):
        orders: raftkv.Map[int, row]

        @raftkv.write
        def put(self, order: row) -> None:
            self.orders[len(self.orders)] = order

        @raftkv.write
        def visit(self) -> None:
            self.orders[0].visits += 1

        @raftkv.read
        def get(self) -> row:
            return self.orders[0]

    return Shop()


def cpu_us(shop: raftkv.Machine, argv: list[bytes]) -> float:
    context, began_s = Context(index=1, term=1, time_ms=1, seed=1), time.process_time()
    shop.handle_write(context, [argv] * COMMANDS)
    assert not context.exceptions
    return (time.process_time() - began_s) / COMMANDS * 1e6


def main() -> None:
    """Compare a dataclass of five fields with the same model."""
    shops = [shop_of(Order), shop_of(pydantic.create_model("Order", **Order.__annotations__))]
    for name, argv in WORKLOADS.items():
        rounds = [[cpu_us(shop, argv) for shop in shops] for _ in range(ROUNDS)]
        of_dataclass, of_model = map(min, zip(*rounds, strict=True))
        typer.echo(f"{name:20}dataclass: {of_dataclass:.1f} us, model: {of_model:.1f} us")


if __name__ == "__main__":
    typer.run(main)
