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
    found: list[str] = []
    silent: list[str] = []
    for address in (each.strip() for each in bootstrap.split(",") if each.strip()):
        try:
            async with asyncio.timeout(TIMEOUT_S):
                found.append(await _ask(address))
        except (ConnectionResetError, BrokenPipeError, ssl.SSLError):
            # A gRPC listener with TLS ends connections that do not announce HTTP/2.
            found.append(address)
        except OSError as error:
            silent.append(f"{address}: {error.strerror or error}")
        except (WireError, TimeoutError, asyncio.IncompleteReadError, struct.error, ValueError):
            found.append(address)
    if not found:
        raise NoBrokerError(f"no broker responds ({'; '.join(silent)})")
    return ",".join(found)


async def _ask(address: str) -> str:
    async with logged_in(address) as listener:
        metadata = await listener.call(MetadataRequest(topics=()), MetadataResponse, METADATA_VERSION)
        found = await grpc_address(listener, metadata.brokers)
    if not found:
        raise NoBrokerError(f"{address} is a Kafka broker, not an Ottla node: use Kafka's own tools")
    return found
