"""`ottla topics`: creates, shows, changes and deletes topics."""

from typing import Annotated, Any

import typer

from ottla.cli import exits, min_insync_replicas, params, reports, runner
from ottla.cli.completion import Topic, topic_names
from ottla.cli.configs import Set, Unset, Yes, announce_freed_space, confirm_deletions, show_or_change
from ottla.cli.terminal import echo
from ottla.cli.topic_sizes import PartitionStorage, StorageByPartition, partition_storage, table, topic_sizes
from ottla.client.admin import Admin
from ottla.client.errors import BrokerError
from ottla.client.maintenance.scheduled_counts import scheduled_counts
from ottla.common.disk_space import retention_command
from ottla.common.health_rules import out_of_sync
from ottla.common.wording import counted, human_size, listed
from ottla.errors import ErrorCode
from ottla.v1 import admin_pb2

KEYS_MOVE = (
    "Most keys continue in another partition, while their records stay. So consumers may get a key's records out of "
    "order, and compaction keeps stale values. PublishConditional then needs an explicit partition."
)

app = typer.Typer(no_args_is_help=True, help="Create, show, change and delete topics.")

Config = Annotated[
    list[str] | None, typer.Option("--config", metavar="KEY=VALUE", help="A setting of the topic. Can be repeated.")
]


@app.command()
def create(
    topic: Topic,
    partitions: Annotated[
        int, typer.Option(help="The number of partitions, or -1 for the cluster's num.partitions.")
    ] = -1,
    replication_factor: Annotated[
        int,
        typer.Option(help="The number of replicas per partition, or -1 for the cluster's default.replication.factor."),
    ] = -1,
    config: Config = None,
    replica_assignment: Annotated[
        str,
        typer.Option(
            metavar="1:2:3,2:3:1",
            help="The brokers for each partition, in order. Replaces --partitions and --replication-factor.",
        ),
    ] = "",
    if_not_exists: Annotated[bool, typer.Option(help="Succeed if the topic already exists.")] = False,
    bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP,
    json: params.Json = False,
) -> None:
    """Create a topic.

    Example: ottla topics create orders --partitions 6 --replication-factor 3 --config min.insync.replicas=2
    """
    configs = params.parse_assignments("--config", config or [])
    assignments = _assignments(replica_assignment)
    for hint, number in (("--partitions", partitions), ("--replication-factor", replication_factor)):
        if number < 1 and number != -1:
            raise typer.BadParameter(
                f"{number} is invalid: use at least 1, or -1 for the cluster's default", param_hint=hint
            )

    async def work(admin: Admin) -> Any:
        try:
            return await admin.create_topic(
                topic,
                partitions=partitions,
                replication_factor=replication_factor,
                configs=configs,
                assignments=assignments,
            )
        except BrokerError as error:
            if if_not_exists and error.code == ErrorCode.TOPIC_ALREADY_EXISTS:
                return None
            raise

    created = runner.ask_admin(bootstrap, work)
    if json:
        reports.print_json({"topic": topic, "created": created is not None} | (_created(created) if created else {}))
    elif created is None:
        echo(f"{topic} already exists")
    else:
        echo(_created_text(topic, created))
        if created.keeps_everything:
            echo(f"It keeps all records until you set a retention, as with {retention_command(topic)}.", err=True)
    if created is not None and min_insync_replicas.KEY in configs:
        min_insync_replicas.warn_of_cap(bootstrap, topic)


def _created_text(topic: str, created: Any) -> str:
    partitions, replicas = created.partitions, created.replication_factor
    return (
        f"created {topic}: {counted(partitions, 'partition')}, "
        f"{counted(replicas, 'replica')}{' each' * (partitions > 1)}"
    )


def _created(created: Any) -> dict[str, Any]:
    return {
        "topic_id": created.topic_id,
        "partitions": created.partitions,
        "replication_factor": created.replication_factor,
        "keeps_everything": created.keeps_everything,
    }


def _assignments(text: str) -> list[list[int]]:
    try:
        return [[int(node) for node in part.split(":")] for part in text.split(",") if part]
    except ValueError:
        raise typer.BadParameter(
            f"{text!r} is not a replica assignment such as 1:2:3,2:3:1", param_hint="--replica-assignment"
        ) from None


@app.command(name="list")
def list_(
    exclude_internal: Annotated[bool, typer.Option(help="Do not show internal topics.")] = False,
    long: Annotated[
        bool,
        typer.Option(
            "--long", "-l", help="Also show partitions, replicas, records and bytes on disk. Queries every node."
        ),
    ] = False,
    bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP,
    json: params.Json = False,
) -> None:
    """List the names of all topics."""
    if long:
        sizes = topic_sizes(bootstrap, exclude_internal=exclude_internal)
        if json:
            reports.print_json(sizes)
        else:
            reports.print_table(*table(sizes))
        return
    names = [topic.name for topic in _topics(bootstrap, []) if not (exclude_internal and topic.internal)]
    if json:
        reports.print_json(names)
    else:
        for name in names:
            echo(name)


