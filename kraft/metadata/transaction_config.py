"""The broker settings for transactions."""

from typing import Annotated

from msgspec import Meta, Struct

from ottla.kraft.metadata.config_engine import INT32_MAX, definitions, dotted

_POSITIVE = Meta(ge=1, le=INT32_MAX)
_REPLICAS = Meta(ge=1, le=32767)


class TransactionConfig(Struct, frozen=True, kw_only=True, rename=dotted):
    """Settings that apply to the whole cluster."""

    transaction_max_timeout_ms: Annotated[
        int,
        _POSITIVE,
        Meta(
            description="The longest transaction timeout that a producer may request. An open transaction holds up "
            "`read_committed` consumers for at most this long."
        ),
    ] = 900_000
    transactional_id_expiration_ms: Annotated[
        int, _POSITIVE, Meta(description="A transactional id is deleted when it has been unused for this long.")
    ] = 604_800_000
    transaction_state_log_num_partitions: Annotated[
        int,
        _POSITIVE,
        Meta(
            description="The number of partitions of `__transaction_state`, which is created for the first "
            "transaction; it cannot change afterwards. Kafka's default is 50."
        ),
    ] = 16
    transaction_state_log_replication_factor: Annotated[
        int,
        _REPLICAS,
        Meta(
            description="The replication factor of `__transaction_state`. A cluster with fewer hosts uses the "
            "number of its hosts."
        ),
    ] = 3
    transaction_state_log_min_isr: Annotated[
        int, _REPLICAS, Meta(description="The `min.insync.replicas` with which `__transaction_state` is created.")
    ] = 2
    transaction_state_log_segment_bytes: Annotated[
        int,
        Meta(ge=64, le=INT32_MAX),
        Meta(
            description="The segment size of `__transaction_state`. It is small so that a new coordinator has "
            "little to read. Kafka's default is 100 MiB."
        ),
    ] = 1 << 20


TRANSACTION_KEYS = frozenset(definitions(TransactionConfig))
