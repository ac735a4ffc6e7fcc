"""The error for a mistake in a machine or an extension that shows at import."""

from raftkv.errors import RaftkvError


class DeclarationError(RaftkvError, TypeError):
    """The class is not a valid machine. The message gives the location and the reason."""
