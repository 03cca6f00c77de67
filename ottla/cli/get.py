"""`ottla get`: prints the latest record of a key."""

import asyncio
import sys
from typing import Annotated

import typer

from ottla.cli import params, runner
from ottla.cli.completion import Topic
from ottla.cli.printing import chosen_printer
from ottla.cli.protobuf_values import MessageName, Proto, ProtoPath, chosen_values
from ottla.cli.records import Format
from ottla.cli.terminal import echo
from ottla.client.claim_checks.value_store import ValueStore
from ottla.client.cluster_view import ClusterView
from ottla.client.errors import NoBrokerError
from ottla.client.randomness import new_random
from ottla.client.records import ConsumerRecord
from ottla.client.state.operation import Operation, found_record
from ottla.v1.messaging_pb2 import GetRequest

ABSENT = 3
"""The exit code for a key without a value. A script must not take a failure for that."""
MAX_WAIT_S = 30


def get(
    topic: Topic,
    key: Annotated[str, typer.Argument(metavar="KEY")],
    key_format: params.KeyFormatOption = params.KeyFormat.TEXT,
    partition: Annotated[
        int | None,
        typer.Option("--partition", "-p", min=0, help="The partition to look in. Default: chosen by the key."),
    ] = None,
    format_: Format = "%v\\n",
    proto: Proto = None,
    proto_path: ProtoPath = None,
    message: MessageName = "",
    bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP,
    json: params.Json = False,
) -> None:
    """Print the latest value of a key. The exit code is 3 if it has none.

    Examples: ottla get orders 4711; ottla get orders 4711 --json

    With --json, prints the whole record, as `ottla consume --json` does.
    """
    request = GetRequest(topic=topic, key=params.key_bytes(key, key_format), partition=partition)
    printer = chosen_printer(sys.stdout.buffer, "json" if json else format_, chosen_values(proto, proto_path, message))
    record = runner.ask(_latest_record(bootstrap, request))
    if record is None:
        place = topic if partition is None else f"partition {partition} of {topic}"
        echo(f"ottla: the key {key!r} has no value in {place}", err=True)
        raise typer.Exit(ABSENT)
    printer.show([record])


async def _latest_record(bootstrap: str, request: GetRequest) -> ConsumerRecord | None:
    view = ClusterView(bootstrap)
    operation, deadline_s = Operation(view, new_random()), asyncio.get_running_loop().time() + MAX_WAIT_S
    try:
        # Unlike a program, a command does not wait for a cluster that is down.
        await view.refresh([])
        async with operation.time_limit(deadline_s, NoBrokerError, f"the key was not read within {MAX_WAIT_S} s"):
            record = found_record(view, request.topic, await operation.get(request))
    finally:
        await view.close()
    values = ValueStore(view.config)
    # Without an object store, this shows the claim check, as `ottla consume` does.
    return await values.resolved(record) if record and values.url else record
