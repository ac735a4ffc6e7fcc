"""``raftkv settings``: the manual of all settings, as a TOML file with all defaults.

``conf/raftkv.toml`` has the same text. `make fix` writes it, and a test compares the two.
"""

import textwrap
import typing
from collections.abc import Iterator

from raftkv.settings import SETTINGS, Setting, Settings

HEAD = """\
# All settings of raftkv with their defaults. `raftkv settings` prints this file.
#
# You need only the lines that you change. A member reads the file with `raftkv serve --config FILE`.
# An invalid setting is reported by name, and the member does not start.
#
# Each setting is also an environment variable and a flag: [client] port is RAFTKV_CLIENT_PORT or
# --client-port. Flags override variables, which override the file. Some have a short flag, such as --port.
#
# The word in brackets says how to change a setting at runtime:
#   [cluster]  CONFIG SET changes it on all members, persistently, and overrides this file.
#   [member]   CONFIG SET changes it on one member until that member stops. You can also edit this file
#              and send SIGHUP.
#   [start]    It takes a restart of the member.
"""


def manual() -> str:
    """The text of conf/raftkv.toml."""
    return "\n".join([HEAD.rstrip("\n"), *_lines()]) + "\n"


def _lines() -> Iterator[str]:
    kinds = typing.get_type_hints(Settings)
    section = ""
    for setting in SETTINGS:
        if setting.section != section:
            section = setting.section
            yield from ("", "", *_comment(str(kinds[section].__doc__)), f"[{section}]")
        yield from _entry(setting)


def _entry(setting: Setting) -> Iterator[str]:
    is_any_text = setting.expects in ("text", "some text")
    allowed = "" if is_any_text or isinstance(setting.default, dict) else setting.expects
    unit = setting.unit if setting.unit != allowed else ""
    notes = "; ".join(filter(None, (allowed.removeprefix("a "), unit)))
    yield ""
    yield from _comment(f"{setting.doc}{f' ({notes})' if notes else ''} [{setting.set_for or 'start'}]")
    yield f"{setting.key} = {_toml(setting.default)}"


def _comment(text: str) -> Iterator[str]:
    return (f"# {line}" for line in textwrap.wrap(text, 105))


def _toml(value: object) -> str:
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, int):
        return f"{value:_}" if value >= 100_000 else str(value)
    return "{}" if isinstance(value, dict) else f'"{value}"'
