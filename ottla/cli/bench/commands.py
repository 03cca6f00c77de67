"""`ottla bench`: measures a cluster from the client's side."""

import sys
import time
from collections.abc import Callable, Mapping
from enum import StrEnum
from pathlib import Path
from typing import Annotated, Any

import typer

from ottla.cli import params, reports, runner, waits
from ottla.cli.records import Codec
from ottla.client.admin import Admin
from ottla.client.security.client_config import BootstrapOrConfig
from ottla.common.platforms import require_node_support

RETENTION = {"retention.ms": "86400000"}
"""Frees the disks if a run is killed before it deletes its topic."""

app = typer.Typer(
    no_args_is_help=True,
    help="Measure the throughput, latency and failover of a cluster from this machine. Results depend on the "
    "machine, so only compare results from the same run.",
)

TopicOption = Annotated[
    str, typer.Option("--topic", help="The topic to use. Default: a new topic with 3 replicas, deleted afterwards.")
]
Records = Annotated[int, typer.Option("--records", "-n", help="The number of records.")]
Size = Annotated[int, typer.Option("--size", help="Size of a record's value, in bytes.")]
Partitions = Annotated[int, typer.Option("--partitions", help="The number of partitions of a new topic.")]
Replicas = Annotated[int, typer.Option("--replication-factor", help="The replication factor of a new topic.")]
Rate = Annotated[int, typer.Option("--rate", help="Records per second.")]


class LeaderFault(StrEnum):
    """How the leader fails."""

    KILL = "kill"
    PAUSE = "pause"
    STOP = "stop"


@app.command()
def produce(
    records: Records = 200_000,
    size: Size = 1024,
    partitions: Partitions = 3,
    replication_factor: Replicas = 3,
    compression: Annotated[Codec, typer.Option("--compression", "-z", help="How to compress batches.")] = Codec.NONE,
    linger_ms: Annotated[float, typer.Option(help="How long the producer waits to fill a batch.")] = 5,
    topic: TopicOption = "",
    bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP,
    json: params.Json = False,
) -> None:
    """Measure how many records per second one producer can write with acks=all."""
    from ottla.cli.bench.throughput import produce

    async def work(name: str, progress: Callable[[int], None]) -> Mapping[str, Any]:
        throughput = await produce(
            bootstrap,
            name,
            records=records,
            size=size,
            compression=compression.value,
            linger_ms=linger_ms,
            progress=progress,
        )
        return throughput.facts()

    _measure(bootstrap, topic, partitions, replication_factor, records, work, json)


@app.command()
def consume(
    records: Records = 200_000,
    size: Size = 1024,
    partitions: Partitions = 3,
    replication_factor: Replicas = 3,
    topic: TopicOption = "",
    bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP,
    json: params.Json = False,
) -> None:
    """Measure how many records per second one consumer reads. Fills a new topic first."""
    from ottla.cli.bench.throughput import consume, produce

    async def work(name: str, progress: Callable[[int], None]) -> Mapping[str, Any]:
        if not topic:
            await produce(
                bootstrap, name, records=records, size=size, compression="none", linger_ms=5, progress=progress
            )
        return (await consume(bootstrap, name, records=records, progress=progress)).facts()

    total = records if topic else 2 * records
    _measure(bootstrap, topic, partitions, replication_factor, total, work, json)


@app.command()
def latency(
    rate: Rate = 200,
    seconds: Annotated[float, typer.Option(help="How long to measure.")] = 10,
    size: Size = 100,
    replication_factor: Replicas = 3,
    sdk: Annotated[bool, typer.Option("--sdk", help="Use the SDK's producer instead of unary calls.")] = False,
    topic: TopicOption = "",
    bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP,
    json: params.Json = False,
) -> None:
    """Measure the time until all in-sync replicas have acknowledged a record, at a steady rate."""
    from ottla.cli.bench import latency

    async def work(name: str, progress: Callable[[int], None]) -> Mapping[str, Any]:
        measure = latency.sdk if sdk else latency.unary
        latencies = await measure(bootstrap, name, rate=rate, seconds=seconds, size=size, progress=progress)
        return {
            "records": int(rate * seconds),
            "rate_per_s": rate,
            **{f"p{percentile:g}_ms": latencies.ms(percentile) for percentile in (50, 90, 99, 99.9)},
            "max_ms": latencies.ms(100),
        }

    _measure(bootstrap, topic, 1, replication_factor, int(rate * seconds), work, json)


@app.command()
def failover(
    directory: Annotated[
        Path, typer.Option("--dir", envvar="OTTLA_LOCAL_DIR", help="The directory of a running `ottla local` cluster.")
    ] = Path("ottla-data"),
    how: Annotated[LeaderFault, typer.Option(help="kill: SIGKILL, pause: SIGSTOP, stop: SIGTERM.")] = LeaderFault.KILL,
    rounds: Annotated[int, typer.Option(help="How many times the leader fails.")] = 20,
    rate: Rate = 200,
    json: params.Json = False,
) -> None:
    """Stop a partition's leader repeatedly under a steady load. Shows the gap in acknowledgements, and whether records
    were lost, duplicated or reordered. Exit code 1 if any were.
    """
    require_node_support()
    from ottla.cli.bench.failover import failover
    from ottla.local.cluster import LocalCluster

    cluster = LocalCluster(directory)

    async def work(name: str, progress: Callable[[int], None]) -> Mapping[str, Any]:
        figures = await failover(cluster, name, how=how.value, rounds=rounds, rate=rate, progress=progress)
        return figures.facts()

    facts = _measure(cluster.admin_access(), "", 1, 3, rounds, work, json)
    if facts["lost"] or facts["duplicates"] or facts["out_of_order"]:
        raise typer.Exit(1)


def _measure(
    bootstrap: BootstrapOrConfig,
    topic: str,
    partitions: int,
    replication_factor: int,
    total: int,
    work: Callable[[str, Callable[[int], None]], Any],
    json: bool,
) -> Mapping[str, Any]:
    """Create a topic if none is given, measure, print the results, and clean up."""

    async def measure() -> Mapping[str, Any]:
        name = topic or f"bench-{time.time_ns() // 1_000_000}"
        async with Admin(bootstrap) as admin:
            if not topic:
                await admin.create_topic(
                    name, partitions=partitions, replication_factor=replication_factor, configs=RETENTION
                )
            try:
                with waits.progress_bar("measuring", total) as progress:
                    figures: Mapping[str, Any] = await work(name, progress)
                    return figures
            finally:
                if not topic:
                    await admin.delete_topic(name)

    if sys.platform == "win32":
        facts = runner.run(measure())
    else:
        import uvloop

        facts = uvloop.run(measure())
    if json:
        reports.print_json(dict(facts))
    else:
        reports.print_table(["FIGURE", "VALUE"], list(facts.items()))
    return facts
