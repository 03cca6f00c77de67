"""Get over gRPC and HTTP."""

from functools import partial
from time import perf_counter_ns

from ottla.cluster.counters import RequestDurations, TrafficCounters
from ottla.cluster.listeners.grpc.handlers import packing, plain_records
from ottla.cluster.listeners.grpc.handlers.messaging.publish import GrpcPublish, max_wait_of
from ottla.cluster.messaging.keys.get_service import GetService
from ottla.cluster.security.caller import Caller
from ottla.common.cpu_threads import run_in_cpu_thread
from ottla.kraft.metadata.errors import InvalidRequestError
from ottla.v1 import messaging_pb2 as pb

HEADERS_PER_STEP = 2000


class GrpcGet:
    """Answers Get."""

    def __init__(
        self, service: GetService, publish: GrpcPublish, requests: RequestDurations, traffic: TrafficCounters
    ) -> None:
        self._service = service
        self._publish = publish
        self._requests = requests
        self._traffic = traffic

    async def get(self, caller: Caller, request: pb.GetRequest, time_left_s: float | None) -> pb.GetResponse:
        """Return the latest record of a key. Raises InvalidRequestError, and the errors of `GetService.get`."""
        began_ns = perf_counter_ns()
        if not request.topic:
            raise InvalidRequestError("the request has no topic")
        if (key := packing.key_of(request)) is None:
            raise InvalidRequestError("the request has no key: set key or key_text")
        chosen = request.partition if request.HasField("partition") else None
        max_wait_s = self._publish.limit_wait(max_wait_of(time_left_s))
        record, partition, cursor = await self._service.get(caller, request.topic, key, chosen, max_wait_s)
        response = pb.GetResponse(partition=partition, cursor=cursor)
        if record is not None:
            put = partial(plain_records.put, response.record, record, text=request.text)
            if len(record.headers) > HEADERS_PER_STEP:
                await run_in_cpu_thread(put)
            else:
                put()
            counters = self._traffic.served(request.topic)
            counters.records_out += 1
            counters.bytes_out += response.record.ByteSize()
        self._requests.record_duration("Get", perf_counter_ns() - began_ns)
        return response
