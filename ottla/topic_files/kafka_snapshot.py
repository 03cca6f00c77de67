"""Reads the topics, ACLs and quotas of a cluster over the Kafka protocol."""

from collections.abc import Sequence
from statistics import mode

from ottla.client.errors import ClientError, NoBrokerError
from ottla.client.kafka.admin import KafkaAdmin
from ottla.client.kafka.errors import raise_for_code
from ottla.errors import ErrorCode
from ottla.kraft.metadata import client_quotas
from ottla.kraft.metadata.acls import ANY, AclFields
from ottla.kraft.metadata.topic_names import RESERVED_TOPICS
from ottla.topic_files.exporting import names_to_probe
from ottla.topic_files.model import ClusterSnapshot, DescribedTopic, OnProgress, Quotas, no_progress
from ottla.wire.messages.describe_acls import DescribeAclsRequest, DescribeAclsResponse
from ottla.wire.messages.describe_client_quotas import DescribeClientQuotasRequest, DescribeClientQuotasResponse
from ottla.wire.messages.describe_user_scram_credentials import (
    DescribeUserScramCredentialsRequest,
    DescribeUserScramCredentialsResponse,
)
from ottla.wire.messages.metadata import MetadataResponseTopic

TOPICS_PER_REQUEST = 200
_DYNAMIC_TOPIC_CONFIG = 1
"""The source of a topic's own settings, in DescribeConfigs."""


async def read_for_export(client: KafkaAdmin, on_progress: OnProgress = no_progress) -> ClusterSnapshot:
    """Return all of a cluster but its internal topics. Raises ClientError, also if its ACLs cannot be read."""
    metadata = await client.refresh_metadata()
    if not metadata.brokers:
        raise NoBrokerError("the cluster lists no brokers: try again when it has started")
    node = metadata.brokers[0].node_id
    cluster = ClusterSnapshot()
    names = {topic.name or "": topic for topic in metadata.topics}
    if internal := sorted(name for name in names.keys() - RESERVED_TOPICS if name.startswith("__")):
        cluster.notes.append(f"Topics that begin with __ count as internal, and are left out: {', '.join(internal)}.")
    topics = [topic for name, topic in names.items() if not name.startswith("__")]
    for start in range(0, len(topics), TOPICS_PER_REQUEST):
        on_progress(start, len(topics))
        cluster.topics |= await _describe(client, node, topics[start : start + TOPICS_PER_REQUEST])
    cluster.acls = await _acls(client, node)
    if probes := names_to_probe(cluster):
        probed = (await client.metadata(node, probes)).topics
        denial = ErrorCode.TOPIC_AUTHORIZATION_FAILED
        cluster.hidden_topics = [topic.name or "" for topic in probed if topic.error_code == denial]
    # Kafka before 2.7 lacks these two requests, and hosted services refuse them.
    try:
        cluster.quotas = await _quotas(client, node)
    except ClientError as error:
        cluster.notes.append(f"QUOTAS ARE MISSING, because they cannot be read: {error}.")
    try:
        cluster.users = await _users(client, node)
    except ClientError as error:
        cluster.notes.append(f"The users cannot be listed: {error}.")
    return cluster


async def _describe(
    client: KafkaAdmin, node: int, topics: Sequence[MetadataResponseTopic]
) -> dict[str, DescribedTopic]:
    for topic in topics:
        raise_for_code(topic.error_code, None, f"topic {topic.name}")
    configs = await client.topic_configs(node, [topic.name or "" for topic in topics])
    described = {}
    for topic in topics:
        name = topic.name or ""
        # Kafka does not have this key, and leaves it to the operating system when records reach the disk.
        own: dict[str, str] = {}
        inherited = {"flush.policy": "os"}
        for entry in configs[name]:
            if entry.value is not None:
                inherited.pop(entry.name, None)
                (own if entry.config_source == _DYNAMIC_TOPIC_CONFIG else inherited)[entry.name] = entry.value
        # A partition that is being reassigned lists more replicas than the others.
        replicas = mode(len(partition.replica_nodes) for partition in topic.partitions)
        described[name] = DescribedTopic(len(topic.partitions), replicas, own, inherited)
    return described


async def _acls(client: KafkaAdmin, node: int) -> list[AclFields] | None:
    request = DescribeAclsRequest(resource_type_filter=ANY, pattern_type_filter=ANY, operation=ANY, permission_type=ANY)
    response = await client.call(node, request, DescribeAclsResponse, 1)
    if response.error_code == ErrorCode.SECURITY_DISABLED:
        return None
    raise_for_code(response.error_code, response.error_message, "listing the ACLs needs DESCRIBE on the cluster")
    return [
        AclFields(
            resource.resource_type,
            resource.pattern_type,
            resource.resource_name,
            acl.principal,
            acl.host,
            acl.operation,
            acl.permission_type,
        )
        for resource in response.resources
        for acl in resource.acls
    ]


async def _quotas(client: KafkaAdmin, node: int) -> Quotas:
    response = await client.ask(
        node, DescribeClientQuotasRequest(), DescribeClientQuotasResponse, 0, "DescribeClientQuotas"
    )
    quotas = {}
    for entry in response.entries or ():
        parts = {part.entity_type: part.entity_name for part in entry.entity}
        if host := parts.get(client_quotas.IP):
            parts[client_quotas.IP] = client_quotas.canonical_address(host) or host
        quotas[client_quotas.entity(parts)] = {value.key: value.value for value in entry.values}
    return quotas


async def _users(client: KafkaAdmin, node: int) -> list[str]:
    request = DescribeUserScramCredentialsRequest(users=None)
    response = await client.ask(node, request, DescribeUserScramCredentialsResponse, 0, "DescribeUserScramCredentials")
    return [result.user for result in response.results]