@app.command()
def describe(
    topic: Annotated[
        list[str] | None, typer.Argument(metavar="TOPIC", help="Default: all.", autocompletion=topic_names)
    ] = None,
    under_replicated: Annotated[bool, typer.Option(help="Only partitions with out-of-sync replicas.")] = False,
    unavailable: Annotated[bool, typer.Option(help="Only partitions without a leader.")] = False,
    bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP,
    json: params.Json = False,
) -> None:
    """Show leaders, replicas, in-sync replicas (ISR), eligible leader replicas (ELR) and settings.

    With an object store, also show local and remote sizes, and why a partition is not uploading or freeing disk space.

    With --under-replicated or --unavailable, the exit code is 1 if there are such partitions.
    """
    topics = _topics(bootstrap, topic or [])
    filtered = under_replicated or unavailable
    shown = [
        (
            described,
            [
                partition
                for partition in described.partitions
                if _matches_filters(partition, under_replicated, unavailable)
            ],
        )
        for described in topics
    ]
    if filtered:
        shown = [(described, partitions) for described, partitions in shown if partitions]
    uploaded = [described for described, _ in shown if described.uses_object_store]
    storage = runner.ask_admin(bootstrap, lambda admin: partition_storage(admin, uploaded)) if uploaded else {}
    # The filters are for outages, in which a count would only keep the user waiting.
    names = [] if filtered else [described.name for described, _ in shown if not described.internal]
    counts = runner.ask_admin(bootstrap, lambda admin: scheduled_counts(admin, names))
    if json:
        reports.print_json(
            [
                _as_json(described, partitions, storage)
                | ({} if filtered else {"scheduled": counts.records(described.name)})
                for described, partitions in shown
            ]
        )
    else:
        _print_topics(shown, storage)
        for line in counts.sentences():
            echo(line)
    if filtered and shown:
        raise typer.Exit(1)


def _print_topics(shown: list[tuple[Any, list[Any]]], storage: StorageByPartition) -> None:
    for topic, partitions in shown:
        configs = ",".join(f"{key}={value}" for key, value in sorted(topic.configs.items()))
        replicas = len(topic.partitions[0].replicas) if topic.partitions else 0
        echo(
            f"{topic.name}  id {topic.topic_id}  partitions {len(topic.partitions)}  replicas {replicas}"
            + (f"  {configs}" if configs else "")
        )
        if note := min_insync_replicas.cap_note(topic):
            echo(note)
        reports.print_table(
            ["PARTITION", "LEADER", "EPOCH", "REPLICAS", "ISR", "ELR", *(("LOCAL", "REMOTE") if storage else ())],
            [
                (
                    partition.partition,
                    partition.leader_id if partition.leader_id >= 0 else "none",
                    partition.leader_epoch,
                    reports.id_list(partition.replicas),
                    reports.id_list(partition.isr),
                    reports.id_list(partition.elr) or "-",
                    *(_sizes(storage.get((topic.name, partition.partition))) if storage else ()),
                )
                for partition in partitions
            ],
        )
        for partition in partitions:
            if (stored := storage.get((topic.name, partition.partition))) and stored.obstacle:
                echo(f"{topic.name}-{partition.partition}: {stored.obstacle}")


def _sizes(stored: PartitionStorage | None) -> tuple[str, str]:
    return (human_size(stored.size_bytes), human_size(stored.remote_bytes)) if stored else ("-", "-")


@app.command()
def alter(
    topic: Topic,
    partitions: Annotated[
        int | None, typer.Option(help="The new number of partitions. A topic that has records needs --move-keys.")
    ] = None,
    move_keys: Annotated[
        bool, typer.Option("--move-keys", help=f"Add partitions even if the topic has records. {KEYS_MOVE}")
    ] = False,
    config: Config = None,
    delete_config: Annotated[
        list[str] | None,
        typer.Option("--delete-config", metavar="KEY", help="Reset a setting to the cluster's value. Can be repeated."),
    ] = None,
    yes: Yes = False,
    bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP,
    json: params.Json = False,
) -> None:
    """Add partitions to a topic, and change its settings. In a terminal, it asks before a change that deletes records.

    Example: ottla topics alter orders --partitions 12 --config retention.ms=3600000 --delete-config segment.bytes
    """
    configs = params.parse_assignments("--config", config or [])
    if partitions is None and not configs and not delete_config:
        raise typer.BadParameter("nothing to do: use --partitions, --config or --delete-config")
    if move_keys and partitions is None:
        raise typer.BadParameter("it needs --partitions", param_hint="--move-keys")
    if partitions is not None and (configs or delete_config):
        # A refusal must not leave half of the change behind.
        runner.ask_admin(
            bootstrap, lambda admin: admin.create_partitions(topic, partitions, move_keys=move_keys, validate_only=True)
        )
    announce_freed_space(bootstrap, _resource(topic), configs, delete_config or [])
    if exits.may_ask(yes=yes):
        confirm_deletions(bootstrap, _resource(topic), topic, configs, delete_config or [])

    async def work(admin: Admin) -> None:
        if configs or delete_config:
            await admin.alter_topic_configs(topic, set_=configs, unset=delete_config or [])
        if partitions is not None:
            await admin.create_partitions(topic, partitions, move_keys=move_keys)

    runner.ask_admin(bootstrap, work)
    reports.report(
        json,
        {"topic": topic, "partitions": partitions, "set": configs, "unset": delete_config or []},
        f"altered {topic}. {KEYS_MOVE}" if move_keys else f"altered {topic}",
    )
    if min_insync_replicas.KEY in configs:
        min_insync_replicas.warn_of_cap(bootstrap, topic)


