"""The child process of a save and of ``redis-cli --rdb`` (`runtime/saves/rdb_export.py`). It leaves out the rest of the
command line, which costs time and memory.

It reads a snapshot from its standard input, and writes an RDB file to its standard output. Each line of its standard
error is a warning. After a failure, the last line is the reason.
"""

import json
import os
import sys

from raftkv.errors import RaftkvError
from raftkv.import_export.exporting import export
from raftkv.portable.resources import limit_heap
from raftkv.redis.rdb.exporting import TargetServer
from raftkv.redis.rdb.listpack import LengthForm


def main(
    *,
    member_pid: int,
    server: TargetServer,
    length_form: LengthForm | None,
    only_functions: bool,
    memory_bytes_max: int,
) -> str | None:
    """Return the reason of a failure."""

    def warn(reason: str) -> None:
        print(reason, file=sys.stderr)

    def end_with_member(_size_bytes: int) -> None:
        if os.getppid() != member_pid:
            sys.exit("the member has ended")

    if memory_bytes_max:
        limit_heap(memory_bytes_max)
    try:
        with open(sys.stdout.fileno(), "wb", closefd=False) as output:
            export(
                "/dev/stdin",
                output,
                end_with_member,
                only_functions=only_functions,
                server=server,
                length_form=length_form,
                warn=warn,
            )
    except MemoryError:
        return "a large value does not fit into the free memory. Give the machine or container more memory"
    except (OSError, RaftkvError) as error:
        return str(error)
    return None


if __name__ == "__main__":
    sys.exit(main(**json.loads(sys.argv[1])))
