"""The topic settings of Apache Kafka with their default values."""

from pathlib import Path

from ottla.common.properties import parse_properties

TOPIC_DEFAULTS = parse_properties(Path(__file__).with_name("kafka_topic_settings.properties").read_text("utf-8"))
