"""Asks every member for RAFT.STATUS and INFO, and assesses the cluster. Members that the user has not named are found
through the others."""

from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any, NamedTuple

import msgspec

from raftkv.cli.options import explained
from raftkv.client.admin import REACH_S, AdminClient
from raftkv.client.protocol import Unreachable
from raftkv.client.running_script import BusyWithScript, running_script
from raftkv.client.status import Answers, MemberStatus, statuses_in
from raftkv.client.sync_connection import TIMED_OUT, SyncConnection
from raftkv.errors import RaftkvError
from raftkv.health.problems import ClusterHealth, assess
from raftkv.health.report import INFO_SECTIONS, Info, MemberReport, archive_in, read_info, report_of


class Survey(NamedTuple):
    """Each status has the additional fields `archive` and `release`, if the member tells them."""

    answers: Answers
    health: ClusterHealth


def survey(given: Sequence[str], password: str, timeout_s: float = REACH_S) -> Survey:
    """Begin at addresses that the user has given."""
    return survey_with(AdminClient.for_given(given, password), given, timeout_s)


def survey_with(admin: AdminClient, addresses: Sequence[str] = (), timeout_s: float = REACH_S) -> Survey:
    """Begin at `addresses`, or else at that of `admin`, which can afterwards reach each member that was found."""
    reports: list[MemberReport] = []

    def ask(connection: SyncConnection, status: MemberStatus) -> None:
        info = None
        try:
            info = read_info(str(connection.call("INFO", *INFO_SECTIONS)))
            status.fields["archive"] = _archive_fields(info)
            status.fields["release"] = info.get("raftkv_version")
        except RaftkvError as error:
            status.fields["archive"] = None if isinstance(error, Unreachable) else {"error": explained(error)}
        reports.append(report_of(status, info))

    answers = dict(admin.statuses(addresses or [admin.address], timeout_s, ask, only_status=True))
    while more := unasked(answers):  # a member with a broken link may not know every address
        answers |= admin.statuses(more, timeout_s, ask, only_status=True)
    busy = _busy_with_scripts(answers, timeout_s)
    return Survey(answers | busy, assess(reports, scripts=[each.script for each in busy.values()]))


def _busy_with_scripts(answers: Answers, timeout_s: float) -> dict[str, BusyWithScript]:
    """Ask the members that have timed out whether a script is the reason."""
    silent = [at for at, each in answers.items() if isinstance(each, Unreachable) and TIMED_OUT in each.reason]
    with ThreadPoolExecutor(max_workers=len(silent) or 1) as pool:
        scripts = pool.map(lambda address: running_script(address, timeout_s), silent)
        return {at: BusyWithScript(script) for at, script in zip(silent, scripts, strict=True) if script}


def _archive_fields(info: Info) -> Mapping[str, Any] | None:
    if archive := archive_in(info):
        return {"enabled": True, **msgspec.structs.asdict(archive)}
    return {"enabled": False} if "backup_enabled" in info else None


def unasked(answers: Answers) -> list[str]:
    """Client addresses of members that the answers name, and that have not answered themselves."""
    statuses = statuses_in(answers.values())
    answered = {status.id for status in statuses}
    members = [member for status in statuses for member in status.other_members.values()]
    named = {member.id: member.client_address for member in members if member.client_address}
    return [address for number, address in named.items() if number not in answered and address not in answers]
