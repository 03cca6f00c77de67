"""Commands with the names and options of Kafka's tools, such as `ottla kafka-topics`, for existing scripts."""

from ottla.cli.kafka.acls import kafka_acls
from ottla.cli.kafka.api_versions import kafka_broker_api_versions
from ottla.cli.kafka.configs import kafka_configs
from ottla.cli.kafka.console_consumer import kafka_console_consumer
from ottla.cli.kafka.console_producer import kafka_console_producer
from ottla.cli.kafka.dump_log import kafka_dump_log
from ottla.cli.kafka.groups import kafka_consumer_groups
from ottla.cli.kafka.log_dirs import kafka_log_dirs
from ottla.cli.kafka.partitions import kafka_delete_records, kafka_leader_election
from ottla.cli.kafka.quorum import kafka_metadata_quorum
from ottla.cli.kafka.reassign import kafka_reassign_partitions
from ottla.cli.kafka.topics import kafka_get_offsets, kafka_topics

TOOLS = {
    "kafka-topics": kafka_topics,
    "kafka-console-producer": kafka_console_producer,
    "kafka-console-consumer": kafka_console_consumer,
    "kafka-get-offsets": kafka_get_offsets,
    "kafka-consumer-groups": kafka_consumer_groups,
    "kafka-configs": kafka_configs,
    "kafka-acls": kafka_acls,
    "kafka-delete-records": kafka_delete_records,
    "kafka-leader-election": kafka_leader_election,
    "kafka-reassign-partitions": kafka_reassign_partitions,
    "kafka-log-dirs": kafka_log_dirs,
    "kafka-metadata-quorum": kafka_metadata_quorum,
    "kafka-broker-api-versions": kafka_broker_api_versions,
    "kafka-dump-log": kafka_dump_log,
}
