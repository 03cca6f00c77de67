"""Formats records of `__transaction_state` as Kafka's tools do."""

import json
from functools import partial

from ottla.cluster.transactions.core.records import TransactionState, by_topic, decode_record

_compact = partial(json.dumps, separators=(",", ":"), ensure_ascii=False)


def key_and_value(key: bytes, value: bytes | None) -> tuple[str, str]:
    """Return key and value as JSON. Raises CoordinatorNotAvailableError, UnknownFormatError."""
    written_key = _compact({"type": "0", "data": {"transactionalId": key[4:].decode(errors="replace")}})
    metadata = None if value is None else decode_record(key, value).metadata
    if metadata is None:
        return written_key, "null"
    topics = [{"topic": topic, "partitionIds": indexes} for topic, indexes in by_topic(metadata.partitions).items()]
    fields = {
        "producerId": metadata.producer.producer_id,
        **({"previousProducerId": metadata.previous.producer_id} if metadata.previous else {}),
        "producerEpoch": metadata.producer.epoch,
        "transactionTimeoutMs": metadata.timeout_ms,
        "transactionStatus": metadata.state,
        "transactionPartitions": None if metadata.state is TransactionState.EMPTY else topics,
        "transactionLastUpdateTimestampMs": metadata.update_ms,
        "transactionStartTimestampMs": metadata.start_ms,
    }
    return written_key, _compact({"version": "1", "data": fields})
