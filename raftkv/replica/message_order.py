"""Orders the messages of PUBLISH, which bypass the log, among those that the state machine publishes.

Otherwise a script's message could overtake an earlier PUBLISH of the same client, or the reverse.

An entry names the messages that were published before it at the members of its clients, as long as any member may lack
them (`Batch.published_before`). In turn, a frame of messages names the last entry that has published. The front end of
each member delivers both in that order (`frontend/parts/pubsub/ordering.py`).
"""

import msgspec

from raftkv.machine.batch import StreamPosition


class MessageOrder(msgspec.Struct, gc=False):
    """What the replica and the front end tell each other.

    unconfirmed: the last message of this member's clients, until all members have confirmed it. The front end sets it.
    last_entry: the last entry that is known to have published. It is not applied yet if the leader has told of it.
    last_event: the entry of the last event `Published` or `MessagesSkipped`.
    has_notifications: whether commands cause keyspace notifications. Any entry may then publish at another member,
        because each makes only those that its subscribers want. The front end sets it.
    """

    unconfirmed: StreamPosition | None = None
    last_entry: int = 0
    last_event: int = 0
    has_notifications: bool = False
