"""Finds the gRPC addresses of nodes from their Kafka addresses: scripts use Kafka addresses, but Ottla's clients use
gRPC.
"""

import asyncio
import ssl
import struct

from ottla.client.errors import NoBrokerError
from ottla.client.kafka.listeners import grpc_address
from ottla.client.kafka.login import logged_in
from ottla.wire.errors import WireError
from ottla.wire.messages.metadata import MetadataRequest, MetadataResponse

TIMEOUT_S = 3.0
METADATA_VERSION = 1


async def grpc_listeners(bootstrap: str) -> str:
    """Return the gRPC addresses for Kafka addresses. An address that is not a Kafka listener is taken as a gRPC
    address.

    Raises NoBrokerError if none responds.
    """
    addresses: list[str] = []
    silent: list[str] = []
    for address in (part.strip() for part in bootstrap.split(",") if part.strip()):
        try:
            async with asyncio.timeout(TIMEOUT_S):
                addresses.append(await _resolve(address))
        except (ConnectionResetError, BrokenPipeError, ssl.SSLError):
            # A gRPC listener with TLS ends connections that do not announce HTTP/2.
            addresses.append(address)
        except OSError as error:
            silent.append(f"{address}: {error.strerror or error}")
        except (WireError, TimeoutError, asyncio.IncompleteReadError, struct.error, ValueError):
            addresses.append(address)
    if not addresses:
        raise NoBrokerError(f"no broker responds ({'; '.join(silent)})")
    return ",".join(addresses)


async def _resolve(address: str) -> str:
    async with logged_in(address) as listener:
        metadata = await listener.call(MetadataRequest(topics=()), MetadataResponse, METADATA_VERSION)
        resolved = await grpc_address(listener, metadata.brokers)
    if not resolved:
        raise NoBrokerError(f"{address} is a Kafka broker, not an Ottla node: use Kafka's own tools")
    return resolved
