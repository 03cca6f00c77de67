"""Describes the groups of an external cluster: members and committed offsets, with the offsets of the partitions."""

from ottla.client.group_description import GroupDescription, PartitionDescription
from ottla.client.kafka.admin import EARLIEST, LATEST, KafkaAdmin
from ottla.test_cluster.outside.nodes import partition_states


async def describe_group(admin: KafkaAdmin, group_id: str) -> GroupDescription | None:
    """Describe a group of either protocol, or return None if it does not exist. Raises ClientError."""
    node = (await admin.refresh_metadata([])).controller_id
    coordinator = (await admin.find_coordinator(node, group_id, subject=f"group {group_id}")).node_id
    if (group := await admin.describe_group(coordinator, group_id)) is None:
        return None
    committed = await admin.committed(coordinator, group_id)
    readers = {partition: member for member in group.members for partition in member.partitions}
    partitions = sorted({*committed, *readers})
    existing = partition_states(await admin.refresh_metadata(sorted({key.topic for key in partitions})))
    leaders = {key: existing[key].leader for key in partitions if key in existing and existing[key].leader >= 0}
    begins, ends = await admin.offsets(leaders, EARLIEST), await admin.offsets(leaders, LATEST)
    described = tuple(
        PartitionDescription(
            key,
            committed.get(key, -1),
            -1,
            begins.get(key, -1),
            ends.get(key, -1),
            leaders.get(key, -1),
            key in existing,
            readers.get(key),
        )
        for key in partitions
    )
    return group._replace(partitions=described)
