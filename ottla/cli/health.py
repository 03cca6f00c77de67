"""`ottla health`: checks whether a node serves."""

from typing import Annotated, Any

import grpc
import grpc.aio
import typer

from ottla.cli import params, runner
from ottla.cli.terminal import echo
from ottla.client.channels import BROKERS
from ottla.client.cluster_view import MAYBE_TLS, addresses_and_config
from ottla.client.errors import NoBrokerError, plain_reason
from ottla.client.patience import CONNECT_S, settles
from ottla.client.security.tls_diagnosis import grpc_tls_problem


def health(
    address: Annotated[
        str,
        typer.Option(
            "--address",
            envvar="OTTLA_BOOTSTRAP",
            metavar="HOST:PORT",
            help="The gRPC address of a node. If you give several, the first that responds is checked.",
        ),
    ] = params.DEFAULT_BOOTSTRAP,
) -> None:
    """Exit with 0 if a node is in the cluster and serves clients.

    This is for scripts. The Docker image checks /readyz instead.
    """
    status = runner.run(_status(address))
    echo(status)
    if status != "SERVING":
        raise typer.Exit(1)


async def _status(bootstrap: str) -> str:
    from grpc_health.v1 import health_pb2, health_pb2_grpc

    silent = []
    addresses, config = addresses_and_config(bootstrap)
    for address in addresses:
        async with BROKERS.open(address, config) as channel:
            if address != addresses[-1] and not await settles(channel, CONNECT_S):
                silent.append(f"{address}: no response in time")
                continue
            stub: Any = health_pb2_grpc.HealthStub(channel)
            try:
                response = await stub.Check(health_pb2.HealthCheckRequest(service=""), timeout=3)
            except grpc.aio.AioRpcError as error:
                problem = ""
                if MAYBE_TLS.search(error.details() or ""):
                    problem = await grpc_tls_problem(address, config.credentials() if config else None)
                silent.append(problem or f"{address}: {plain_reason(error)}")
            else:
                return str(health_pb2.HealthCheckResponse.ServingStatus.Name(response.status))
    raise NoBrokerError(f"{'; '.join(silent)}; --address selects another gRPC address")
