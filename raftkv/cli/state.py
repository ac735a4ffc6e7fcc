"""``raftkv state``: the fields of a `Machine`, or the rows of one of them."""

import json
import sys
from collections.abc import Callable
from typing import Any

from raftkv.cli.status import print_json
from raftkv.cli.tables import print_table, warn
from raftkv.client.admin import AdminClient
from raftkv.wire.visible import visible
from raftkv.wording import as_size


def show_fields(admin: AdminClient, *, as_json: bool) -> None:
    fields = admin.call("RAFT.STATE")
    if as_json:
        print_json(fields)
        return
    rows = [
        (each["name"], "" if each["rows"] is None else f"{each['rows']:,}", as_size(each["size_bytes"]), each["type"])
        for each in fields
    ]
    print_table(("field", "rows", "size", "type"), rows, right=("rows", "size"))


def show_rows(admin: AdminClient, field: str, cursor: str, count: int, *, as_json: bool) -> None:
    """Print the rows of one field. `count`: 0 for all rows."""
    rows: list[dict[str, Any]] = []
    following = _read(admin, field, cursor, count or sys.maxsize, rows.append if as_json else _print_row)
    if as_json:
        print_json({"rows": rows, "cursor": following})
    elif following:
        warn(f"There are more rows. Continue with --cursor {following}, or list all with --count 0")


def _read(admin: AdminClient, field: str, cursor: str, count: int, on_row: Callable[[Any], None]) -> str | None:
    """Return the cursor for the remaining rows, if there are any."""
    with admin.connect() as connection:
        while count:
            page = connection.call("RAFT.STATE", field, str(count), cursor)
            for row in page["rows"]:
                on_row(json.loads(row))
            if page["cursor"] is None:
                return None
            cursor, count = page["cursor"], count - len(page["rows"])
    return cursor


def _print_row(row: dict[str, Any]) -> None:
    parts = [row["value"]] if row["key"] is None else [row["key"], row["value"]]
    line = "  ".join(json.dumps(each, ensure_ascii=False) for each in parts)
    print(visible(f"{line}  (truncated)" if "truncated" in row else line))
