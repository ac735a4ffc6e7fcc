"""Checks the permissions of a request again, because the ACL may have changed since its client sent it.

After an ACL change, `Retries.reconsider` checks the queued requests. It cannot reach those in flight: proposed,
forwarded or running as a speculative read. They must be checked here before they are retried.
"""

from collections.abc import Callable

from raftkv.commands.failures import RIGHTS_CHANGED
from raftkv.replica.request import Request, Submit, apart


class Permissions:
    def __init__(self) -> None:
        self.is_still_allowed: Callable[[Request], bool] = lambda _: True
        """Whether the senders of a request may still send its commands. The front end provides it."""

    def is_allowed(self, request: Request) -> bool:
        """Whether the request may still be executed. A forwarded request always may, because the member of its client
        checks it."""
        return request.responder.remote or self.is_still_allowed(request.original)

    def enforce(self, requests: list[Request]) -> list[Request]:
        """Refuse the clients that have lost a permission, and return the requests of the others."""
        allowed = []
        for request in requests:
            if self.is_allowed(request):
                allowed.append(request)
            elif request.clients > 1:
                allowed += self.enforce(apart(request))
            else:
                request.responder.on_not_done(RIGHTS_CHANGED)
        return allowed

    def enforcing(self, submit: Submit) -> Submit:
        """Return a `submit` that calls `enforce` first."""

        def submit_allowed(request: Request) -> None:
            for allowed in self.enforce([request]):
                submit(allowed)

        return submit_allowed
