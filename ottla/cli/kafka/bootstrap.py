"""Finds the gRPC addresses of nodes from their Kafka addresses: scripts use Kafka addresses, but Ottla's clients use
gRPC.
"""

import asyncio
import ssl
import struct

from ottla.cli.terminal import echo
from ottla.client.cluster_view import ClusterView
from ottla.client.errors import NoBrokerError
from ottla.client.kafka.listeners import GrpcListener, grpc_listener
from ottla.client.kafka.login import logged_in
from ottla.v1.admin_pb2 import GetMetadataRequest
from ottla.wire.errors import WireError
from ottla.wire.messages.metadata import MetadataRequest, MetadataResponse

TIMEOUT_S = 3.0
SLOW_TIMEOUT_S = 15.0
"""For a second attempt, if no address has answered. A login over a long link takes eight round trips."""
RETRY_PAUSE_S = 0.25
METADATA_VERSION = 2


class _NotListeningError(NoBrokerError):
    """No address accepts connections, perhaps because the nodes are still starting."""


async def wait_for_grpc_listeners(bootstrap: str, timeout_s: float) -> str:
    """Like `grpc_listeners`, but wait for a node to start. Scripts rely on that, because Kafka's tools do it."""
    loop = asyncio.get_running_loop()
    deadline_s, has_reported = loop.time() + timeout_s, False
    while True:
        try:
            return await grpc_listeners(bootstrap)
        except _NotListeningError as error:
            if loop.time() >= deadline_s:
                raise
            if not has_reported:
                echo(f"{error}; trying again for up to {timeout_s:g} s", err=True)
                has_reported = True
        await asyncio.sleep(RETRY_PAUSE_S)


async def grpc_listeners(bootstrap: str, timeout_s: float = TIMEOUT_S) -> str:
    """Return the gRPC addresses for Kafka addresses. An address that is not a Kafka listener is taken as a gRPC
    address.

    Raises NoBrokerError if none responds, or if no node's gRPC listener can be reached from here.
    """
    addresses: list[str] = []
    silent: list[str] = []
    problems: list[str] = []
    has_timed_out = False
    for address in (part.strip() for part in bootstrap.split(",") if part.strip()):
        try:
            async with asyncio.timeout(timeout_s):
                listener, cluster_id = await _resolve(address)
        except ConnectionResetError, BrokenPipeError, ssl.SSLError:
            # A gRPC listener with TLS ends connections that do not announce HTTP/2.
            addresses.append(address)
        except ConnectionAbortedError as error:
            # Something listens there, but has ended the TLS handshake.
            problems.append(f"{address}: {error}")
        except OSError as error:
            has_timed_out |= isinstance(error, TimeoutError)
            silent.append(f"{address}: {error.strerror or str(error) or 'no response in time'}")
        except WireError, asyncio.IncompleteReadError, struct.error, ValueError:
            addresses.append(address)
        else:
            if problem := await _grpc_problem(listener.address, cluster_id):
                problems.append(_listener_to_add(address, listener, problem))
            else:
                addresses.append(listener.address)
    if addresses:
        return ",".join(addresses)
    if problems:
        raise NoBrokerError(problems[0])
    if has_timed_out and timeout_s < SLOW_TIMEOUT_S:
        return await grpc_listeners(bootstrap, SLOW_TIMEOUT_S)
    raise _NotListeningError(f"no broker responds ({'; '.join(silent)})")


async def _resolve(address: str) -> tuple[GrpcListener, str | None]:
    """Return the gRPC listener of the node at a Kafka address, and the id of its cluster."""
    async with logged_in(address) as connection:
        metadata = await connection.call(MetadataRequest(topics=()), MetadataResponse, METADATA_VERSION)
        listener = await grpc_listener(connection, metadata.brokers)
    if listener is None:
        raise NoBrokerError(f"{address} is a Kafka broker, not an Ottla node: use Kafka's own tools")
    return listener, metadata.cluster_id


async def _grpc_problem(address: str, cluster_id: str | None) -> str:
    """Say why a gRPC address does not lead to the cluster, or return "".

    A node in a container may advertise 127.0.0.1:9090. On the host, that can be the address of another cluster.
    """
    view, request = ClusterView(address), GetMetadataRequest(topics=[""])
    try:
        metadata = await view.call(
            lambda stub, timeout: stub.GetMetadata(request, timeout=timeout), timeout_s=TIMEOUT_S
        )
    except NoBrokerError:
        return "" if view.has_reached_node else "does not respond"
    finally:
        await view.close()
    return "" if metadata.cluster_id == cluster_id else "belongs to another cluster"


def _listener_to_add(address: str, listener: GrpcListener, problem: str) -> str:
    name, host = listener.name, address.rpartition(":")[0]
    return (
        f"this command also needs gRPC, but the node at {address} advertises {listener.address} for it, which "
        f"{problem} here. Give the node a listener {name} that this machine can reach: for example, add "
        f"{name}://0.0.0.0:9090 to its listeners and {name}://{host}:9090 to its advertised listeners, and publish "
        f"port 9090. If other containers use gRPC, too, see docs/kafka/brokers.md#addresses"
    )
