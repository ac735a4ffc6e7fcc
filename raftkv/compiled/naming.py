"""Names a built module after its source. `hatch_build.py` runs this file, too, so it imports nothing of raftkv."""

import re
import zlib
from collections.abc import Callable


def module_name(file_name: str, read: Callable[[str], bytes]) -> str:
    """The name ends with a checksum of a `.pyx` file and the files that it includes. `read` returns the content of a
    file, given its path below `compiled/`."""
    source = read(file_name)
    for included in re.findall(rb'\ninclude "(.+)"', source):
        source += read(included.decode())
    return f"_raftkv_{zlib.crc32(source):08x}"
