"""Finds the command of ``--before COMMAND``: the last one that matches, in any group or transaction across groups."""

from raftkv.archive.dates import described, entry_name
from raftkv.archive.descriptions import extent_of
from raftkv.archive.plan import CommandPattern, FoundCommand, GroupCut, RestoreBound
from raftkv.archive.reader import ArchiveReader
from raftkv.archive.replay import Gap
from raftkv.archive.search import Sent, command_matcher, last_command
from raftkv.archive.transactions import committed_between
from raftkv.errors import InvalidRequest, StorageCorrupt


class CommandSearch:
    """Searches the groups that are restored, of which there must be one, up to `bound`."""

    def __init__(self, reader: ArchiveReader, bound: RestoreBound, pattern: CommandPattern) -> None:
        self._files, self._reporter = reader.files, reader.reporter
        self._bound, self._text = bound, pattern.text
        self._cuts = list(bound.restored.values())
        self._machine = reader.machine_of(self._cuts[0].archive)
        self._matches = command_matcher(pattern.args, self._machine)
        self._gaps: list[tuple[GroupCut, Gap]] = []

    def last_match(self) -> FoundCommand:
        """Return the last command that matches.

        Raises InvalidRequest if there is none, and StorageCorrupt if a gap may hide a later one.
        """
        in_group = self._last_in_groups()
        in_transaction = self._last_in_transactions(in_group.sent.moment_us if in_group else 0)
        matches = [found for found in (in_group, in_transaction) if found is not None]
        if not matches:
            for _, gap in self._gaps:
                self._reporter.warn(f"{gap}. Not all entries were searched")
            raise InvalidRequest(
                f"no client has sent {self._text!r} {extent_of(self._cuts[0].archive)}. If it was a moment ago, try"
                " again: members add writes every few seconds. If a script has called it, `raftkv history` finds the"
                " moment"
            )
        last = max(matches, key=lambda found: (found.sent.moment_us, found.sent.position))
        self._check_no_gap_after(last)
        return last

    def _last_in_groups(self) -> FoundCommand | None:
        last: FoundCommand | None = None
        for cut in self._cuts:
            sent, gap = self._last_in(cut, since_ms=last.sent.date_ms if last else 0)
            if gap is not None:
                self._gaps.append((cut, gap))
            if sent is None:
                continue
            if last is None or sent.moment_us > last.sent.moment_us:
                last = FoundCommand(cut.archive, sent)
        return last

    def _last_in(self, cut: GroupCut, since_ms: int) -> tuple[Sent | None, Gap | None]:
        """Return the last match in one group, if any, and the newest gap that the search has passed."""
        gap = None
        with self._reporter.progress("searching", len(cut.archive.logs), in_bytes=False) as advance:
            for found in last_command(self._files, cut.archive, self._matches, cut.moment, self._machine, since_ms):
                if isinstance(found, Sent):
                    return found, gap
                gap = gap or found
                advance(1)
        return None, gap

    def _last_in_transactions(self, since_us: int) -> FoundCommand | None:
        groups = {cut.archive.group for cut in self._cuts}
        until_us = self._bound.plan.rest.last_us
        with self._reporter.activity("searching transactions across shards"):
            for transaction in committed_between(self._files, self._bound.sharded, since_us, until_us):
                if groups.isdisjoint(transaction.branches):
                    continue
                if sent := transaction.last_match(self._matches, self._machine):
                    return FoundCommand(transaction.archive, sent)
        return None

    def _check_no_gap_after(self, found: FoundCommand) -> None:
        entry, date_ms = entry_name(found.archive.group, found.sent.index), found.sent.date_ms
        for cut, gap in self._gaps:
            _, later_gap = self._last_in(cut, since_ms=date_ms)
            if later_gap is not None:
                raise StorageCorrupt(
                    f"{gap}, so a later {self._text!r} may be hidden. Nothing was restored. The last one that can be"
                    f" read is in entry {entry}, {described(date_ms)}. To take it, add --until {entry}"
                )
