"""`ottla kafka-log-dirs`: shows the sizes of the logs on each broker."""

import json
from typing import Any

import typer

from ottla.cli.kafka.options import administer, tool_parser
from ottla.cli.reports import id_list
from ottla.cli.terminal import echo
from ottla.client.admin import Admin


def kafka_log_dirs(context: typer.Context) -> None:
    """Show the sizes of the logs on each broker."""
    parser = tool_parser("kafka-log-dirs", "Show the sizes of the logs on each broker.", old_names=())
    parser.add_argument("--describe", action="store_true", required=True)
    parser.add_argument("--broker-list", default="", metavar="1,2,3", help="Default: all.")
    parser.add_argument("--topic-list", default="", metavar="TOPIC,TOPIC", help="Default: all.")
    args = parser.parse_args(context.args)
    try:
        brokers = {int(node_id) for node_id in args.broker_list.split(",") if node_id}
    except ValueError:
        parser.error(f"--broker-list {args.broker_list}: ids of brokers, like 1,2,3")
    topics = [topic for topic in args.topic_list.split(",") if topic]

    async def work(admin: Admin) -> int:
        existing = [
            broker.node_id
            for broker in (await admin.describe_cluster()).brokers
            if not broker.fenced or broker.node_id in brokers
        ]
        if unknown := sorted(brokers.difference(existing)):
            echo(
                f"ERROR: The given brokers do not exist from --broker-list: {id_list(unknown)}. "
                f"Current existent brokers: {id_list(existing)}",
                err=True,
            )
            return 1
        echo("Querying brokers for log directories information")
        node_ids = sorted(brokers or existing)
        described = [_broker(await admin.log_dir(node_id, topics)) for node_id in node_ids]
        echo(f"Received log directory information from brokers {id_list(node_ids)}")
        echo(json.dumps({"brokers": described, "version": 1}, separators=(",", ":")))
        return 0

    administer(args, work)


def _broker(log_dir: Any) -> dict[str, Any]:
    partitions = [
        {
            "partition": f"{replica.topic}-{replica.partition}",
            "size": replica.size_bytes,
            "offsetLag": replica.offset_lag,
            "isFuture": False,
        }
        for replica in sorted(log_dir.replicas, key=lambda replica: (replica.topic, replica.partition))
    ]
    folder = {"partitions": partitions, "error": None, "logDir": log_dir.log_dir}
    return {"broker": log_dir.node_id, "logDirs": [folder]}
