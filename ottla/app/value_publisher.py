"""Sends an app's values to topics."""

from collections.abc import Mapping, Sequence
from typing import Any

from ottla.app.handlers.lease import check_lease
from ottla.app.ports import ClusterPort
from ottla.client.delayed.due import DeliveryTime
from ottla.client.records import checked_headers_size
from ottla.client.tracing.context import tracing
from ottla.common.clock import wall_ms
from ottla.common.durations import Duration
from ottla.payloads.encoding import Encoder, Plain, encode, is_lazy_text, no_key
from ottla.records.record import Header
from ottla.retries.core.expiry import expiry_header
from ottla.retries.core.forwarded_headers import REQUEST_EXPIRY, without_forwarded
from ottla.retries.ports import NewRecord


class ValuePublisher:
    """Encodes and sends values. Each call waits until all in-sync replicas have the record."""

    def __init__(self, cluster: ClusterPort, encoders: Mapping[str, Encoder]) -> None:
        """`encoders` has the encoder of each topic whose values have a schema."""
        self._cluster = cluster
        self._encoders = encoders
        self._plain = Plain()

    async def publish(
        self,
        topic: str,
        value: Any,
        key: bytes | str | None = None,
        headers: Sequence[Header] = (),
        *,
        partition: int | None = None,
        due: DeliveryTime | None = None,
        ttl: Duration | None = None,
        is_request: bool = False,
    ) -> None:
        """Encode and send a value.

        Raises PayloadError if it cannot be encoded, TypeError for another key or header, LostPartitionError in a
        handler that is too late, and errors of the cluster.

        Args:
            due: When consumers get it, None for at once.
            ttl: Counted from then.
            is_request: Whether `ttl` is only the time for which a caller waits.
        """
        if not (is_lazy_text(key) or isinstance(key, str | bytes | bytearray | memoryview | None)):
            raise no_key(key)
        checked_headers_size(headers)
        headers = without_forwarded(headers)
        if ttl is not None:
            # In a test, the cluster's clock differs from the one that `due` refers to.
            now_ms = wall_ms()
            start_ms = self._cluster.clock.now_ms() + (0 if due is None else max(0, due.wall_ms(now_ms) - now_ms))
            headers = [*headers, expiry_header(start_ms, ttl, "send(ttl)")]
            if is_request:
                headers.append((REQUEST_EXPIRY, headers[-1][1]))
        data = await self._encoders.get(topic, self._plain).encode(topic, value)
        check_lease()
        if tracing.is_active:
            headers = tracing.headers(topic, headers)
        await (await self._cluster.publish(topic, NewRecord(encode(key), data, headers), partition, due))
