"""What ``raftkv dev`` says about a running cluster. It comes from the members' log lines, and from their status."""

import json
from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from rich.text import Text

from raftkv.client.protocol import Unreachable
from raftkv.client.status import Answers, MemberStatus, leader_of, statuses_in
from raftkv.client.sync_connection import TIMED_OUT
from raftkv.errors import CommandError, RaftkvError
from raftkv.wire.visible import visible
from raftkv.wording import counted

LEVEL_STYLES: Final = {"warning": "yellow", "error": "red", "critical": "red"}
TOLD_OTHERWISE: Final = {"peer_disconnected", "peer_unreachable", "joining_delayed", "problem_found"}
"""All other members warn of a member that has ended. One line says that. Other groups wait for group 1 at first. And
every member logs each problem that the dashboard shows."""

COMMON: Final = (
    "wrong_setting",
    "stopped",
    "user_code",
    "machine_raised",
    "results_differ",
)
"""All members usually log these with the same text, which is shown once."""

AFTER_DIVERGENCE: Final = (
    "Correcting the code does not repair the data. Restart raftkv dev with --temp or another --data, or keep one"
    " member's data: see docs/guides/changing-code.md#during-development"
)

EXPLAINING: Final = ("reason", "hint", "to_do")
"""The fields of the log that have sentences."""


def is_common(line: str) -> bool:
    return any(f'"event": "{event}"' in line for event in COMMON)


def plain_line(line: str) -> Text | None:
    """What a person should see of a member's line. None: nothing.

    The log is in JSON. Other lines stay as they are: a state machine may print, and Python may show a traceback.
    """
    try:
        fields = json.loads(line)
        level, event = str(fields.pop("level")), str(fields.pop("event"))
    except ValueError, KeyError, TypeError, AttributeError:
        return Text.from_ansi(line)
    if level not in LEVEL_STYLES or event in TOLD_OTHERWISE:
        return None
    if event == "results_differ":  # without the fields that vary between members
        fields = {"index": fields.get("index"), "commands": fields.get("commands"), "to_do": AFTER_DIVERGENCE}
    traceback = fields.pop("exception", None) or fields.pop("stack", None)
    sentences = ". ".join(str(fields.pop(name)) for name in EXPLAINING if name in fields)
    details = ", ".join(f"{name} {value}" for name, value in fields.items() if name not in ("member", "timestamp"))
    text = event.replace("_", " ") + (f" ({details})" if details else "") + (f": {sentences}" if sentences else "")
    return Text.assemble((f"{level}: ", LEVEL_STYLES[level]), visible(f"{text}\n{traceback}" if traceback else text))


class ClusterNews:
    """Tells what has changed from one look at the members to the next."""

    def __init__(self) -> None:
        self._uptimes_ms: dict[str, float] = {}
        """Of each member at its last answer. Infinite: it has ended since."""

        self._came_back: set[str] = set()
        """These run in processes that somebody else has started, so only their silence tells that they have ended."""

        self._state = ""

    def lines(self, answers: Answers) -> Iterator[str]:
        for name, answer in answers.items():
            if isinstance(answer, MemberStatus):
                if answer.uptime_ms < self._uptimes_ms.get(name, 0):
                    self._came_back.add(name)
                    yield f"{name} is back"
                self._uptimes_ms[name] = answer.uptime_ms
            elif isinstance(answer, Unreachable) and not is_busy(answer):
                self._uptimes_ms[name] = float("inf")
                if name in self._came_back:
                    self._came_back.remove(name)
                    yield f"{name} has ended"
        state = _state_of(list(answers.values()))
        if state and state != self._state:
            self._state = state
            yield state


def _state_of(answers: Sequence[MemberStatus | RaftkvError]) -> str:
    """Say who leads, or that the cluster has no majority.

    Empty during an election, and while members are busy. Both end by themselves.
    """
    if leader := leader_of(answers):
        return _who_leads(leader)
    heard = statuses_in(answers)
    if heard and len(heard) < heard[0].quorum and not any(each.leader for each in heard):
        return f"no majority: writes need {heard[0].quorum} of the {len(answers)} members"
    return ""


def summary_of_groups(groups: Mapping[int, Answers]) -> tuple[str, bool]:
    """The last line of the terminal, and whether all is well."""
    if len(groups) == 1:
        return summary_of(*groups.values())
    summaries = {group: summary_of(answers, is_short=True) for group, answers in groups.items()}
    line = "; ".join(f"shard {group}: {text}" for group, (text, _) in summaries.items())
    return line, all(is_well for _, is_well in summaries.values())


def summary_of(answers: Answers, *, is_short: bool = False) -> tuple[str, bool]:
    """The same for one group.

    A member answers nothing while it executes a long command. It still leads then, and the others know it.
    """
    heard = statuses_in(answers.values())
    if not heard and (refusal := next((each for each in answers.values() if isinstance(each, CommandError)), None)):
        return f"the members do not tell their state ({visible(refusal.code)})", True
    absent = [name for name, answer in answers.items() if answer not in heard]
    any_is_busy = any(map(is_busy, answers.values()))
    more = (
        f"{' and '.join(absent)} {'does' if len(absent) == 1 else 'do'} not answer" if absent else "all members answer"
    )
    if any_is_busy:
        more += " (perhaps busy with a long command)"
    leader = leader_of(heard) or max(
        (answer for answer in heard if answer.leader), key=lambda answer: answer.term, default=None
    )
    if leader is not None and is_short:
        return f"member {leader.leader} leads{f', {more}' if absent else ''}", True
    if leader is not None:
        return f"{_who_leads(leader)}, {more}, {counted(leader.commit, 'entry', 'entries')} committed", True
    return f"{'waiting' if any_is_busy and not heard else 'no leader'}, {more}", False


def _who_leads(status: MemberStatus) -> str:
    return f"member {status.leader} leads in term {status.term}"


def is_busy(answer: MemberStatus | RaftkvError) -> bool:
    return isinstance(answer, Unreachable) and answer.reason == TIMED_OUT
