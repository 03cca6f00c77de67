"""`ottla kafka-broker-api-versions`: lists the API versions that the brokers support."""

import argparse
import asyncio

import typer

from ottla.cli import runner
from ottla.cli.kafka.options import client_config, tool_parser
from ottla.cli.terminal import echo
from ottla.client.errors import NoBrokerError
from ottla.client.kafka.login import logged_in
from ottla.client.security.client_config import COMMAND_CONFIG
from ottla.wire.errors import WireError
from ottla.wire.messages.api_versions import ApiVersionsRequest, ApiVersionsResponse
from ottla.wire.messages.metadata import MetadataRequest, MetadataResponse, MetadataResponseBroker

TIMEOUT_S = 5.0
METADATA_VERSION = 1
_API_NAMES = (
    "Produce Fetch ListOffsets Metadata . . . . OffsetCommit OffsetFetch FindCoordinator JoinGroup Heartbeat "
    "LeaveGroup SyncGroup DescribeGroups ListGroups SaslHandshake ApiVersions CreateTopics DeleteTopics "
    "DeleteRecords InitProducerId OffsetForLeaderEpoch AddPartitionsToTxn AddOffsetsToTxn EndTxn WriteTxnMarkers "
    "TxnOffsetCommit DescribeAcls CreateAcls DeleteAcls DescribeConfigs AlterConfigs AlterReplicaLogDirs "
    "DescribeLogDirs SaslAuthenticate CreatePartitions CreateDelegationToken RenewDelegationToken "
    "ExpireDelegationToken DescribeDelegationToken DeleteGroups ElectLeaders IncrementalAlterConfigs "
    "AlterPartitionReassignments ListPartitionReassignments OffsetDelete DescribeClientQuotas AlterClientQuotas "
    "DescribeUserScramCredentials AlterUserScramCredentials . . . DescribeQuorum . UpdateFeatures . . "
    "DescribeCluster DescribeProducers . . UnregisterBroker DescribeTransactions ListTransactions . "
    "ConsumerGroupHeartbeat ConsumerGroupDescribe . GetTelemetrySubscriptions PushTelemetry . ListConfigResources "
    "DescribeTopicPartitions ShareGroupHeartbeat ShareGroupDescribe ShareFetch ShareAcknowledge AddRaftVoter "
    "RemoveRaftVoter . InitializeShareGroupState ReadShareGroupState WriteShareGroupState DeleteShareGroupState "
    "ReadShareGroupStateSummary StreamsGroupHeartbeat StreamsGroupDescribe DescribeShareGroupOffsets "
    "AlterShareGroupOffsets DeleteShareGroupOffsets"
)
NAMES = {key: name for key, name in enumerate(_API_NAMES.split()) if name != "."}
"""The names of Kafka's APIs by their keys."""


def kafka_broker_api_versions(context: typer.Context) -> None:
    """List the API versions that the brokers support."""
    parser = tool_parser("kafka-broker-api-versions", "List the API versions that the brokers support.")
    args = parser.parse_args(context.args)
    runner.run(_print_versions(args))


async def _print_versions(args: argparse.Namespace) -> None:
    COMMAND_CONFIG.set(client_config(args))
    for broker in await _brokers(args.bootstrap_server):
        address = f"{broker.host}:{broker.port}"
        async with asyncio.timeout(TIMEOUT_S), logged_in(address) as listener:
            response = await listener.call(ApiVersionsRequest(), ApiVersionsResponse, 0)
        ranges = {api.api_key: (api.min_version, api.max_version) for api in response.api_keys}
        lines = [_line(key, ranges.get(key)) for key in sorted(NAMES.keys() | ranges.keys())]
        rack = broker.rack or "null"
        echo(f"{address} (id: {broker.node_id} rack: {rack} isFenced: false) -> (")
        echo(",\n".join(lines) + "\n)")


async def _brokers(bootstrap: str) -> list[MetadataResponseBroker]:
    """Return the brokers, from the first address that responds. Raises NoBrokerError."""
    silent = []
    for address in (part.strip() for part in bootstrap.split(",") if part.strip()):
        try:
            async with asyncio.timeout(TIMEOUT_S), logged_in(address) as listener:
                metadata = await listener.call(MetadataRequest(topics=()), MetadataResponse, METADATA_VERSION)
                return sorted(metadata.brokers, key=lambda broker: broker.node_id)
        except (OSError, WireError, EOFError, ValueError) as error:
            silent.append(f"{address}: {str(error) or type(error).__name__}")
    raise NoBrokerError(f"no Kafka listener responds ({'; '.join(silent)})")


def _line(key: int, versions: tuple[int, int] | None) -> str:
    name = f"\t{NAMES.get(key, 'UNKNOWN')}({key})"
    if versions is None:
        return f"{name}: UNSUPPORTED"
    low, high = versions
    return f"{name}: {low if low == high else f'{low} to {high}'} [usable: {high}]"
