"""The settings for backups and tiered storage."""

from typing import Annotated

from msgspec import Meta

from ottla.kraft.metadata.config_engine import INT32_MAX, INT64_MAX, dotted
from ottla.kraft.metadata.kafka_topic_settings import KafkaTopicConfig
from ottla.kraft.metadata.share_config import ShareBrokerConfig

URL_KEY = "remote.storage.url"
TIERED_KEY = "remote.storage.enable"
BACKUP_KEYS = frozenset({URL_KEY, "backup.interval.ms", "backup.retention.ms", "backup.scrub.enable"})
AS_TOTAL = -2
"""A local retention that equals the total one."""

_LOCAL = Meta(ge=AS_TOTAL, le=INT64_MAX)


class RemoteTopicConfig(KafkaTopicConfig, frozen=True, kw_only=True, rename=dotted):
    """The settings of a topic (KIP-405)."""

    remote_storage_enable: Annotated[
        bool,
        Meta(
            description="Tiered storage: uploaded records leave the disks after the local retention, and consumers "
            "read them from the object store. It needs `remote.storage.url`."
        ),
    ] = False
    local_retention_bytes: Annotated[
        int, _LOCAL, Meta(description="How much of a tiered partition stays on the disks; -2: `retention.bytes`.")
    ] = AS_TOTAL
    local_retention_ms: Annotated[
        int, _LOCAL, Meta(description="How long records of a tiered topic stay on the disks; -2: `retention.ms`.")
    ] = AS_TOTAL


class RemoteBrokerConfig(ShareBrokerConfig, frozen=True, kw_only=True, rename=dotted):
    """The settings of brokers. Kafka does not have them."""

    remote_storage_url: Annotated[
        str,
        Meta(
            description="The object store for backups and tiered storage: `s3://BUCKET/PREFIX`, `gs://…`, `az://…`, "
            "or `file:///FOLDER` if all nodes share that folder. Credentials come from each node's environment."
        ),
    ] = ""
    remote_storage_cache_bytes: Annotated[
        int, Meta(ge=1 << 20, le=INT64_MAX, description="The memory of a node for downloaded records.")
    ] = 32 << 20
    backup_interval_ms: Annotated[
        int, Meta(ge=1000, le=INT32_MAX, description="The time between two restore points.")
    ] = 300_000
    backup_retention_ms: Annotated[
        int, Meta(ge=0, le=INT64_MAX, description="How long restore points are kept. The last intact one always stays.")
    ] = 604_800_000
    backup_scrub_enable: Annotated[
        bool,
        Meta(
            description="Leaders also read all uploaded records back, at the interval and the rate of `log.scrub.*`. "
            "Providers charge for these reads."
        ),
    ] = True
