"""The brokers' settings for reading their logs in the background. Kafka does not have them."""

from typing import Annotated

from msgspec import Meta

from ottla.kraft.metadata.config_engine import INT64_MAX, dotted
from ottla.kraft.metadata.remote_config import RemoteBrokerConfig


class ScrubConfig(RemoteBrokerConfig, frozen=True, kw_only=True, rename=dotted):
    """Settings that each broker may have its own values for."""

    log_scrub_interval_ms: Annotated[
        int,
        Meta(
            ge=-1, le=INT64_MAX, description="How often a node reads all its logs to find damage. -1: never by itself."
        ),
    ] = 604_800_000
    log_scrub_max_bytes_per_second: Annotated[
        int, Meta(ge=65_536, le=INT64_MAX, description="How fast a node reads its logs in a scrub.")
    ] = 16 << 20
