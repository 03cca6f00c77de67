"""What differs between the servers for clients and the one for other nodes."""

from collections.abc import Callable
from typing import NamedTuple

from ottla.cluster.grpc_transport.headers import Status
from ottla.cluster.grpc_transport.turns import ROUND_S


class ServerPolicy(NamedTuple):
    """How a server treats its callers."""

    stopping: Status
    """Ends the open calls when the server stops."""
    without_memory: Status
    """Ends the calls for which there is no room."""
    count_refusal: Callable[[], None] = lambda: None
    """Runs for each of those."""
    login_timeout_s: float | None = None
    """If set, a connection without a certificate is a stranger until a handler calls its `note_login`, and is closed if
    that takes longer than this. It may be infinite."""
    pings: bool = True
    """Whether it disconnects callers that are silent or stalled."""
    round_s: float = ROUND_S
