"""Checks of replies."""

from raftkv.commands.replies import Error


def says(reply, *texts: str) -> bool:
    """Whether the reply is an error that contains all these texts."""
    return isinstance(reply, Error) and all(text in reply.text for text in texts)