def _resource(topic: str) -> admin_pb2.ConfigResource:
    return admin_pb2.ConfigResource(type=admin_pb2.RESOURCE_TYPE_TOPIC, name=topic)


@app.command()
def configs(
    topic: Topic,
    set_: Set = None,
    unset: Unset = None,
    yes: Yes = False,
    bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP,
    json: params.Json = False,
) -> None:
    """Show all settings of a topic with their values and sources, or change some.

    Example: ottla topics configs orders --set retention.ms=3600000 --unset segment.bytes
    """
    show_or_change(_resource(topic), {"topic": topic}, topic, set_ or (), unset or (), bootstrap, json=json, yes=yes)
    if not (set_ or unset) or min_insync_replicas.KEY in params.parse_assignments("--set", set_ or ()):
        min_insync_replicas.warn_of_cap(bootstrap, topic, was_changed=bool(set_))


@app.command()
def delete(
    topic: Annotated[list[str], typer.Argument(metavar="TOPIC", autocompletion=topic_names)],
    if_exists: Annotated[bool, typer.Option(help="Succeed if the topic does not exist.")] = False,
    yes: Yes = False,
    bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP,
    json: params.Json = False,
) -> None:
    """Permanently delete topics and all their records. In a terminal, it asks first."""
    if exits.may_ask(yes=yes):
        whose = "its" if len(topic) == 1 else "their"
        waiting = runner.ask_admin(bootstrap, lambda admin: scheduled_counts(admin, topic)).total
        scheduled = {None: " and any scheduled ones", 0: ""}.get(
            waiting, f" and {counted(waiting or 0, 'scheduled one')}"
        )
        exits.confirm(f"Permanently delete {listed(topic)} with all {whose} records{scheduled}?", "nothing was deleted")

    async def work(admin: Admin) -> list[dict[str, Any]]:
        outcome = []
        for name in topic:
            why = ""
            try:
                await admin.delete_topic(name)
                deleted = True
            except BrokerError as error:
                deleted = False
                if not if_exists or error.code != ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
                    why = str(error)
            failure = {"error": why} if why else {}
            outcome.append({"topic": name, "deleted": deleted, **failure})
        return outcome

    facts = runner.ask_admin(bootstrap, work)
    reports.report(
        json,
        facts[0] if len(facts) == 1 else facts,
        *(
            f"deleted {result['topic']}" if result["deleted"] else f"there is no topic {result['topic']}"
            for result in facts
            if "error" not in result
        ),
    )
    refused = [result["error"] for result in facts if "error" in result]
    for why in refused:
        echo(f"ottla: {why}", err=True)
    if refused:
        raise typer.Exit(1)


def _topics(bootstrap: str, names: list[str]) -> list[Any]:
    return runner.ask_admin(bootstrap, lambda admin: admin.topics(names))


def _matches_filters(partition: Any, under_replicated: bool, unavailable: bool) -> bool:
    if under_replicated and not out_of_sync(partition.isr, partition.replicas, partition.adding_replicas):
        return False
    return not (unavailable and partition.leader_id >= 0)


def _as_json(topic: Any, partitions: list[Any], storage: StorageByPartition) -> dict[str, Any]:
    return {
        "name": topic.name,
        "topic_id": topic.topic_id,
        "internal": topic.internal,
        "configs": dict(topic.configs),
        "min_insync_replicas_in_force": min_insync_replicas.in_force(topic),
        "partitions": [
            {
                "partition": partition.partition,
                "leader": partition.leader_id,
                "leader_epoch": partition.leader_epoch,
                "replicas": list(partition.replicas),
                "isr": list(partition.isr),
                "elr": list(partition.elr),
                "adding_replicas": list(partition.adding_replicas),
                "removing_replicas": list(partition.removing_replicas),
                **({"storage": storage.get((topic.name, partition.partition))} if topic.uses_object_store else {}),
            }
            for partition in partitions
        ],
    }
