"""Commands with the names and options of Kafka's tools, such as `ottla kafka-topics`, for existing scripts."""

TOOLS = {
    "kafka-topics": "kafka.topics:kafka_topics",
    "kafka-console-producer": "kafka.console_producer:kafka_console_producer",
    "kafka-console-consumer": "kafka.console_consumer:kafka_console_consumer",
    "kafka-get-offsets": "kafka.topics:kafka_get_offsets",
    "kafka-consumer-groups": "kafka.groups:kafka_consumer_groups",
    "kafka-configs": "kafka.configs:kafka_configs",
    "kafka-acls": "kafka.acls:kafka_acls",
    "kafka-delete-records": "kafka.partitions:kafka_delete_records",
    "kafka-leader-election": "kafka.partitions:kafka_leader_election",
    "kafka-reassign-partitions": "kafka.reassign:kafka_reassign_partitions",
    "kafka-log-dirs": "kafka.log_dirs:kafka_log_dirs",
    "kafka-metadata-quorum": "kafka.quorum:kafka_metadata_quorum",
    "kafka-broker-api-versions": "kafka.api_versions:kafka_broker_api_versions",
    "kafka-dump-log": "kafka.dump_log:kafka_dump_log",
}
"""The name of each command, and its module and function below `ottla.cli`."""
