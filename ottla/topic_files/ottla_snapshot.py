"""Reads the topics, ACLs and quotas of an Ottla cluster over gRPC."""

from collections import defaultdict
from collections.abc import Collection, Sequence
from statistics import mode

from ottla.client.admin import Admin
from ottla.client.errors import DENIALS, BrokerError
from ottla.errors import ErrorCode
from ottla.kraft.metadata import client_quotas
from ottla.kraft.metadata.acls import WILDCARD, AclFields, ResourceKind, ResourcePattern
from ottla.kraft.metadata.topic_roles import TopicRole, role_of
from ottla.topic_files.exporting import names_to_probe
from ottla.topic_files.model import ClusterSnapshot, DescribedTopic, OnProgress, Quotas, TopicFile, no_progress
from ottla.v1 import admin_pb2 as pb


async def read_for_export(admin: Admin, on_progress: OnProgress = no_progress) -> ClusterSnapshot:
    """Return all of a cluster but the topics that its nodes manage. Raises ClientError."""
    topics = [topic for topic in await admin.topics(catch_up=True) if not topic.internal]
    topics = [topic for topic in topics if role_of(topic.name) is not TopicRole.RETRY_LOG]
    cluster = ClusterSnapshot(await _describe(admin, topics, on_progress))
    cluster.acls = await _acls(admin)
    cluster.quotas = await _quotas(admin)
    cluster.users = [user.name for user in await admin.users()]
    cluster.hidden_topics = [name for name in names_to_probe(cluster) if await _is_hidden(admin, name)]
    return cluster


async def read_for_plan(admin: Admin, file: TopicFile, on_progress: OnProgress = no_progress) -> ClusterSnapshot:
    """Return what a file must be compared with. It needs only the rights for what the file has. Raises ClientError."""
    topics = {topic.name: topic for topic in await admin.topics(catch_up=True)}
    named = [topics[name] for name in file.topics if name in topics]
    cluster = ClusterSnapshot(await _describe(admin, named, on_progress))
    # ACLs are read after the resources, because they are created before them. Otherwise the ACLs that another
    # process has just created with a topic would look like missing ACLs of an old topic.
    try:
        cluster.acls = await _acls(admin)
    except BrokerError as error:
        if file.acls or error.code not in DENIALS:
            raise
        cluster.notes.append(f"The cluster's ACLs were not compared: {error}")
    if cluster.acls is not None and (missing := set(file.acls) - {fields.to_acl() for fields in cluster.acls}):
        cluster.names = await _existing_names(admin, cluster, topics.keys(), {acl.pattern for acl in missing})
    if file.quotas:
        cluster.quotas = await _quotas(admin)
    return cluster


async def _existing_names(
    admin: Admin, cluster: ClusterSnapshot, topics: Collection[str], patterns: Collection[ResourcePattern]
) -> dict[ResourceKind, Collection[str]]:
    """Return the resources that new ACLs with these patterns may affect. A name that is hidden counts as existing."""
    wanted: dict[ResourceKind, set[str]] = defaultdict(set)
    for pattern in patterns:
        wanted[pattern.kind].add(pattern.name)
    probes = (wanted[ResourceKind.TOPIC] - {WILDCARD}).union(names_to_probe(cluster)).difference(topics)
    hidden = [name for name in sorted(probes) if await _is_hidden(admin, name)]
    names: dict[ResourceKind, Collection[str]] = {ResourceKind.TOPIC: [*topics, *hidden]}
    if wanted[ResourceKind.GROUP]:
        # The right to list ACLs is also the right to list all groups.
        names[ResourceKind.GROUP] = [group.group_id for group in await admin.groups()]
    if ids := wanted[ResourceKind.TRANSACTIONAL_ID]:
        # A login from which topics are hidden may not see all transactional ids either.
        listed = [transaction.transactional_id for transaction in await admin.transactions()]
        names[ResourceKind.TRANSACTIONAL_ID] = [*listed, *ids] if hidden else listed
    return names


async def _describe(admin: Admin, topics: Sequence[pb.Topic], on_progress: OnProgress) -> dict[str, DescribedTopic]:
    described: dict[str, DescribedTopic] = {}
    for topic in topics:
        on_progress(len(described), len(topics))
        entries = await admin.topic_configs(topic.name)
        described[topic.name] = DescribedTopic(
            partitions=len(topic.partitions),
            replicas=mode(len(partition.replicas) - len(partition.removing_replicas) for partition in topic.partitions),
            own={entry.name: entry.value for entry in entries if entry.source == pb.CONFIG_SOURCE_TOPIC},
            inherited={entry.name: entry.value for entry in entries if entry.source != pb.CONFIG_SOURCE_TOPIC},
        )
    return described


async def _acls(admin: Admin) -> list[AclFields] | None:
    try:
        acls = await admin.acls()
    except BrokerError as error:
        if error.code == ErrorCode.SECURITY_DISABLED:
            return None
        raise
    return [
        AclFields(
            acl.resource_type,
            acl.pattern_type,
            acl.resource_name,
            acl.principal,
            acl.host,
            acl.operation,
            acl.permission,
        )
        for acl in acls
    ]


async def _quotas(admin: Admin) -> Quotas:
    quotas = {}
    for quota in await admin.client_quotas():
        parts = {part.kind: part.name if part.HasField("name") else None for part in quota.entity}
        quotas[client_quotas.entity(parts)] = dict(quota.rates)
    return quotas


async def _is_hidden(admin: Admin, topic: str) -> bool:
    try:
        await admin.topics([topic])
    except BrokerError as error:
        if error.retriable and error.code != ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
            raise
        return error.code in DENIALS
    return False
