"""Finds out whether a peer's listener uses TLS. Nodes need this only while their cluster changes to TLS."""

import asyncio
from contextlib import closing

from ottla.cluster.peers.connecting import connect
from ottla.cluster.peers.host_names import Addresses, port_of
from ottla.cluster.peers.network import Peer, PeerGoneError

TIMEOUT_S = 1.0
PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
"""The first bytes of an HTTP/2 client (RFC 9113, 3.4)."""


async def listens_with_tls(peer: Peer, addresses: Addresses) -> bool:
    """Send HTTP/2 without TLS. A plain listener answers with a SETTINGS frame, whose first byte is zero. One with TLS
    sends an alert or closes the connection. Raises PeerGoneError.
    """
    loop = asyncio.get_running_loop()
    try:
        async with asyncio.timeout(TIMEOUT_S):
            with closing(await connect(addresses, port_of(peer))) as opened:
                await loop.sock_sendall(opened, PREFACE)
                return await loop.sock_recv(opened, 1) != b"\x00"
    except ConnectionResetError:
        return True
    except OSError as error:
        raise PeerGoneError(f"{peer}: {str(error) or 'no answer'}") from None
