"""The identity of a client."""

from typing import NamedTuple

ANONYMOUS = "User:ANONYMOUS"
"""Kafka's principal for clients without authentication."""
CALLER_KEY = "ottla-caller-bin"
"""The gRPC metadata in which a node names the `Caller` of a forwarded call, as JSON."""


class Caller(NamedTuple):
    """Identifies a client and its origin."""

    principal: str
    host: str
    client_id: str
    listener: str
    """The name of the client's listener, which also selects the advertised addresses."""


THIS_BROKER = Caller("User:broker", "", "", "")
"""The caller for a broker's own actions, such as creating internal topics."""
