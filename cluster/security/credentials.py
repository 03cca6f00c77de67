"""TLS credentials of the listeners."""

from typing import TYPE_CHECKING

import msgspec

if TYPE_CHECKING:
    import ssl

    import grpc


class Credentials(msgspec.Struct, frozen=True):
    """One identity in the form that each type of listener needs. All fields are required, so that no listener stays
    unencrypted by mistake.

    grpc_server: for gRPC listeners. sockets: for all others.

    grpc_channel, socket_client: for connections to the same listeners of another node.
    """

    grpc_server: "grpc.ServerCredentials"
    sockets: "ssl.SSLContext"
    grpc_channel: "grpc.ChannelCredentials"
    socket_client: "ssl.SSLContext"


PLAINTEXT: Credentials | None = None
"""For trusted networks: no authentication and no encryption."""
