"""Retries a request that was certainly not executed: after a failover, a refusal or a slot move.

It is queued again unless its deadline has passed, or its user has lost a permission that it needs.
"""

from collections.abc import Callable

from raftkv.commands.command import READ
from raftkv.commands.failures import LEADERSHIP_LOST, NO_QUORUM
from raftkv.replica.part import ReplicaContext
from raftkv.replica.parts.users import UserChanges
from raftkv.replica.request import Request, by_age
from raftkv.replica.timeouts import Timeouts


class Retries:
    def __init__(self, replica_context: ReplicaContext, timeouts: Timeouts, users: UserChanges) -> None:
        self._replica_context = replica_context
        self._timeouts = timeouts
        self._users = users

    def set_permission_check(self, is_still_allowed: Callable[[Request], bool]) -> None:
        self._replica_context.permissions.is_still_allowed = is_still_allowed

    def is_allowed(self, request: Request) -> bool:
        return self._replica_context.permissions.is_allowed(request)

    def retry(self, requests: list[Request], refused_by: ReplicaContext | None = None) -> None:
        """Queue the requests again, or refuse those that are late or no longer allowed. `refused_by`: the group that an
        error names, if it is not this member's."""
        replica_context = self._replica_context
        replica_context.ask_turn()
        late, requests = by_age(requests, replica_context.node.now_ms - self._timeouts.patience_ms)
        for request in late:
            if self._users.are_outdated and not request.responder.remote:  # as after the steps of a cross-shard write
                self._users.refuse(request)
            else:
                request.responder.on_not_done((refused_by or replica_context).named(NO_QUORUM))
        for request in replica_context.permissions.enforce(requests):
            if request.responder.remote:
                request.responder.on_not_done(LEADERSHIP_LOST)  # its own member retries
            else:
                self._requeue(request)

    def _requeue(self, request: Request) -> None:
        if self._replica_context.other_groups is None:
            self._replica_context.pending.requeue([request])
        else:
            self._replica_context.other_groups.requeue(request)

    def reconsider(self) -> None:
        """Check all queued requests again, because users have changed. A member that was behind has accepted them by
        older rules."""
        all_ms = self._replica_context.node.now_ms + 1
        queued = self._timeouts.take_older_than(all_ms)
        if self._replica_context.other_groups is not None:
            queued += self._replica_context.other_groups.take_older_than(all_ms)
        for question in filter(_is_question_of_peer, queued):
            self._replica_context.pending.reads.add(question)
        self.retry([each for each in queued if not _is_question_of_peer(each)])


def _is_question_of_peer(request: Request) -> bool:
    """Whether this is another member's read index request. It only confirms the leadership, so it needs no permissions.
    Its sender may not hear of a refusal."""
    return request.kind is READ and request.responder.remote and not request.commands
