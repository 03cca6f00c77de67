"""`ottla kafka-log-dirs`: shows the sizes of the logs on each broker."""

import json
from typing import Any

import typer

from ottla.cli.kafka.options import parser, perform
from ottla.cli.terminal import echo


def kafka_log_dirs(context: typer.Context) -> None:
    """Show the sizes of the logs on each broker."""
    made = parser("kafka-log-dirs", "Show the sizes of the logs on each broker.", old_names=())
    made.add_argument("--describe", action="store_true", required=True)
    made.add_argument("--broker-list", default="", metavar="1,2,3", help="Default: all.")
    made.add_argument("--topic-list", default="", metavar="TOPIC,TOPIC", help="Default: all.")
    asked = made.parse_args(context.args)
    try:
        brokers = {int(each) for each in asked.broker_list.split(",") if each}
    except ValueError:
        made.error(f"--broker-list {asked.broker_list}: ids of brokers, like 1,2,3")
    topics = [each for each in asked.topic_list.split(",") if each]

    async def work(listeners: str) -> int:
        from ottla.client.admin import Admin

        async with Admin(listeners) as admin:
            there = [
                each.node_id
                for each in (await admin.describe_cluster()).brokers
                if not each.fenced or each.node_id in brokers
            ]
            if unknown := sorted(brokers.difference(there)):
                echo(
                    f"ERROR: The given brokers do not exist from --broker-list: {_ids(unknown)}. "
                    f"Current existent brokers: {_ids(there)}",
                    err=True,
                )
                return 1
            echo("Querying brokers for log directories information")
            wanted = sorted(brokers or there)
            found = [_broker(await admin.log_dir(each, topics)) for each in wanted]
        echo(f"Received log directory information from brokers {_ids(wanted)}")
        echo(json.dumps({"brokers": found, "version": 1}, separators=(",", ":")))
        return 0

    perform(asked, work)


def _ids(brokers: list[int]) -> str:
    return ",".join(map(str, brokers))


def _broker(found: Any) -> dict[str, Any]:
    partitions = [
        {
            "partition": f"{each.topic}-{each.partition}",
            "size": each.size_bytes,
            "offsetLag": each.offset_lag,
            "isFuture": False,
        }
        for each in sorted(found.replicas, key=lambda each: (each.topic, each.partition))
    ]
    folder = {"partitions": partitions, "error": None, "logDir": found.log_dir}
    return {"broker": found.node_id, "logDirs": [folder]}
