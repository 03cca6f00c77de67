"""The topic settings of Apache Kafka that have no effect in Ottla."""

from typing import Annotated

from msgspec import Meta, Struct

from ottla.kraft.metadata.config_engine import INT64_MAX, definitions, dotted

_LEVEL = Meta(description="No effect: a leader that recompresses a batch uses a fixed level.")
_FILES = Meta(description="No effect: it tunes how Kafka handles its files.")
_TIERED = Meta(description="No effect: every topic is uploaded, and remote records stay until their retention ends.")


class KafkaTopicConfig(Struct, frozen=True, kw_only=True, rename=dotted):
    """Settings that are checked, stored and described as in Kafka, because programs set them and read them back."""

    compression_gzip_level: Annotated[int, Meta(ge=-1, le=9), _LEVEL] = -1
    compression_lz4_level: Annotated[int, Meta(ge=1, le=17), _LEVEL] = 9
    compression_zstd_level: Annotated[int, Meta(ge=-131_072, le=22), _LEVEL] = 3
    file_delete_delay_ms: Annotated[int, Meta(ge=0, le=INT64_MAX), _FILES] = 60_000
    preallocate: Annotated[bool, _FILES] = False
    remote_log_copy_disable: Annotated[bool, _TIERED] = False
    remote_log_delete_on_disable: Annotated[bool, _TIERED] = False
    segment_jitter_ms: Annotated[int, Meta(ge=0, le=INT64_MAX), _FILES] = 0


KAFKA_TOPIC_KEYS = frozenset(definitions(KafkaTopicConfig))
